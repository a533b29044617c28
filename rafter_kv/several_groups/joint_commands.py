"""Commands of a transaction that need keys of several groups, such as RENAME and SUNIONSTORE.

While the groups hold the keys, their values are brought here. The commands are executed on them, as
in the state machine, and what has changed goes back to the groups with the end of the transaction.
"""

from __future__ import annotations

from collections.abc import Callable, Container, Generator, Mapping, Sequence, Sized
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.slices import STEPS_PER_SLICE, freeing
from rafter_kv.data_commands.dumping import EXACT_DUMP, dump_, restore
from rafter_kv.data_commands.scripts import SOURCE
from rafter_kv.data_commands.sorted_set_encoding import converting
from rafter_kv.data_commands.table import DATA_COMMANDS, OPERATIONS
from rafter_kv.front_end.reply_slot import Replies, deliver
from rafter_kv.resp.long_array import LongArray
from rafter_kv.results import (
    WRONG_TYPE,
    CommandError,
    LongCommand,
    Portions,
    Result,
    finish,
    is_error,
)
from rafter_kv.scripting.level1.engine import ScriptEngine
from rafter_kv.scripting.level1.script_reach import learn
from rafter_kv.several_groups.joint_moves import Move, move_of, restoring
from rafter_kv.several_groups.joint_names import (
    JOINT_KEYLESS,
    NAMES,
    AllKeys,
    Brought,
    Place,
    names_reads,
)
from rafter_kv.slots import slot_of
from rafter_kv.state.databases import DATABASES, Databases, with_mark, without_mark
from rafter_kv.state.key_changes import CONVERTED, FLUSHED
from rafter_kv.state.keyspace import KeySpace
from rafter_kv.state.removed import dropped

if TYPE_CHECKING:
    from rafter_kv.results import Arguments

Changes: TypeAlias = dict[int, list[list[bytes]]]
"""By group, the commands that make of its keys what the joint commands have."""

READS_PER_KEY: Final = 2
BYTES_PER_SECOND: Final = 512 << 10
"""Of values that are brought, worked on and sent back: what a busy shard manages."""
_BYTES_PER_STEP: Final = 8
KEYS_MAX: Final = 50_000
"""Keys of one group that the commands of a transaction may need."""
_SCRIPTS: Final = DATABASES
"""Stands for a database whose keys are the names of scripts; see `RAFTER.SCRIPT`."""
_STEPS_MAX: Final = 10_000_000
"""What a script may take here, where it is divided into slices only beside large values."""
_KNOWN_MAX: Final = 256
_KNOWN_BYTES_MAX: Final = 128 << 10
_BY_NAME: Final = {b"EVALSHA": True, b"EVALSHA_RO": True, b"FCALL": False, b"FCALL_RO": False}
"""Commands whose scripts have to be brought: by their names, or all libraries."""


class _KnownScripts:
    """Sources that were brought before, by name: a group then need only say that it has them."""

    __slots__ = ("_sources",)

    def __init__(self) -> None:
        self._sources: dict[bytes, bytes] = {}

    def find(self, name: bytes) -> bytes | None:
        """Return a source if it is known."""
        return self._sources.get(name)

    def keep(self, name: bytes, source: bytes) -> None:
        """Take note of a source, unless it is very long."""
        if len(source) <= _KNOWN_BYTES_MAX:
            if len(self._sources) >= _KNOWN_MAX:
                self._sources.clear()
            self._sources[name] = source


_known_scripts = _KnownScripts()
_engine: Final = ScriptEngine(_STEPS_MAX)
"""Has compiled the scripts that ran last."""


class _MissingScript(Exception):
    """A script is asked for by name that was not brought."""


