"""Links to other nodes, as the exchanger uses them: which are dialled, where, and until when."""

import asyncio
from typing import Any

import pytest

from rafter_transport import (
    Channel,
    NodeInfo,
)
from rafter_transport.handshake import (
    Hello,
    encode_accepted,
)
from tests.support.ports import free_ports
from tests.transport.support import (
    HOST,
    LogRecorder,
    Peer,
    RawServer,
    addresses,
    every_loop,
    make_hello,
    run,
)


def announcing(node: int, port: int, **changes: Any) -> Hello:
    """Return a hello that says where its node is dialled."""
    return make_hello(node, peer_host=HOST, peer_port=port, **changes)


@every_loop
def test_a_node_that_comes_back_on_another_address_is_found_again(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        (_, port), new_port = nodes[2], free_ports()
        async with Peer(announcing(1, nodes[1][1]), nodes) as first:
            async with Peer(announcing(2, port), nodes):
                await first.until_up(2)
            await first.until_down(2)
            # Only this node has been told that it moved.
            moved = nodes | {2: (HOST, new_port)}
            async with Peer(announcing(2, new_port), moved) as second:
                await first.until_up(2)
                first.send(2, 0, Channel.RAFT, b"x")
                await second.recorder.until(lambda: second.recorder.of(Channel.RAFT) == [b"x"])
                assert first.registry.peer_address(2, 0) == (HOST, new_port)

    run(loop_kind, main())


@every_loop
def test_the_link_to_an_old_address_is_dropped_when_the_node_calls_from_a_new_one(
    loop_kind: str,
) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        new_port = free_ports()
        before = RawServer()  # as of a host that has vanished: its connection just stays
        await before.start(nodes[2][1])
        async with Peer(make_hello(1), nodes) as first:
            old = await before.accepted.get()
            await old.read()
            old.write(encode_accepted(announcing(2, nodes[2][1])))
            await first.until_up(2)
            moved = nodes | {2: (HOST, new_port)}
            async with Peer(announcing(2, new_port), moved) as second:
                await first.until_down(2)
                await old.until_closed()
                await first.until_up(2)
                first.send(2, 0, Channel.RAFT, b"x")
                await second.recorder.until(lambda: second.recorder.of(Channel.RAFT) == [b"x"])
        await before.close()

    run(loop_kind, main())


@every_loop
def test_an_unreachable_node_is_tried_at_its_previous_addresses(
    loop_kind: str,
) -> None:
    """As when all nodes move at once: only the configuration knows where they are."""

    async def main() -> None:
        nodes = addresses(1, 2)
        mapped = [NodeInfo(2, HOST, free_ports(), 1, 102, HOST, 7379)]
        first = Peer(make_hello(1), nodes)
        first.exchanger.take_map(mapped)
        assert first.registry.peer_address(2, 0) != nodes[2]
        await first.start()
        async with Peer(make_hello(2), nodes):
            await first.until_up(2)
        await first.exchanger.close()

    run(loop_kind, main())


@every_loop
def test_a_node_that_the_map_rejects_loses_its_links_and_gets_no_others(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        with LogRecorder() as log:
            async with (
                Peer(make_hello(1), nodes) as first,
                Peer(make_hello(2, incarnation=7), nodes) as emptied,
            ):
                await first.until_up(2)
                await emptied.until_up(1)
                assert set(first.exchanger.present_hellos()) == {1, 2}
                first.exchanger.take_map([NodeInfo(2, *nodes[2], 1, 102, HOST, 7379)])
                await first.until_down(2)
                await emptied.until_down(1)
                # Both try again, and each try is refused.
                failed = "cannot connect peer={} peer_shard=0 error="
                await log.until(failed.format(2) + '"node 2 had incarnation')
                await log.until(failed.format(1) + '"refused by the peer: node 2 had')
                assert set(first.exchanger.present_hellos()) == {1}
                assert first.recorder.states == [(2, 0, True), (2, 0, False)]
                assert first.exchanger.nodes_rejecting_us() == set()
                assert emptied.exchanger.nodes_rejecting_us() == {1}
                assert emptied.exchanger.has_tried(1)
                assert not emptied.exchanger.has_tried(3)
                # Until the map lets go of the first one.
                first.exchanger.take_map([NodeInfo(2, *nodes[2])])
                await emptied.until_up(1)
                assert emptied.exchanger.nodes_rejecting_us() == set()
                assert emptied.exchanger.has_met(1)
                assert not emptied.exchanger.has_met(3)

    run(loop_kind, main())


@every_loop
def test_a_node_below_the_level_of_the_cluster_loses_its_links_and_learns_why(
    loop_kind: str,
) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, 3)
        with LogRecorder() as log:
            async with (
                Peer(make_hello(1, feature_level=1), nodes) as first,
                Peer(make_hello(2), nodes) as older,
                Peer(make_hello(3, feature_level=1), nodes) as third,
            ):
                for peer, node in ((first, 2), (first, 3), (older, 1), (third, 1)):
                    await peer.until_up(node)
                first.exchanger.raise_feature_level(0)
                first.exchanger.raise_feature_level(1)
                await first.until_down(2)
                await older.until_down(1)
                # Both try again, and each try is refused.
                failed = "cannot connect peer={} peer_shard=0 error="
                await log.until(failed.format(2) + '"node 2 runs a version of rafter that is too')
                await log.until(failed.format(1) + '"refused by the peer: node 2 runs a version')
                assert older.exchanger.nodes_rejecting_us() == set(), "it has not lost its data"
                assert first.recorder.states.count((3, 0, False)) == 0
                assert set(first.exchanger.present_hellos()) == {1, 3}

    run(loop_kind, main())


@every_loop
def test_a_node_that_the_map_brings_is_dialled_once_the_exchanger_has_started(
    loop_kind: str,
) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, 3)
        known = {1: nodes[1]}
        first = Peer(make_hello(1), known)
        first.exchanger.take_map([NodeInfo(2, *nodes[2], 1, 102, HOST, 7379)])
        server = RawServer()
        await server.start(nodes[2][1])
        for _ in range(10):
            await asyncio.sleep(0)
        assert server.accepted.empty(), "who is not known to be let in is not talked to"
        await first.start()
        await server.accepted.get()
        async with Peer(make_hello(3), nodes):
            first.exchanger.take_map([NodeInfo(3, *nodes[3], 1, 103, HOST, 7379)])
            await first.until_up(3)
        await first.exchanger.close()
        first.exchanger.take_map([NodeInfo(4, HOST, 1)])
        await server.close()

    run(loop_kind, main())


