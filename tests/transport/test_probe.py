"""A probe learns the cluster of a node, and leaves no trace there."""

import asyncio

from rafter_transport.probe import is_in_cluster
from tests.transport.support import Peer, addresses, make_hello


def test_a_node_tells_its_cluster_also_to_a_node_that_it_would_refuse() -> None:
    async def main() -> None:
        nodes, hello = addresses(1, 2), make_hello(2)
        assert not await is_in_cluster(hello.cluster_id, 1, 2, nodes[2], None)
        async with Peer(hello, nodes) as peer:
            assert not await is_in_cluster(hello.cluster_id + 1, 1, 2, nodes[2], None)
            assert peer.exchanger.counters.handshakes_refused_total == 0
            assert await is_in_cluster(hello.cluster_id, 1, 2, nodes[2], None)
            assert peer.registry.node_info(1).incarnation is None
            peer.registry.feature_level = 1
            assert await is_in_cluster(hello.cluster_id, 1, 2, nodes[2], None)
            peer.registry.learn(make_hello(1, feature_level=1))
            assert await is_in_cluster(hello.cluster_id, 1, 2, nodes[2], None)

    asyncio.run(main())