class JointCommands:
    """The commands of one transaction, and the keys that they are known to need."""

    __slots__ = (
        "_commands",
        "_group_by_slot",
        "_move",
        "_positions",
        "_results",
        "_slots",
        "_sources",
        "keys",
        "messages",
    )

    def __init__(self, group_by_slot: Sequence[int]) -> None:
        self._group_by_slot = group_by_slot
        self._commands: list[list[bytes]] = []
        self._slots: list[Replies] = []
        self._positions: list[int] = []
        self._move: Move | None = None
        self._results: list[Result | LongArray] = []
        self._sources: dict[bytes, bytes] = {}
        self.keys: dict[int, dict[Place, None]] = {}
        """By group."""
        self.messages: list[tuple[bytes, bytes]] = []
        """Channel and message of what scripts have published."""

    def add(self, command: list[bytes], slot: Replies, position: int) -> None:
        """Append a command, marked for its database, whose result belongs into a slot."""
        self._commands.append(command)
        self._slots.append(slot)
        self._positions.append(position)
        _, plain = without_mark(command)
        self._move = move_of(plain) if len(self._commands) == 1 else None
        if plain[0] in _BY_NAME:
            self._add_script(plain[1].lower() if _BY_NAME[plain[0]] else b"")

    def _add_script(self, name: bytes) -> None:
        """Take note of a script, which the first group is asked for."""
        group = next(iter(self.keys), self._group_by_slot[0])
        self.keys.setdefault(group, {})[_SCRIPTS, name] = None
        source = _known_scripts.find(name) if name else None
        if source is not None:
            self._sources[name] = source

    @property
    def is_too_large(self) -> bool:
        """Whether the commands need more keys than can be brought."""
        return any(len(places) > KEYS_MAX for places in self.keys.values())

    def add_key(self, place: Place) -> None:
        """Take note of a key that is needed."""
        self.keys.setdefault(self._group_by_slot[slot_of(place[1])], {})[place] = None

    @property
    def needs_all_keys(self) -> bool:
        """Whether some commands are about all keys."""
        return any(number >= NAMES for places in self.keys.values() for number, _ in places)

    def groups_to_ask(self, brought: Container[Place]) -> list[int]:
        """Return the groups of keys that are needed and not brought."""
        return [group for group in self.keys if self._places_to_bring(group, brought)]

    def reads(self, group: int, brought: Container[Place] = ()) -> list[list[bytes]]:
        """Return the commands that bring the values of a group's keys.

        The last one only names the keys that were brought, so that the group goes on to hold them.
        """
        commands: list[list[bytes]] = []
        for database, key in self._places_to_bring(group, brought):
            if database == _SCRIPTS:
                is_there = [b"SCRIPT|EXISTS", b"EXISTS", key]
                commands += [is_there if key in self._sources else [SOURCE, key], is_there]
            elif database >= NAMES:
                commands += names_reads((database, key))
            elif self._move is not None:
                commands += [with_mark(database, read) for read in self._move.reads(key)]
            else:
                names = EXACT_DUMP, b"PEXPIRETIME"
                commands += [with_mark(database, [name, key]) for name in names]
        held = [
            place[1]
            for place in self.keys.get(group, ())
            if place in brought and place[0] < DATABASES
        ]
        return [*commands, [b"EXISTS", *held]] if held else commands

    def take_values(self, group: int, results: list[Result], brought: dict[Place, Brought]) -> None:
        """Add to what was brought what a group has answered to `reads`."""
        values = iter(results)
        for place in self._places_to_bring(group, brought):
            brought[place] = next(values), next(values)

    def _places_to_bring(self, group: int, brought: Container[Place]) -> list[Place]:
        return [place for place in self.keys.get(group, ()) if place not in brought]

    def execute(
        self,
        brought: Mapping[Place, Brought],
        now_ms: int,
        chance: int,
        let_go: Callable[[list[Sized]], None],
    ) -> Generator[int, None, Changes | None]:
        """Execute the commands in slices, and return their changes. `let_go` frees large values.

        None if further keys are needed, which are in `keys` from now on. Equal `chance` gives equal
        results of commands that choose.
        """
        if self._move is not None:
            return self._execute_move(self._move, brought)
        databases = Databases()
        databases.free_with(let_go)
        databases.script_host = _engine
        yield from _restore(databases, brought, now_ms)
        for keyspace in databases.used():
            keyspace.begin_entry(chance)
            keyspace.changes = []
        all_keys = AllKeys(databases, brought, self._group_by_slot)
        # A script in slices keeps a thread and an interpreter, so only few may be.
        is_large = brought_bytes(brought) > BYTES_PER_SECOND
        self.messages, self._results = [], []
        changes = None
        try:
            for marked in self._commands:
                database, command = without_mark(marked)
                result = self._begin(databases.open(database), command, now_ms, all_keys, brought)
                work = _gathered(result)
                is_at_once = DATA_COMMANDS[command[0]].group == "scripting" and not is_large
                self._results.append(finish(work) if is_at_once else (yield from work))
                yield len(command)
            changes = yield from self._changes(databases, all_keys, now_ms)
        except _MissingScript as missing:
            self._add_script(*missing.args)
        for keyspace in databases.used():
            for key in keyspace.brought or ():
                keyspace.remove(key)
                yield 1
        databases.close()
        return changes

    def _execute_move(self, move: Move, brought: Mapping[Place, Brought]) -> Changes:
        database, _ = without_mark(self._commands[0])
        moved = move.execute(brought[database, move.source], brought[database, move.destination])
        self._results = [moved.result]
        changes: Changes = {}
        for command in moved.commands:
            self._add_change(changes, database, command)
        return changes

    def _add_change(self, changes: Changes, database: int, command: list[bytes]) -> None:
        group = self._group_by_slot[slot_of(command[1])]
        changes.setdefault(group, []).append(with_mark(database, command))

    def _begin(
        self,
        keyspace: KeySpace,
        command: Arguments,
        now_ms: int,
        all_keys: AllKeys,
        brought: Mapping[Place, Brought],
    ) -> Result:
        """Return the result of a command, which may be long. Raises _MissingScript."""
        scripts, messages = _engine, self.messages
        scripts.owns_slot = _has_any_slot
        scripts.is_heard = True
        scripts.publish = lambda channel, message: messages.append((channel, message))
        scripts.find_source = lambda name: self._find_script(brought, name)
        scripts.execute_for_all = all_keys.execute
        operation = all_keys.execute if command[0] in JOINT_KEYLESS else OPERATIONS[command[0]]
        try:
            return operation(keyspace, command, now_ms)
        except CommandError as error:
            return error.line
        finally:  # what they hold on to may be large
            scripts.find_source = scripts.publish = scripts.execute_for_all = None

    def _changes(
        self, databases: Databases, all_keys: AllKeys, now_ms: int
    ) -> Generator[int, None, Changes | None]:
        for group, places in all_keys.missing.items():
            self.keys.setdefault(group, {}).update(dict.fromkeys(places))
        is_complete = not all_keys.missing
        flushes = all_keys.flushes()
        commands = {group: [*flushes] for group in self.keys if flushes}
        for database, keyspace in databases.numbered():
            assert keyspace.brought is not None, "all of them know but some keys"
            changes = keyspace.changes or ()
            changed = {key: None for change, key in changes if change not in (FLUSHED, CONVERTED)}
            # All that the commands have asked for, though some of it would not be, had the first
            # been there: to bring keys one by one would take longer.
            for key in [*keyspace.missing, *changed]:
                if key not in keyspace.brought:
                    self.add_key((database, key))
                    is_complete = False
            for key in changed if is_complete else ():
                command = [b"DEL", key]
                payload = yield from _gathered(dump_(keyspace, (EXACT_DUMP, key), now_ms))
                if isinstance(payload, bytes):
                    command = restoring(key, payload, keyspace.deadline_ms(key))
                    yield len(payload) // _BYTES_PER_STEP
                self._add_change(commands, database, command)
            for change, key in changes:
                if change == CONVERTED and key not in changed:
                    # Unlike SORT, it is not refused for lack of memory.
                    self._add_change(commands, database, converting(b"SORT_RO", key))
        for source in databases.scripts.sources() if self.keys else ():
            # Where the next EVALSHA looks for it.
            load = [b"SCRIPT|LOAD", b"LOAD", source]
            commands.setdefault(next(iter(self.keys)), []).append(load)
        return commands if is_complete else None

    def _find_script(self, brought: Mapping[Place, Brought], name: bytes) -> bytes | None:
        if (_SCRIPTS, name) not in brought:
            raise _MissingScript(name)
        source, _ = brought[_SCRIPTS, name]
        if source == [1]:
            return self._sources[name]
        if not isinstance(source, bytes):
            return None
        if name:
            learn(name, source)
            _known_scripts.keep(name, source)
        return source

    def deliver(self) -> None:
        """Put the results into their places, since the transaction was executed."""
        results = [
            result.result(slot.protocol, slot.reads_values())
            if isinstance(result, LongArray)
            else result
            for result, slot in zip(self._results, self._slots, strict=True)
        ]
        deliver(self._slots, self._positions, results)


