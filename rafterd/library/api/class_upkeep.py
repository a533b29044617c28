"""What a node does for replicated classes, whose code may differ at the next start or on a peer.

It takes snapshots at a start and a close, and has the replicas compare which have raised.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
from collections.abc import Awaitable, Callable, Iterable
from functools import partial
from typing import Any, Final

from rafter_core import ProposalDropped
from rafter_core.log_event import LogEvent
from rafter_storage.data_directory import DataDirectory
from rafterd.library.api.errors import GroupFailed, NodeClosed
from rafterd.library.api.held_replies import COMPARISON
from rafterd.library.api.machine import RELEASE
from rafterd.library.api.result_file import ResultFile
from rafterd.library.api.session_machine import COMMAND, SessionMachine
from rafterd.library.api.verifier import Verifier
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost

logger = logging.getLogger(f"rafter.{__name__}")

SAVE_SECONDS: Final = 10.0
"""How long a close waits for its snapshots."""
ELECTION_SECONDS: Final = 3.0
"""How long to wait until the only member of a group commits an entry."""


class ClassUpkeep:
    """Use it on the node's loop.

    `submit(group, command)` proposes, and `on_compare(group, ...)` is that of each `Verifier`.
    `next_look()` waits for the next poll, or raises NodeClosed.
    """

    def __init__(
        self,
        host: GroupHost,
        directory: DataDirectory,
        submit: Callable[[int, list[bytes]], asyncio.Future[Any]],
        on_compare: Callable[[int, int, int], None],
        next_look: Callable[[], Awaitable[None]],
    ) -> None:
        self._next_look = next_look
        self.closing: set[int] = set()
        """The groups that take no more calls, so that none follows their last snapshot."""
        self.file = ResultFile(directory)
        self._host = host
        self._submit = submit
        soon: Callable[..., object] = asyncio.get_running_loop().call_soon_threadsafe
        self._on_compare = partial(soon, on_compare)
        self._changed: set[int] = set()
        self._uncompared: set[int] = set()

    def attach(self, machine: SessionMachine) -> None:
        """Give the new machine of a class its verifier. Any thread may call it."""
        if machine.is_observed and not machine.has_waiters:
            group = machine.group
            callbacks = partial(self._changed.add, group), partial(self._on_compare, group)
            machine.verifier = Verifier(group, machine.machine, self.file, *callbacks)

    def _find(self, group: int) -> tuple[Replica, SessionMachine, Verifier] | None:
        replica = self._host.engine.replicas.get(group)
        if replica is None or replica.is_condemned:
            return None
        machine = replica.machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        return (replica, machine, machine.verifier) if machine.verifier else None

    async def wait_verified(self, group: int) -> None:
        """Let the only member of a group apply the end of its log. Raises GroupFailed.

        The log does not say that its last entries are committed. With other members, the replica
        learns that later, and stops then.
        """
        if not (found := self._find(group)):
            return
        replica, machine, verifier = found
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(ELECTION_SECONDS):
                while verifier.expected and self._find(group) and self._is_alone(replica, machine):
                    await self._next_look()
        if machine.refusal:
            raise GroupFailed(f"group {group}: {machine.refusal}")

    def compares(self, group: int) -> bool:
        """Tell whether the replicas of a group compare which calls have raised."""
        found = self._find(group)
        return found is not None and found[2].machine.results() is not None

    def retract(self, group: int) -> None:
        """Drop the recorded results of a replica that the majority has contradicted."""
        if found := self._find(group):
            found[2].retract()

    def poll(self) -> None:
        """Note the groups with new calls. Call it every few ticks."""
        for group in sorted(self._changed):
            self._changed.discard(group)
            if not (found := self._find(group)) or found[2].expected:
                continue
            replica, machine, verifier = found
            self._uncompared.add(group)
            # The log is kept back to the snapshot before the last. Another snapshot after a start
            # removes the calls of the previous program, which a new replica would run again.
            is_first = 0 < verifier.restored_index == replica.snapshot_index
            verifier.restored_index = 0
            if is_first and verifier.wants_snapshots():
                self._request(machine)

    def start_comparisons(self) -> None:
        """Have new results compared in the groups that this node leads. Call it every second."""
        for group in sorted(self._uncompared):
            found = self._find(group)
            if not found or found[2].is_compared or len(found[0].members) < 2:
                self._uncompared.remove(group)
            elif found[0].is_leader and not self._host.engine.is_disk_full:
                with contextlib.suppress(ProposalDropped):
                    found[0].node.propose(COMPARISON)
                self._host.engine.mark(found[0])

    async def save(self, groups: Iterable[int]) -> None:
        """Take snapshots of the classes among some groups, which are about to close."""
        if found := [*filter(None, map(self._find, groups))]:
            await asyncio.gather(*(self._save(*each) for each in found))

    async def _save(self, replica: Replica, machine: SessionMachine, verifier: Verifier) -> None:
        group = replica.group
        if not verifier.wants_snapshots():
            return
        try:
            async with asyncio.timeout(SAVE_SECONDS):
                if self._is_alone(replica, machine) and verifier.machine.results() is not None:
                    released = self._submit(group, [COMMAND, RELEASE])
                    self.closing.add(group)
                    await asyncio.wait([released], timeout=ELECTION_SECONDS)
                index, failures = verifier.commands_index, machine.snapshots_failed
                while replica.snapshot_index < index and self._find(group):
                    if machine.snapshots_failed > failures or self._host.engine.is_disk_full:
                        break
                    self._request(machine)
                    await self._next_look()
        except (TimeoutError, NodeClosed):
            logger.warning(LogEvent("closed without a snapshot", group=group))

    def _request(self, machine: SessionMachine) -> None:
        machine.is_snapshot_optional = True
        self._host.snapshots.request(machine.group)

    def _is_alone(self, replica: Replica, machine: SessionMachine) -> bool:
        wanted = (node for node, role in machine.roles().items() if role)
        return {*replica.members, *wanted} == {self._host.registry.local_node}
