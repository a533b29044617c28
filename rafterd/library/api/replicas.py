"""Opens, closes and discards the replicas of a library node, as its catalog says."""

from __future__ import annotations

import asyncio
import contextlib
from collections import defaultdict
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any

from msgspec.structs import replace

from rafter_storage.errors import SnapshotRefused
from rafterd.library.api.errors import GroupFailed
from rafterd.library.api.machine import DurableMachine, MakeMachine, Observer
from rafterd.library.api.machine_thread import MachineThread, ThreadedMachine
from rafterd.library.api.session_machine import SessionMachine, Wanted, contained
from rafterd.library.api.stepped_machine import SteppedMachine
from rafterd.library.api.targets import Lives, Targets
from rafterd.library.catalog.gossip import Gossip
from rafterd.library.catalog.records import GroupRecord
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.host.replica_making import Unservable

NOT_OPEN = "it is not open here"
CHANGES_MAX = 32
"""How many replicas the program opens or deletes at a time, and how many follow their peers.

The others wait for their turn at no cost, so that a burst does not stall the groups that serve.
"""


@dataclass(frozen=True)
class Opening:
    """How the program has opened a group. `members` is None if it has named none."""

    make: MakeMachine
    members: tuple[int, ...] | None
    is_threaded: bool


class Replicas:
    """Use it on the node's loop. Change a group only within `changing`.

    `on_wanted(group, node, wanted)`, `on_digest(group, index, digest, outcomes)` and
    `on_error(group)` hear from the machines.
    """

    def __init__(
        self,
        host: GroupHost,
        gossip: Gossip,
        lives: Lives,
        random_bits: Callable[[int], int],
        on_wanted: Callable[[int, int, Wanted], None],
        on_digest: Callable[[int, int, int, int | None], None],
        on_error: Callable[[int], None],
    ) -> None:
        self.openings: dict[int, Opening] = {}
        self.failures: dict[int, str] = {}
        self.threads: dict[int, MachineThread] = {}
        self.on_made: Callable[[SessionMachine], None] = lambda _: None
        self.holds_upgrade = False
        self.lives = lives
        self.turns = asyncio.Semaphore(CHANGES_MAX)
        self.targets = Targets(host, gossip)
        self._host = host
        self._node = host.registry.local_node
        self._gossip = gossip
        self._random_bits = random_bits
        self._on_wanted = on_wanted
        self._on_digest = on_digest
        self._on_error = on_error
        self._loop = asyncio.get_running_loop()
        self._locks: defaultdict[int, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._replaced: dict[int, Replica] = {}

    def find(self, group: int) -> Replica:
        """Return a group's replica; a closed one while it is being replaced. Raises GroupFailed."""
        replica = self._host.engine.replicas.get(group) or self._replaced.get(group)
        if replica is None or group in self.failures:
            record = self._gossip.catalog.groups.get(group)
            reason = "this node has no replica" if record and record.is_absent else NOT_OPEN
            raise GroupFailed(f"group {group}: {self.failures.get(group, reason)}")
        return replica

    def check_usable(self, group: int) -> None:
        """Raise GroupFailed unless the program may send requests to a group."""
        if group in self.failures or group not in self.targets.identities:
            raise GroupFailed(f"group {group}: {self.failures.get(group, NOT_OPEN)}")

    def is_changing(self, group: int) -> bool:
        """Tell whether a replica is being opened, closed or replaced."""
        return group in self._locks and self._locks[group].locked()

    @contextlib.asynccontextmanager
    async def changing(self, group: int) -> AsyncIterator[None]:
        """Keep others from changing a group."""
        async with self._locks[group]:
            try:
                yield
            finally:
                self._replaced.pop(group, None)

    def successor(self, other: GroupRecord) -> GroupRecord:
        """Return the record of an empty replica in the group that `other` belongs to."""
        return other.successor(self._node, self._random_bits)

    def aim(self, group: int, record: GroupRecord) -> None:
        """Make the group of a record the one that new handles and requests are for."""
        self.lives.follow(group, record)
        self.targets.aim(group, record)

    async def start(self, group: int, record: GroupRecord) -> None:
        """Open a replica. Raises GroupFailed, StorageError, and what `make` raises."""
        host, gossip, opening = self._host, self._gossip, self.openings[group]
        await self.stop(group)
        self.aim(group, record)
        if record.is_discarding:
            await self.discard(group, record)
        if opening.is_threaded:
            self.threads[group] = MachineThread(group)
        made: list[SessionMachine] = []
        try:
            if record.is_new:
                await self._make_first(group, record, made)
                record = replace(record, is_new=False, is_discarding=False)
            if record.replica != self._node:
                gossip.put(group, record)
                await gossip.save()
            self.failures.pop(group, None)
            _, opened, log = await host.groups.open_beside(
                group,
                lambda: made.pop() if made else self._make(group, record),
                record.identity.first_membership,
                record.replica,
            )
        except Unservable as error:
            self.failures[group] = str(error)
            raise GroupFailed(f"group {group}: {error}") from error
        finally:
            for machine in made:
                machine.close()
        if opened.verifier:
            opened.verifier.limit_to(log.last_index())
        if opened.refusal:
            raise GroupFailed(f"group {group}: {opened.refusal}")
        if group in host.engine.replicas:
            gossip.put(group, record)
            gossip.open_groups.add(group)
            gossip.announce([group])

    async def _make_first(self, group: int, record: GroupRecord, made: list[Any]) -> None:
        making = self._loop.run_in_executor(None, lambda: made.append(self._make(group, record)))
        try:
            await asyncio.shield(making)
        finally:
            await asyncio.wait([making])  # a thread cannot be cancelled

    async def stop(self, group: int) -> None:
        """Close a replica and its machine, if they are open."""
        if replica := self._host.engine.replicas.get(group):
            self._replaced[group] = replica
        await self._host.groups.close(group)
        self.withdraw(group)
        if thread := self.threads.pop(group, None):
            await thread.stop()

    def withdraw(self, group: int) -> None:
        """Tell the peers that a replica no longer runs."""
        if group in self._gossip.open_groups:
            self._gossip.open_groups.remove(group)
            self._gossip.digests.pop(group, None)
            self._gossip.outcomes.pop(group, None)
            self._gossip.results.pop(group, None)
            self._gossip.programs.pop(group, None)
            self._gossip.announce([group])

    async def discard(self, group: int, record: GroupRecord) -> None:
        """Store a record, then remove the log and snapshots of the closed replica before it."""
        self._gossip.put(group, record)
        await self._gossip.save()
        self._host.router.forget_leader(group)
        while True:
            await self._host.snapshots.drop_partial(group)
            with contextlib.suppress(SnapshotRefused):  # one is still being written
                return await self._host.groups.remove_files(group)
            await self._host.groups.next_look()

    async def close(self) -> None:
        """Wait for the threads of the machines. Call it after the host is closed."""
        while self.threads:
            await self.threads.popitem()[1].stop()

    def _make(self, group: int, record: GroupRecord) -> SessionMachine:
        """Make a machine. It blocks."""
        thread = self.threads.get(group)
        if thread is None:
            return self._wrap(SessionMachine, group, record)
        machine = thread.submit(partial(self._wrap, ThreadedMachine, group, record)).result()
        assert isinstance(machine, ThreadedMachine)
        machine.thread, machine.wake = thread, self._host.engine.slices.wake
        return machine

    def _wrap(self, kind: type[SessionMachine], group: int, record: GroupRecord) -> SessionMachine:
        soon: Callable[..., object] = self._loop.call_soon_threadsafe
        with contained():
            inner = self.openings[group].make()
            if record.is_new and isinstance(inner, DurableMachine):
                _require_empty(inner, may_reset=record.is_discarding)
            on_wanted = partial(soon, self._on_wanted, group)
            if type(getattr(inner, "observer", None)) is Observer:
                vars(inner).update(holds_upgrade=self.holds_upgrade, restored_ms=record.restored_ms)
                kind = SteppedMachine if kind is SessionMachine else kind
            machine = kind(group, inner, record.identity.members, on_wanted)
        machine.on_digest = partial(soon, self._on_digest, group)
        machine.observer.call_soon = soon
        machine.observer.on_error = partial(self._on_error, group)
        self.on_made(machine)
        return machine


def _require_empty(machine: DurableMachine, *, may_reset: bool) -> None:
    if may_reset and hasattr(machine, "reset"):
        machine.reset()
    if index := machine.applied_index():
        if hasattr(machine, "close"):
            machine.close()
        raise Unservable(
            f"the replica is new, but its state machine has applied index {index} and would skip "
            "commands: remove the machine's files; to begin with a backup, use import_group"
        )