def brought_bytes(brought: Mapping[Place, Brought]) -> int:
    """Return the length of all values that were brought."""
    return sum(len(value) for value, _ in brought.values() if isinstance(value, bytes))


def has_gaps(brought: Mapping[Place, Brought]) -> bool:
    """Tell whether an error stands in the place of a value, which was too large for a link."""
    return any(is_error(each) and each != WRONG_TYPE for pair in brought.values() for each in pair)


def _has_any_slot(_slot: int) -> bool:
    return True


def _restore(
    databases: Databases, brought: Mapping[Place, Brought], now_ms: int
) -> Generator[int, None, None]:
    """Put the values that were brought into empty databases, which know no other keys."""
    databases.first.brought = set()
    for (database, key), (payload, deadline_ms) in brought.items():
        if database >= DATABASES:
            continue
        keyspace = databases.open(database)
        assert keyspace.brought is not None, "see above"
        keyspace.brought.add(key)
        if isinstance(payload, bytes):
            yield from _gathered(restore(keyspace, restoring(key, payload, deadline_ms), now_ms))
            yield len(payload) // _BYTES_PER_STEP


def _gathered(result: Result) -> Generator[int, None, Result | LongArray]:
    """Execute a long command, and take the values of a long array."""
    if isinstance(result, LongCommand):
        result = yield from result.executed()
    if not isinstance(result, Portions):
        return result
    array = LongArray(result.mark)
    for position, values in result.pieces_to_send():
        array.take(position, values)
        yield max(STEPS_PER_SLICE, len(values))
    yield from freeing(dropped(result.take_sources()))
    return array
