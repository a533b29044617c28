"""Interactive transactions during a rolling upgrade, while the cluster is at feature level 1.

Its leaders have no workspaces, and its log has no effects. So the overlays are at the coordinator:
each read is a HOLD, which also locks the key; a write first copies the whole value; and the changed
keys go back as RESTORE or DEL. Nothing here is used from level 2 on.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial
from typing import TYPE_CHECKING

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.effects import MESSAGES
from rafter_kv.data.machine.steps import OTHER, keys_of
from rafter_kv.data.script_requests import RUN
from rafter_kv.data.state.databases import split_database, with_database
from rafter_kv.data.values.collection import Value
from rafter_kv.results import OK, Arguments, Result
from rafter_kv.server.front_end.in_flight.transaction import Step
from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
from rafter_kv.server.front_end.message_hub import CHANNEL_KINDS
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.script_effects.overlay import Overlay, size_of
from rafter_kv.server.transactions.commit import Answer, Commands
from rafter_kv.server.transactions.copied_values import TOO_LARGE, CopiedValues, copying_reads
from rafter_kv.server.transactions.participants import Failure, LockSet, Participants

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import FrontEnd


class _RemoteGroup(CopiedValues):
    """The state of a group below an overlay. `ask` has the group execute reads."""

    def __init__(
        self, lanes: TransactionLanes, fiber: Fiber, ask: Callable[[Commands], list[Result]]
    ) -> None:
        super().__init__(lanes, fiber)
        self._ask = ask

    def read(self, database: int, command: Arguments, now_ms: int) -> Result:  # noqa: ARG002
        """See `Base`. The group reads at its own time, not at `now_ms`."""
        if command[0] == b"MEMORY|USAGE":  # it differs between replicas, and would be in the log
            return "-ERR MEMORY USAGE beside cross-group commands needs feature level 2"
        return self._ask([with_database(database, [*command])])[0]

    def clone(self, database: int, key: bytes, now_ms: int) -> tuple[Value | None, int | None]:
        reads = [with_database(database, read) for read in copying_reads(key)]
        self.add(database, key, *self._ask(reads))
        return super().clone(database, key, now_ms)


class Level1Participants(Participants):
    """See `Participants`."""

    def __init__(
        self, front_end: FrontEnd, fiber: Fiber, locks: LockSet, coordinator: int, seconds: int
    ) -> None:
        super().__init__(front_end, fiber, locks, coordinator, seconds)
        self._overlays: dict[int, tuple[Overlay, _RemoteGroup]] = {}
        # By group: commands for the log before the changed keys, and after them.
        self._before: dict[int, Commands] = {}
        self._after: dict[int, Commands] = {}
        self._messages: Commands = []

    def _lock(self, groups: list[int], *, may_wait: bool) -> int:
        answers = [self._hold(group, [], (), may_wait=may_wait) for group in groups]
        self._wait(answers)
        self._check(answers)
        return self._lanes.now_ms()

    def _hold(self, group: int, reads: Commands, watched: Arguments, *, may_wait: bool) -> Answer:
        """Send a HOLD. Its last read names all keys so far, as it replaces the HOLD before."""
        self.locks.add(group, keys_of(reads))
        keys = self.locks.by_group[group]
        reads = [*reads, *([[b"DBSIZE"]] if keys is None else [[b"EXISTS", *keys]] if keys else [])]
        return self._commit.prepare(
            group, reads, may_wait=may_wait, watched=watched, reads=len(reads)
        )

    def _ask(self, group: int, reads: Commands, watched: Arguments = ()) -> list[Result]:
        answer = self._hold(group, reads, watched, may_wait=False)
        self._wait([answer])
        self._check([answer])
        return answer.replies[2 : 2 + len(reads)]

    def check_watched(self, watched: Mapping[int, list[bytes]]) -> None:
        for group, keys in watched.items():
            self._ask(group, [], keys)

    def is_full(self, group: int) -> bool:  # noqa: ARG002 - the same for all
        """Return False: the coordinator group refuses the commit instead."""
        return False

    def run(
        self,
        commands: Mapping[int, Commands],
        payers: Mapping[int, list[Step | None]] | None = None,  # noqa: ARG002 - none is timed
    ) -> dict[int, list[Result]]:
        results: dict[int, list[Result]] = {}
        for group, of_group in commands.items():
            for marked in self._after.pop(group, ()):
                self._execute(group, marked)
            if group not in self._overlays and all(map(_is_plain_read, of_group)):
                results[group] = self._ask(group, of_group)
            else:
                results[group] = [self._execute(group, marked) for marked in of_group]
        return results

    def write(self, commands: Mapping[int, Commands]) -> None:
        """See `Participants`. Unless a further command follows, no value is copied for them."""
        for group, of_group in commands.items():
            self._after.setdefault(group, []).extend(of_group)

    def _execute(self, group: int, marked: list[bytes]) -> Result:
        database, command = split_database(marked)
        if command[0] in MESSAGES:
            self._messages.append(marked)
            return 0
        if command[0] == RUN and command[2] == b"SCRIPT|LOAD":
            self._before.setdefault(group, []).append([*command[2:]])
            return OK
        if command[0] == RUN:
            return self._ask(group, [[*command[2:]]])[0]
        if group not in self._overlays:
            remote = _RemoteGroup(self._lanes, self.fiber, partial(self._ask, group))
            overlay = Overlay(remote, self.now_ms, self._number + group, self.fiber)
            overlay.notes_changes, overlay.lazy_free = True, self.front_end.slices.lazy_free
            self._overlays[group] = overlay, remote
        overlay, spec = self._overlays[group][0], DATA_COMMANDS[command[0]]
        if spec.is_keyless and spec.is_write:
            self._ask(group, [[b"DBSIZE"]])  # locks all keys
            self._before.setdefault(group, []).append(marked)
        return overlay.whole(overlay.execute(database, spec, command))

    def commit(self) -> None:
        changes = self._before
        for group, (overlay, remote) in self._overlays.items():
            restores = [with_database(*change) for change in remote.changes(overlay)]
            changes.setdefault(group, []).extend(restores)
        for group, writes in self._after.items():
            changes.setdefault(group, []).extend(writes)
        commands = changes.pop(self.coordinator, [])
        for group, of_group in changes.items():
            commands += [[OTHER, b"%d" % group], *of_group]
        if sum(map(size_of, commands)) > self._lanes.bytes_max:
            raise Failure(RequestOutcome(Status.REFUSED, TOO_LARGE))
        self._decide(commands, changes)
        for name, channel, message in self._messages:
            kind = CHANNEL_KINDS[name]
            self.front_end.messages.tell(channel, message, kind)

    def close(self) -> None:
        for overlay, remote in self._overlays.values():
            overlay.close()
            remote.close()
        self._overlays.clear()
        super().close()


def _is_plain_read(marked: list[bytes]) -> bool:
    spec = DATA_COMMANDS.get(split_database(marked)[1][0])
    return spec is not None and not (spec.is_write or Trait.OF_ONE_REPLICA in spec.traits)