@every_loop
def test_the_first_pulse_to_a_shard_begins_to_dial_it(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, shards=3)
        mine = Peer(make_hello(1, shard=1, shards=2), nodes)
        theirs = [Peer(make_hello(2, shard=shard, shards=3), nodes) for shard in range(3)]
        for peer in (mine, *theirs):
            await peer.start()
        await mine.until_up(2, 1)
        assert not mine.exchanger.is_up(2, 2)
        mine.exchanger.pulse(2, 2)
        await mine.until_up(2, 2)
        for peer in (mine, *theirs):
            await peer.exchanger.close()

    run(loop_kind, main())


@every_loop
def test_each_shard_keeps_a_link_to_every_node_and_dials_others_on_first_post(
    loop_kind: str,
) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, shards=3)
        mine = Peer(make_hello(1, shard=1, shards=2), nodes)
        theirs = [Peer(make_hello(2, shard=shard, shards=3), nodes) for shard in range(3)]
        for peer in (mine, *theirs):
            await peer.start()
        await mine.until_up(2, 0)
        await mine.until_up(2, 1)
        assert mine.registry.shard_count(2) == 3
        assert not mine.exchanger.is_up(2, 2)
        assert not mine.exchanger.post(2, 2, Channel.REQUEST, b"x")
        await mine.until_up(2, 2)
        mine.send(2, 2, Channel.REQUEST, b"x")
        await theirs[2].recorder.until(lambda: theirs[2].recorder.of(Channel.REQUEST) == [b"x"])
        assert theirs[2].recorder.items[0][1:3] == (1, 1)
        assert not mine.exchanger.post(2, 3, Channel.REQUEST, b"x"), "there is no such shard"
        assert not mine.exchanger.post(9, 0, Channel.RAFT, b"x"), "there is no such node"
        assert mine.exchanger.counters.posts_refused_total == 2
        assert mine.exchanger.counters.raft_dropped_total == 1
        for peer in (mine, *theirs):
            await peer.exchanger.close()

    run(loop_kind, main())


@every_loop
def test_a_link_comes_back_after_the_peer_restarts(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2)
        async with Peer(make_hello(1), nodes) as first:
            async with Peer(make_hello(2), nodes):
                await first.until_up(2)
                assert first.exchanger.post(2, 0, Channel.RAFT, b"lost with the link")
            await first.until_down(2)
            assert not first.exchanger.post(2, 0, Channel.RAFT, b"x")
            first.exchanger.flush()
            async with Peer(make_hello(2), nodes) as second:
                await first.until_up(2)
                first.send(2, 0, Channel.RAFT, b"y")
                await second.recorder.until(lambda: second.recorder.of(Channel.RAFT) == [b"y"])
            await first.until_down(2)
            states = [is_up for _, _, is_up in first.recorder.states]
            assert states == [True, False, True, False]
            assert first.exchanger.counters.raft_dropped_total == 1

    run(loop_kind, main())


@pytest.mark.slow
@every_loop
def test_links_to_shards_that_a_node_no_longer_has_are_given_up(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, shards=4)
        async with Peer(make_hello(1, 3, 4), nodes) as mine:
            theirs = [Peer(make_hello(2, shard, 4), nodes) for shard in range(4)]
            for peer in theirs:
                await peer.start()
            await mine.until_up(2, 3)
            for peer in theirs:
                await peer.exchanger.close()
            fewer = [Peer(make_hello(2, shard, 2), nodes) for shard in range(2)]
            for peer in fewer:
                await peer.start()
            await mine.until_up(2, 1)
            assert mine.registry.shard_count(2) == 2
            assert not mine.exchanger.post(2, 3, Channel.RAFT, b"x")
            for peer in fewer:
                await peer.exchanger.close()

    run(loop_kind, main())


@every_loop
def test_an_upgraded_node_is_dialled_only_at_the_shards_that_are_needed(loop_kind: str) -> None:
    async def main() -> None:
        nodes = addresses(1, 2, shards=2)
        async with Peer(make_hello(1), nodes) as first:
            async with Peer(make_hello(2, 0, 2, feature_level=5), nodes):
                await first.until_up(2)
                first.exchanger.pulse(2, 1)
            await first.until_down(2)
            async with Peer(make_hello(2, 0, 2, feature_level=6), nodes):
                await first.until_up(2)
                assert [*first.exchanger._remote_links._peer_links] == [(2, 0)]
                async with Peer(make_hello(2, 1, 2, feature_level=6), nodes):
                    first.exchanger.pulse(2, 1)
                    await first.until_up(2, 1)

    run(loop_kind, main())
