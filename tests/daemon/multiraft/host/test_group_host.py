"""The groups of a shard together: between log, links and routers."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from rafter_core import Message, MessageKind
from rafter_core.messages import CAMPAIGN_TRANSFER
from rafter_core.sessions.batch import Batch
from rafter_transport import Channel
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.routing.requests import ReplyStatus, Request, decode_reply
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import (
    SET,
    RunningServices,
    damage,
    make_config,
    make_peer,
    segment_of,
    send_raft,
    write_log,
    write_request,
)
from tests.support.waiting import until


def test_a_request_for_a_damaged_group_is_rejected(tmp_path: Path) -> None:
    async def main() -> None:
        write_log(tmp_path, {1: [b"one", b"two"]})
        config = make_config(tmp_path, nodes=2, groups=1)
        damage(segment_of(config), b"one")
        async with RunningServices(config), make_peer(config, 2) as peer:
            await peer.until_up(1)
            peer.send(1, 0, Channel.REQUEST, write_request(1), write_request(99))
            await peer.recorder.until(lambda: len(peer.recorder.of(Channel.REPLY)) == 2)
            replies = [decode_reply(item) for item in peer.recorder.of(Channel.REPLY)]
            assert [reply.status for reply in replies] == [ReplyStatus.NOT_LEADER] * 2
            assert [reply.leader for reply in replies] == [0, 0]

    run(main())


def test_replay_is_over_when_everything_committed_before_is_applied(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1)
        async with RunningServices(config) as first:
            await first.lead()
            request = Request(Batch(1, 5, 1, 1, [SET]), 1, 1, None)
            first.services.host.services[1].submit(request)
            await until(lambda: first.machine(1).key_count)
            request = Request(Batch(1, 5, 2, 1, [SET]), 2, 1, None)
            first.services.host.services[1].submit(request)
            applied = first.services.engine.replicas[1].node
            await until(lambda: applied.applied == 3)
        second = RunningServices(config)
        assert not second.services.is_replayed()
        async with second:
            await until(second.services.is_replayed)
            assert second.machine(1).key_count == 1

    run(main())


def test_a_message_in_another_nodes_name_closes_the_link(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=3, groups=1)
        third = make_peer(config, 3)
        async with RunningServices(config) as running, make_peer(config, 2) as peer, third:
            await until(running.services.takes_part)
            await peer.until_up(1)
            send_raft(peer, 1, Message(kind=MessageKind.VOTE, to=1, sender=3, term=5))
            await peer.until_down(1)
            assert running.services.exchanger.counters.bad_frames_total == 1
            assert running.services.engine.replicas[1].node.term == 0
            # It is no reason to stop, and the peer may come back.
            await peer.until_up(1)
            assert not running.fatal

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize(
    ("channel", "item"),
    [
        (Channel.RAFT, [1, 2, 3]),
        (Channel.REQUEST, [1, 1]),
        (Channel.REPLY, "x"),
        (Channel.ADMIN, ["status-of", 1, "1.0"]),
        (Channel.CLUSTER_MAP, ["progress", 1]),
        (Channel.CLUSTER_MAP, ["map", 1]),
    ],
)
def test_a_malformed_item_closes_the_link(tmp_path: Path, channel: Channel, item: object) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            await until(running.services.takes_part)
            await peer.until_up(1)
            peer.send(1, 0, channel, item)
            await peer.until_down(1)
            assert not running.fatal

    run(main())


def test_a_log_that_lost_acknowledged_entries_stops_only_its_group(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=2)
        async with RunningServices(config) as running, make_peer(config, 2) as peer:
            await until(running.services.takes_part)
            await peer.until_up(1)
            beyond = Message(kind=MessageKind.HEARTBEAT, to=1, sender=2, term=1, commit=50)
            send_raft(peer, 1, beyond)
            words = [running.shared.group_words(group) for group in (1, 2)]
            await until(lambda: words[0][GroupCounter.STATE] == GroupState.DAMAGED)
            assert [*running.services.engine.replicas] == [0, 2]
            assert not running.fatal

    run(main())


def test_a_vote_is_durable_when_a_peer_hears_of_it(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        async with make_peer(config, 2) as peer:
            async with RunningServices(config):
                await peer.until_up(1)
                vote = Message(
                    kind=MessageKind.VOTE, to=1, sender=2, term=7, context=CAMPAIGN_TRANSFER
                )
                send_raft(peer, 1, vote)
                await peer.recorder.until(lambda: bool(peer.recorder.of(Channel.RAFT)))
            async with RunningServices(config) as again:
                node = again.services.engine.replicas[1].node
                assert (node.term, node.vote) == (7, 2)

    run(main())


def test_the_first_reply_to_an_unconnected_shard_arrives(tmp_path: Path) -> None:
    """Nobody dials shard 1 of node 2 before something must be said to it."""

    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        async with (
            RunningServices(config) as running,
            make_peer(config, 2, shards=2) as base,
            make_peer(config, 2, shard=1, shards=2) as peer,
        ):
            await base.until_up(1)
            await peer.until_up(1)
            assert not running.services.exchanger.is_up(2, 1)
            peer.send(1, 0, Channel.REQUEST, write_request())
            peer.send(1, 0, Channel.ADMIN, ["status", 4])

            def answers() -> list[list[Any]]:
                """Return the status reports, which shard 0 relays or the shard itself gets."""
                items = base.recorder.of(Channel.ADMIN) + peer.recorder.of(Channel.ADMIN)
                reports = [item[3] if item[0] == "status-via" else item for item in items]
                return [item for item in reports if item[0] == "status-of"]

            await until(lambda: bool(peer.recorder.of(Channel.REPLY) and answers()))
            assert answers()[0][1] == 4

    run(main())


def test_a_link_that_breaks_makes_a_leader_probe(tmp_path: Path) -> None:
    async def main() -> None:
        config = make_config(tmp_path, nodes=2, groups=1)
        async with RunningServices(config) as running:
            node = running.services.engine.replicas[1].node
            async with make_peer(config, 2) as peer:
                await until(lambda: running.services.exchanger.is_up(2, 0))
                await peer.until_up(1)
                node.campaign()
                running.services.engine.schedule()
                running.services.engine.mark(running.services.engine.replicas[1])
                send_raft(
                    peer, 1,
                    Message(kind=MessageKind.PRE_VOTE_RESPONSE, to=1, sender=2, term=1),
                )  # fmt: skip
                await until(lambda: node.term == 1)
                send_raft(peer, 1, Message(kind=MessageKind.VOTE_RESPONSE, to=1, sender=2, term=1))
                await until(lambda: node.is_leader)
                send_raft(
                    peer, 1,
                    Message(kind=MessageKind.APPEND_RESPONSE, to=1, sender=2, term=1, index=1),
                )  # fmt: skip
                await until(lambda: node.status().progress[2].mode.name == "REPLICATE")
            await until(lambda: node.status().progress[2].mode.name == "PROBE")

    run(main())
