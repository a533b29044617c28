"""Rebuilds the replicas that an integrity check has found to differ.

The leader names one at a time in its report, and only if the group has a quorum without it. It
takes snapshots first, since its log might give the new replica another state again.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from typing import Any, Final

from rafter_core.log_event import LogEvent
from rafter_storage.errors import StorageError
from rafterd.library.api.errors import GroupError
from rafterd.library.api.group import Group, GroupNode
from rafterd.library.api.machine import DurableMachine
from rafterd.library.api.operations import Operations
from rafterd.library.api.session_machine import SessionMachine
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import node_of, replica_on

logger = logging.getLogger(f"rafter.{__name__}")

REST_SECONDS: Final = 3600.0
"""How long a node waits before it repairs a group again. A machine that is not deterministic
differs at every check."""
SNAPSHOTS: Final = 2
"""After so many, the log lacks its beginning, so a new replica gets the last one."""
ANSWER_SECONDS: Final = 5.0
"""How long a leader waits for a follower to stop its replica. Some cannot."""


class Repairs:
    """Use it on the loop of a started node. `rebuild` is `Node.rebuild_group`."""

    def __init__(self, node: GroupNode, rebuild: Callable[[int], Awaitable[object]]) -> None:
        self._node = node
        self._rebuild = rebuild
        self._runtime = node.runtime
        self._gossip = node.runtime.gossip
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._rest_until: dict[int, float] = {}
        self._obeyed: dict[int, int] = {}
        """By group: the ID of the local replica that was last asked to be rebuilt."""

    def poll(self) -> None:
        """Act on the groups whose replicas differ. Call it every few ticks."""
        runtime, gossip = self._runtime, self._gossip
        for group in sorted(runtime.integrity.differences.keys() - self._tasks.keys()):
            replica = runtime.host.engine.replicas.get(group)
            is_open = group in gossip.open_groups and not runtime.admission.is_undecided(group)
            if replica is None or not is_open:
                continue
            own_id, leader = replica.node.node_id, gossip.reports(group).get(gossip.leader(group))
            if replica.is_leader and runtime.loop.time() >= self._rest_until.get(group, 0.0):
                wrong = self._verdict(replica)[1]
                if any(
                    self._can_spare(replica, one) or self._is_pair(replica, one) for one in wrong
                ):
                    self._start(group, self._lead(replica))
            elif leader and leader.condemned == own_id != self._obeyed.get(group):
                self._obeyed[group] = own_id
                self._start(group, self._obey(replica))

    async def close(self) -> None:
        """Stop between two steps. A replica that was discarded is copied after the next start."""
        tasks = [*self._tasks.values()]
        for task in tasks:
            task.cancel()
        await asyncio.gather(*tasks, return_exceptions=True)

    def _start(self, group: int, work: Coroutine[Any, Any, None]) -> None:
        def end(task: asyncio.Task[None]) -> None:
            del self._tasks[group]
            if not task.cancelled() and (error := task.exception()):
                is_expected = isinstance(error, GroupError | StorageError)
                event = LogEvent("repair not finished", group=group, error=error)
                logger.error(event, exc_info=None if is_expected else error)

        self._tasks[group] = self._runtime.loop.create_task(work)
        self._tasks[group].add_done_callback(end)

    # The leader -------------------------------------------------------------------------------

    async def _lead(self, replica: Replica) -> None:
        group, runtime = Group(self._node, replica.group), self._runtime
        self._rest_until[group.number] = runtime.loop.time() + REST_SECONDS
        for _ in range(SNAPSHOTS):  # each check confirms the difference, and adds an entry
            await group.check()
            right, wrong = self._verdict(replica)
            if not wrong or not self._must_repair(replica):
                return
            if replica.node.node_id in wrong:
                await group.transfer(min({*right} & {*replica.voters}))
                return
            await group.snapshot(timeout=REST_SECONDS)
        with self._reporting(self._gossip.repairing, group.number, tuple(wrong)):
            for each in wrong:
                demoted = each if self._is_pair(replica, each) else 0
                with runtime.settler.demoting(group.number, demoted):
                    await self._replace(replica, each)
        await group.check()

    async def _replace(self, replica: Replica, other: int) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(REST_SECONDS):
                while self._must_repair(replica) and not self._can_spare(replica, other):
                    await self._runtime.next_look()
                if self._must_repair(replica) and await self._condemn(replica, other):
                    await self._wait_replaced(replica, other)

    def _verdict(self, replica: Replica) -> tuple[list[int], list[int]]:
        """Return the nodes whose state counts, and the IDs of the replicas with another."""
        right, wrong = self._runtime.integrity.verdict(replica)
        return right, [replica_on(replica.node.membership.nodes, node) for node in wrong]

    def _must_repair(self, replica: Replica) -> bool:
        """Tell whether a replica still leads, and no check has found all equal."""
        runtime, group = self._runtime, replica.group
        is_running = runtime.host.engine.replicas.get(group) is replica
        return is_running and replica.is_leader and group in runtime.integrity.differences

    def _running(self, replica: Replica) -> set[int]:
        return {*self._runtime.admission.running_replicas(replica.group).values()}

    def _can_spare(self, replica: Replica, other: int) -> bool:
        running = self._running(replica) - {other}
        halves = replica.node.membership.halves
        return all(2 * len(running.intersection(half)) > len(half) for half in halves)

    def _is_pair(self, replica: Replica, other: int) -> bool:
        """Tell whether a running replica is the only other voter, so it must give up its vote."""
        voters = {*replica.node.membership.all_voters}
        return voters == {replica.node.node_id, other} and other in self._running(replica)

    async def _condemn(self, replica: Replica, other: int) -> bool:
        """Ask for a replica to be rebuilt, and return whether it has stopped."""
        loop = self._runtime.loop
        end_seconds = loop.time() + ANSWER_SECONDS
        with self._reporting(self._gossip.condemned, replica.group, other):
            while self._must_repair(replica) and loop.time() < end_seconds:
                if other not in self._running(replica):
                    return True
                await self._runtime.next_look()
        return False

    @contextlib.contextmanager
    def _reporting(self, field: dict[int, Any], group: int, value: object) -> Iterator[None]:
        field[group] = value
        self._gossip.announce([group])
        try:
            yield
        finally:
            del field[group]
            self._gossip.announce([group])

    async def _wait_replaced(self, replica: Replica, other: int) -> None:
        while self._must_repair(replica) and other in replica.node.membership.nodes:
            if other in self._running(replica):  # it had no quorum after all
                return
            await self._runtime.next_look()
        await Operations(self._runtime, replica.group).wait_for_role(node_of(other))

    # The follower -----------------------------------------------------------------------------

    async def _obey(self, replica: Replica) -> None:
        group, machine = replica.group, replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        if isinstance(machine.machine, DurableMachine) and not hasattr(machine.machine, "reset"):
            raise GroupError("its machine is on disk and has no method `reset`: rebuild it by hand")
        logger.warning(LogEvent("rebuilding a replica that differs", group=group))
        await self._rebuild(group)
