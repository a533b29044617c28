"""Groups that are opened, watched and closed, with the machines of the server."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import Any

import pytest

from rafter_core import Membership
from rafter_core.sessions.batch import Batch
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_storage.errors import CorruptionError, Damage
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.engine.member_changes import take_step
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.events import (
    GroupEvent,
    GroupStopped,
    LeaderChanged,
    MembershipChanged,
    SnapshotTaken,
)
from rafterd.multiraft.host.replica_making import Unservable
from rafterd.multiraft.reconciler import LEARNER, assign
from rafterd.multiraft.routing.requests import Request
from tests.daemon.engine_bench import Value, run
from tests.daemon.shard_kit import SET, RunningServices, damage, make_config, segment_of, write_log
from tests.support.waiting import until

FOUNDING = Membership((1,))


async def write(running: RunningServices) -> None:
    """Have group 1 execute a command."""
    running.services.host.services[1].submit(Request(Batch(1, 5, 1, 1, [SET]), 1, 1, None))
    await until(lambda: running.machine(1).key_count)


async def publishing(running: RunningServices, condition: Callable[[], object]) -> None:
    """Let the shard look at its groups until something holds, as it does several times a second."""

    def look() -> object:
        running.services.publish()
        return condition()

    await until(look)


async def looking(running: RunningServices, call: Coroutine[Any, Any, Value]) -> Value:
    """Return the result of a call that goes on with each look."""
    task = asyncio.create_task(call)
    await publishing(running, task.done)
    return task.result()


async def add_learner(running: RunningServices) -> Replica:
    """Make node 2 a learner of group 1, have a snapshot taken behind that, return the replica."""
    replica = running.services.engine.replicas[1]
    take_step(replica, assign({2: LEARNER}))
    index = replica.node.last_index
    running.services.engine.mark(replica)
    await until(lambda: replica.node.applied == index)
    running.services.host.snapshots.request(1)
    await publishing(running, lambda: replica.snapshot_index == index)
    return replica


def test_the_owner_is_notified_of_leaders_members_snapshots_and_damage(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main() -> None:
        events: list[GroupEvent] = []
        async with RunningServices(make_config(tmp_path, groups=1)) as running:
            monkeypatch.setattr(running.services, "tell", events.append)
            host, engine = running.services.host, running.services.engine
            await running.lead()
            assert LeaderChanged(1, 1, 1) in events
            await write(running)
            replica = await add_learner(running)
            await publishing(running, lambda: SnapshotTaken(1, replica.snapshot_index) in events)
            host.publish()
            members = Membership((1,), learners=(2,))
            assert events.count(MembershipChanged(1, members)) == 1
            assert events.count(SnapshotTaken(1, replica.snapshot_index)) == 1
            error = CorruptionError(Damage(tmp_path, 7, "bad checksum"), 1)
            engine.condemn(replica, error)
            assert events[-1] == GroupStopped(1, str(error))
            with pytest.raises(Unservable, match="offset 7: bad checksum"):
                host.groups.find(1)

    run(main())


def test_after_a_restart_commands_reach_members_added_after_bootstrap(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        config = make_config(tmp_path, groups=1)
        async with RunningServices(config) as running:
            await running.lead()
            await write(running)
            await add_learner(running)
        async with RunningServices(config) as running:
            assert running.services.host.router._routes[1].others == (2,)

    run(main())


def test_a_group_of_the_server_can_be_left_and_opened_again_while_others_are_served(
    tmp_path: Path,
) -> None:
    async def main() -> None:
        async with RunningServices(make_config(tmp_path, groups=2)) as running:
            await running.lead()
            await write(running)
            groups = running.services.host.groups
            await looking(running, groups.close(1))
            assert [*running.services.engine.replicas] == [0, 2]
            assert running.shared.get_group(1, GroupCounter.STATE) == GroupState.ABSENT
            opened = await looking(running, groups.open_beside(1, KeyValueMachine, FOUNDING))
            with pytest.raises(ValueError, match="group 1 is open already"):
                await groups.open_beside(1, KeyValueMachine, FOUNDING)
            await running.lead()
            await until(lambda: opened.machine.key_count)
            assert not running.fatal

    run(main())


def test_a_damaged_group_is_refused_and_the_owner_hears_why(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async def main() -> None:
        write_log(tmp_path, {1: [b"one", b"two"], 2: []})
        config = make_config(tmp_path, groups=2)
        damage(segment_of(config), b"one")
        async with RunningServices(config) as running:
            groups = running.services.host.groups
            caplog.clear()
            with pytest.raises(Unservable, match="its log is damaged"):
                await groups.open_beside(1, KeyValueMachine, FOUNDING)
            assert "group out of service group=1" in caplog.text
            assert running.shared.get_group(1, GroupCounter.STATE) == GroupState.DAMAGED

    run(main())
