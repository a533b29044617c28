"""The cluster's map in whole shards: which nodes may connect, and which take no part."""

from __future__ import annotations

import asyncio
import socket
from pathlib import Path

import pytest

from rafter_core import Message, MessageKind, Role
from rafter_storage.errors import CorruptionError, Damage
from rafter_transport import Channel, NodeInfo
from rafterd.cluster_map.records import NodeRecord, UpdateNode, create_map_command, pack_command
from tests.daemon.engine_bench import run, turns
from tests.daemon.shard_kit import (
    INCARNATION,
    RunningServices,
    damage,
    make_config,
    make_peer,
    segment_of,
    send_raft,
    write_log,
)
from tests.support.waiting import until
from tests.transport.support import HOST, Peer


def announced(node: int, incarnation: int) -> bytes:
    return pack_command(UpdateNode(NodeRecord(node, incarnation, HOST, 17379, 1, HOST, 7379)))


def test_a_shard_creates_the_map_and_records_its_own_node(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path)
        async with RunningServices(config) as running:
            machine = running.services.engine.replicas[0].machine
            expected = NodeRecord(
                1, INCARNATION, HOST, config.peer.port, 1, HOST, config.client.port
            )
            await running.tick_until(lambda: machine.lookup(1) == expected)

    run(main())


def test_a_node_that_lost_its_data_is_refused_from_the_start(tmp_path: Path) -> None:
    """The log has the old incarnation, even where it is not known to be committed."""

    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        payloads = [pack_command(create_map_command(config)), announced(2, INCARNATION + 2)]
        write_log(tmp_path, {0: payloads})
        async with RunningServices(config) as running:
            async with make_peer(config, 2, incarnation=INCARNATION + 9) as emptied:
                counters = running.services.exchanger.counters
                await until(lambda: counters.handshakes_refused_total > 4)
                assert not emptied.exchanger.is_up(1, 0)
                assert not running.services.exchanger.is_up(2, 0)
            async with make_peer(config, 2) as peer:
                await peer.until_up(1)
                await until(lambda: running.services.exchanger.is_up(2, 0))

    run(main())


