"""Copies of small locked values, on which a script's commands need no round trip.

The first command on a key returns the value along with its result. Later ones run on the copy.
Writes also go to the leader, with its next request, and must have the same results there.
"""

from __future__ import annotations

from functools import partial
from itertools import islice
from typing import Any, Final

from rafter_kv.data.command_spec import CommandSpec, Routing
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.machine.effects import begin_command
from rafter_kv.data.machine.growth_bound import MAY_EXPAND, MAY_MULTIPLY
from rafter_kv.data.machine.steps import keys_of
from rafter_kv.data.script_requests import PEEK, PEEKED_BYTES_MAX
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.results import Arguments, LongResult, Result
from rafter_kv.server.script_effects.overlay import COMMAND_COST, size_of
from rafter_kv.server.transactions.cross_group import Dispatcher
from rafter_kv.server.transactions.participants import MISPREDICTED, Participants, Restart

KEYS_MAX: Final = 4096
BYTES_MAX: Final = 4 << 20
_PREFETCHED_MAX: Final = 128
"""Known keys of a group that are fetched with the first one."""

_PREDICTABLE: Final = frozenset(
    name
    for name, spec in DATA_COMMANDS.items()
    if spec.routing in (Routing.KEY, Routing.SPLIT_SUM)
    and spec.first_key == 1
    and spec.group not in ("server", "scripting")
    and name not in MAY_EXPAND | MAY_MULTIPLY
    and name not in (b"SPOP", b"MOVE")
)
"""Commands whose effect and result follow from the value of their key and the time."""


class SmallValues:
    """The copies of one attempt, in one database.

    If it `guesses`, an undeclared key that a script first uses to add data is taken for new.
    `seed` decides the random picks of reads.
    """

    def __init__(
        self,
        participants: Participants,
        dispatcher: Dispatcher,
        database: int,
        guesses: bool,
        seed: int,
    ) -> None:
        self._participants = participants
        self._dispatcher = dispatcher
        self._database = database
        self._guesses = guesses
        self._keyspace = KeySpace()
        self._keyspace.begin_entry(seed)
        self._has_copy: dict[bytes, bool] = {}
        self._times: dict[int, int] = {}
        """The timestamp of each group's workspace, once it has sent a value."""
        self._is_first = True
        self._is_closed = False

    def execute(self, database: int, spec: CommandSpec, command: list[bytes]) -> Result:
        """Do as `Dispatcher.execute`."""
        is_one_key = spec.routing is Routing.KEY or len(command) == 2
        if is_one_key and spec.name in _PREDICTABLE and database == self._database:
            key = command[1]
            group = self._dispatcher.group_of(key)
            has_copy = self._has_copy.get(key)
            if has_copy is None and group in self._participants.local:
                return self._dispatcher.execute(database, spec, command)
            if has_copy is not False and self._has_space(command):
                if has_copy or self._guess(group, spec, key):
                    return self._execute_on_copy(group, spec, command)
                return self._execute_and_fetch(group, spec, command)
        if spec.is_write or spec.find_patterns is not None:
            self.forget(command)
        return self._dispatcher.execute(database, spec, command)

    def forget(self, command: Arguments | None) -> None:
        """Invalidate the copies of the keys that a command may change; with None, all copies."""
        keys = None if command is None or self._is_closed else keys_of([command], KEYS_MAX)
        if keys is None or len(self._has_copy) > KEYS_MAX:
            self._is_closed = True
        else:
            for key in keys:
                self._has_copy[key] = False

    def _has_space(self, command: list[bytes]) -> bool:
        is_full = len(self._has_copy) > KEYS_MAX or self._keyspace.used_bytes > BYTES_MAX
        return not (self._is_closed or is_full) and size_of(command) <= PEEKED_BYTES_MAX

    def _guess(self, group: int, spec: CommandSpec, key: bytes) -> bool:
        if not (self._guesses and group in self._times and "denyoom" in spec.flags):
            return False
        absent: Result = [self._times[group], 0, 0, None]
        self._dispatcher.defer(group, self._database, [PEEK, key], partial(_verify, absent))
        self._has_copy[key] = True
        return True

    def _execute_on_copy(self, group: int, spec: CommandSpec, command: list[bytes]) -> Result:
        fiber = self._participants.fiber
        fiber.spend(COMMAND_COST + len(command))
        result = begin_command(self._keyspace, command, self._times[group])
        if isinstance(result, LongResult):
            result = fiber.finish(result.whole_incrementally())
        if spec.is_write:
            expected = [*result] if isinstance(result, list) else result
            self._dispatcher.defer(group, self._database, command, partial(_verify, expected))
        return result

    def _execute_and_fetch(self, group: int, spec: CommandSpec, command: list[bytes]) -> Result:
        participants = self._participants
        results: list[Result] = []
        self._dispatcher.submit(self._database, spec, command, results.append)
        self._fetch(group, command[1])
        if self._is_first:
            self._is_first = False
            for other, keys in [*participants.locks.by_group.items()]:
                if keys is not None and other not in participants.local:
                    for key in [*islice(keys, _PREFETCHED_MAX)]:
                        self._fetch(other, key)
        self._dispatcher.flush()
        return results[0]

    def _fetch(self, group: int, key: bytes) -> None:
        if key not in self._has_copy:
            self._has_copy[key] = False
            take = partial(self._take, group, key)
            self._dispatcher.queue(group, self._database, [PEEK, key], take)

    def _take(self, group: int, key: bytes, peeked: Any) -> None:  # noqa: ANN401 - from the wire
        if peeked:
            self._times[group] = peeked[0]
        if len(peeked) < 4 or self._keyspace.used_bytes > BYTES_MAX:
            return
        _, deadline_ms, kind, data = peeked
        self._has_copy[key] = True
        if data is not None:
            self._participants.fiber.spend(COMMAND_COST + len(data) // 64)
            self._keyspace.put(key, PackedCollection(kind, data).unpack() if kind else data)
            if deadline_ms:
                self._keyspace.set_deadline(key, deadline_ms, b"")


def _verify(expected: Result, result: Result) -> None:
    if result != expected:
        raise Restart(MISPREDICTED)
