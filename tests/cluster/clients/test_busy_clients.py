"""Clients that keep a shard busy cost it no leadership."""

import pytest

from tests.cluster.kit import running_cluster
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

PATTERNS = [b"*:%d" % number for number in range(20_000)]
COUNT = 200


@pytest.mark.long
@pytest.mark.timeout(600)
@pytest.mark.parametrize("is_remote", [False, True], ids=["from the leader", "from another node"])
def test_a_pipeline_of_publications_to_many_patterns_causes_no_election(tmp_path, is_remote):
    with running_cluster(tmp_path, 3, groups=1) as cluster:
        leader = wait_for(lambda: cluster.leader_of(1))
        source = cluster[leader % 3 + 1 if is_remote else leader]
        with (
            RawClient(cluster[leader].client_port, 300) as subscriber,
            RawClient(source.client_port, 300) as publisher,
        ):
            subscriber.send(request(b"PSUBSCRIBE", *PATTERNS))
            for _ in PATTERNS:
                subscriber.reply()
            changes = sum(node.metric("rafter_raft_leader_changes_total") for node in cluster)
            assert changes
            publisher.send(b"".join(request(b"PUBLISH", b"a:%d" % n, b"x") for n in range(COUNT)))
            for number in range(COUNT):
                assert subscriber.reply().split()[4] == PATTERNS[number]
            assert sum(n.metric("rafter_raft_leader_changes_total") for n in cluster) == changes