def test_a_node_that_another_node_rejects_takes_no_part_in_any_group(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Two nodes of three that lost their data would be a majority without data."""

    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1, raft__first_leader="self")
        other = NodeInfo(1, HOST, config.peer.port, 1, 5, HOST, config.client.port)
        judge = make_peer(config, 3)
        judge.registry.update([other])
        async with RunningServices(config) as running, make_peer(config, 2) as peer, judge:
            exchanger = running.services.exchanger
            await until(lambda: exchanger.nodes_rejecting_us() == {3})
            await until(lambda: exchanger.is_up(2, 0))
            await peer.until_up(1)
            node = running.services.engine.replicas[1].node
            running.services.tick()
            send_raft(peer, 1, Message(kind=MessageKind.VOTE, to=1, sender=2, term=7))
            await until(lambda: exchanger.counters.frames_received_total)
            for _ in range(100):
                running.services.tick()
                await turns(1)
            assert (node.role, node.term) == (Role.FOLLOWER, 0)
            assert sum("node takes no part" in text for text in caplog.messages) == 1

            # It may be that the judge has not heard the news.
            own = [1, INCARNATION, HOST, config.peer.port, 1, HOST, config.client.port]
            peer.send(1, 0, Channel.CLUSTER_MAP, ["map", 9, [own]])
            await running.tick_until(lambda: node.role is not Role.FOLLOWER)

    run(main())


async def term_after_a_request_for_its_vote(running: RunningServices, peer: Peer) -> int:
    exchanger = running.services.exchanger
    await peer.until_up(1)
    send_raft(peer, 1, Message(kind=MessageKind.VOTE, to=1, sender=2, term=7))
    await until(lambda: exchanger.counters.frames_received_total)
    await turns(10)
    return running.services.engine.replicas[1].node.term


def test_an_empty_node_does_not_vote_between_its_rejection_and_the_next_tick(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1)
        judge = make_peer(config, 3)
        judge.registry.update([NodeInfo(1, HOST, config.peer.port, 1, 5, HOST, config.client.port)])
        async with RunningServices(config) as running, make_peer(config, 2) as peer, judge:
            await until(lambda: running.services.exchanger.nodes_rejecting_us() == {3})
            assert await term_after_a_request_for_its_vote(running, peer) == 0

    run(main())


def test_an_empty_node_does_not_vote_while_another_node_may_yet_reject_it(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1)
        with socket.create_server((HOST, config.nodes[3].port)):  # it is slow to answer
            async with RunningServices(config) as running, make_peer(config, 2) as peer:
                assert await term_after_a_request_for_its_vote(running, peer) == 0

    run(main())


def test_an_empty_node_does_not_vote_once_the_node_that_rejected_it_is_down(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1)
        judge = make_peer(config, 3)
        judge.registry.update([NodeInfo(1, HOST, config.peer.port, 1, 5, HOST, config.client.port)])
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            exchanger = running.services.exchanger
            async with judge:
                await running.tick_until(exchanger.nodes_rejecting_us)
            await running.tick_until(lambda: not exchanger.nodes_rejecting_us())
            running.services.tick()
            assert await term_after_a_request_for_its_vote(running, peer) == 0

    run(main())


def test_a_retired_incarnation_stays_inactive_until_its_next_start(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """Its own map still has it, and so may the maps of others that were lost with it."""

    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1, raft__first_leader="self")
        payloads = [pack_command(create_map_command(config)), announced(1, INCARNATION)]
        write_log(tmp_path, {0: payloads})
        here = NodeInfo(1, HOST, config.peer.port, given_up=INCARNATION)
        judge = make_peer(config, 3)
        judge.registry.update([here])
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            async with judge:
                exchanger = running.services.exchanger
                await until(lambda: exchanger.nodes_giving_us_up() == {3})
                await until(lambda: exchanger.is_up(2, 0))
                await peer.until_up(1)
                running.services.tick()
            await until(lambda: not exchanger.nodes_giving_us_up())
            node = running.services.engine.replicas[1].node
            for _ in range(100):
                running.services.tick()
                await turns(1)
            assert (node.role, node.term) == (Role.FOLLOWER, 0)
            assert not running.services.takes_part()
            assert sum("node takes no part" in text for text in caplog.messages) == 1

    run(main())


def test_a_shard_without_the_map_connects_to_no_other_node(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, shards=2, groups=2)
        running = RunningServices(config, shard=1)
        starting = asyncio.create_task(running.services.start())
        async with make_peer(config, 2) as peer:
            await turns(50)
            assert not starting.done()
            with pytest.raises(ConnectionRefusedError):
                await asyncio.open_connection(HOST, config.peer.shard_port(1))
            handlers = running.services.exchanger._handlers
            handlers[Channel.CLUSTER_MAP](1, 0, [["map", 0, []]])
            await starting
            await until(lambda: running.services.exchanger.is_up(2, 0))
            assert peer.exchanger.present_hellos()[1].shard == 1
        await running.__aexit__()

    run(main())


def test_a_shard_with_a_damaged_map_uses_the_configuration(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        payload = announced(2, 5)
        write_log(tmp_path, {0: [payload], 1: [b""]})
        config = make_config(tmp_path, nodes=2, groups=1)
        damage(segment_of(config), payload)
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            assert sorted(running.services.engine.replicas) == [1]
            await peer.until_up(1)
            assert any('group=0 error="its log is damaged' in t for t in caplog.messages)

    run(main())


def test_the_last_map_stays_in_use_when_the_system_group_is_out_of_service(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        payloads = [pack_command(create_map_command(config)), announced(2, INCARNATION + 2)]
        write_log(tmp_path, {0: payloads})
        async with RunningServices(config) as running:
            engine = running.services.engine
            engine.condemn(
                engine.replicas[0], CorruptionError(Damage(tmp_path, 0, "bad checksum"), 0)
            )
            assert any("rebuilt from the other replicas" in text for text in caplog.messages)
            async with make_peer(config, 2, incarnation=INCARNATION + 9):
                counters = running.services.exchanger.counters
                await until(lambda: counters.handshakes_refused_total > 2)
            async with make_peer(config, 2) as peer:
                await peer.until_up(1)
                running.services.tick()
                peer.send(1, 0, Channel.CLUSTER_MAP, ["progress", 2, 5, 1, [1]])
                await until(lambda: running.services.exchanger.counters.frames_received_total)
                running.services.tick()
                assert not running.fatal

    run(main())
