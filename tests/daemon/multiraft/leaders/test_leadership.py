"""When and where leadership is transferred, over real links.

How leaders move in a whole cluster is tested in tests/sim/test_leaders.py.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from rafter_core import Message, MessageKind
from rafter_transport import Channel
from rafterd.multiraft.leaders.handicaps import Handicapped
from rafterd.multiraft.leaders.leadership import OUTDONE_SECONDS, PAUSE_SECONDS, SETTLED_SECONDS
from rafterd.shard.services import ShardServices
from tests.daemon.engine_bench import run
from tests.daemon.shard_kit import (
    RunningServices,
    make_config,
    make_peer,
    raft_kinds,
    send_raft,
)
from tests.support.waiting import until
from tests.transport.support import Peer


def say(peer: Peer, node: int, kind: MessageKind, index: int = 0, term: int = 1) -> None:
    send_raft(peer, 1, Message(kind=kind, to=1, sender=node, term=term, index=index))


@asynccontextmanager
async def leading(directory: Path) -> AsyncIterator[tuple[ShardServices, Peer, Peer]]:
    """Run node 1, which leads group 1, with nodes 2 and 3; the latter has come further."""
    config = make_config(directory, nodes=3, groups=1)
    async with (
        RunningServices(config) as running,
        make_peer(config, 2) as second,
        make_peer(config, 3) as third,
    ):
        services = running.services
        replica = services.engine.replicas[1]
        node = replica.node
        for peer in (second, third):
            await peer.until_up(1)
        await until(lambda: services.exchanger.is_up(3, 0) and services.exchanger.is_up(2, 0))
        node.campaign()
        services.engine.mark(replica)
        say(second, 2, MessageKind.PRE_VOTE_RESPONSE)
        await until(lambda: node.term == 1)
        say(second, 2, MessageKind.VOTE_RESPONSE)
        await until(lambda: node.is_leader)
        say(second, 2, MessageKind.APPEND_RESPONSE, 0)
        say(third, 3, MessageKind.APPEND_RESPONSE, 1)
        await until(lambda: node.commit == 1)
        yield services, second, third


def test_a_node_that_stops_hands_over_to_the_most_advanced_follower(tmp_path: Path) -> None:
    async def main() -> None:
        async with leading(tmp_path) as (services, second, third):
            services.drain.begin()
            assert not services.drain.is_drained()
            services.drain.hand_over_leadership()
            services.drain.hand_over_leadership()
            await third.recorder.until(lambda: MessageKind.TIMEOUT_NOW in raft_kinds(third))
            assert MessageKind.TIMEOUT_NOW not in raft_kinds(second)
            assert ["unwilling", 1] in third.recorder.of(Channel.ADMIN)
            say(third, 3, MessageKind.HEARTBEAT, term=2)
            await until(services.drain.is_drained)

    run(main())


def test_a_node_that_stops_hands_over_to_no_unwilling_node(tmp_path: Path) -> None:
    async def main() -> None:
        async with leading(tmp_path) as (services, second, third):
            services.drain.begin()
            third.send(1, 0, Channel.ADMIN, ["unwilling", 1])
            leadership = services.host.leadership
            await until(lambda: not leadership._is_fit(3, 1))
            assert not services.drain.is_drained()
            second.send(1, 0, Channel.ADMIN, ["unwilling", 1])
            await until(services.drain.is_drained)
            services.drain.hand_over_leadership()
            assert services.engine.replicas[1].node.status().transferee == 0

    run(main())


def test_a_node_that_stops_prefers_a_follower_without_a_handicap(tmp_path: Path) -> None:
    async def main() -> None:
        async with leading(tmp_path) as (services, second, third):
            say(second, 2, MessageKind.APPEND_RESPONSE, 1)
            second.send(1, 0, Channel.ADMIN, ["handicapped", 1, [[1, 1]]])
            await until(lambda: services.host.leadership.handicaps.excess(2, 1) > 0)
            services.drain.begin()
            services.drain.hand_over_leadership()
            await third.recorder.until(lambda: MessageKind.TIMEOUT_NOW in raft_kinds(third))
            assert MessageKind.TIMEOUT_NOW not in raft_kinds(second)

    run(main())


@pytest.mark.slow
@pytest.mark.parametrize("is_new", [False, True])
def test_a_leader_with_a_handicap_stays_until_a_follower_has_a_lower_one(
    tmp_path: Path, is_new: bool
) -> None:
    async def main() -> None:
        async with leading(tmp_path) as (services, _, third):
            leadership, node = services.host.leadership, services.engine.replicas[1].node
            later_seconds = leadership.now_seconds() + SETTLED_SECONDS
            leadership.now_seconds = lambda: later_seconds
            leadership.handicaps.own = {1: 1}
            if is_new:
                leadership.route_changed(1, 1)
            for handicap, transferee in ((1, 0), (0, 3)):
                leadership.handicaps.receive(2, 0, Handicapped(1, [(1, 2)]))  # the preferred
                leadership.handicaps.receive(3, 0, Handicapped(1, [(1, handicap)]))
                for _ in range(2 if is_new else OUTDONE_SECONDS + 1):
                    assert node.status().transferee == 0
                    leadership.housekeep()
                assert node.status().transferee == transferee
            told = ["handicapped", 1, [[1, 1]]]
            await third.recorder.until(lambda: told in third.recorder.of(Channel.ADMIN))

    run(main())


@pytest.mark.slow
def test_a_node_that_still_applies_its_log_is_unwilling_to_lead(tmp_path: Path) -> None:
    """Commands would wait for it. Other nodes know its log, not its applied index."""

    async def main() -> None:
        async with leading(tmp_path) as (services, second, _):
            await until(services.is_replayed)
            services.housekeep()
            services.host.groups._replay_targets[1] = 2
            services.housekeep()
            await second.recorder.until(
                lambda: ["unwilling", 1] in second.recorder.of(Channel.ADMIN)
            )
            assert services.engine.replicas[1].node.status().transferee == 0

    run(main())


def test_a_node_that_was_started_again_may_lead_at_once(tmp_path: Path) -> None:
    """In a quick rolling restart the last node would find nobody to hand over to."""

    async def main() -> None:
        async with leading(tmp_path) as (services, _, third):
            leadership = services.host.leadership
            third.send(1, 0, Channel.ADMIN, ["unwilling", 1])
            await until(lambda: not leadership._is_fit(3, 1))
            leadership.link_changed(3, 0, is_up=False)
            assert not leadership._is_fit(3, 1)
            leadership.link_changed(3, 0, is_up=True)
            assert leadership._is_fit(3, 1)

    run(main())


def test_after_a_failed_transfer_to_the_preferred_leader_there_is_a_pause(
    tmp_path: Path,
) -> None:
    """A leader takes no writes during a transfer: a try each second would stop the group."""

    async def main() -> None:
        async with leading(tmp_path) as (services, second, third):
            node, leadership = services.engine.replicas[1].node, services.host.leadership
            seconds = services._loop.time()
            leadership.now_seconds = lambda: seconds
            say(second, 2, MessageKind.APPEND_RESPONSE, 1)
            await until(lambda: node.status().progress[2].match == 1)
            seconds += SETTLED_SECONDS
            begun, tries = seconds, list[float]()
            while seconds <= begun + 4 * PAUSE_SECONDS:
                leadership.housekeep()
                if node.status().transferee == 2:
                    tries.append(seconds - begun)
                while node.status().transferee:
                    # Node 2 is there, and never takes over.
                    for peer, number in ((second, 2), (third, 3)):
                        say(peer, number, MessageKind.HEARTBEAT_RESPONSE)
                    await until(
                        lambda: all(node.status().progress[n].recent_active for n in (2, 3))
                    )
                    services.tick()
                assert node.is_leader
                seconds += 1.0
            assert tries == [0.0, PAUSE_SECONDS, 3 * PAUSE_SECONDS]

    run(main())


def test_a_node_that_lags_in_a_group_is_not_its_successor(tmp_path: Path) -> None:
    async def main() -> None:
        async with leading(tmp_path) as (services, _, _):
            host, replica = services.host, services.engine.replicas[1]
            for items, successor in (
                ([["delays", 1, 5000], ["handicapped", 1, [[0, 5 << 32]]]], 2),
                ([["delays", 1, 0], ["handicapped", 1, [[1, 5 << 32]]]], 3),
            ):
                host.admin.receive(2, 0, [*items])
                assert host.leadership.choose_successor(replica, (2, 3)) == successor

    run(main())
