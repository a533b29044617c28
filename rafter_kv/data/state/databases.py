"""The databases of one group. Each has a keyspace, created on first use.

In batches and in the log, a command for a database other than 0 has a prefix: `[b"@3", b"SET",
b"key", b"value"]`.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence, Sized
from typing import Final, TypeAlias

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.costs import CHECKS_PER_PAGE
from rafter_kv.data.state.event_sink import EventSink
from rafter_kv.data.state.feed_set import FeedSet
from rafter_kv.data.state.key_changes import INSTALLED, SWAPPED
from rafter_kv.data.state.key_usage import KeyUsage, UsageRules
from rafter_kv.data.state.keyspace import KeySpace, Siblings
from rafter_kv.data.state.observed_keys import KeyObserver
from rafter_kv.data.state.scripts import ScriptStore
from rafter_kv.data.state.slot_state import MovingSlots, SlotState
from rafter_kv.data.state.string_limit import LimitedStrings
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import Arguments, word_at

DATABASES: Final = 16
"""Their numbers are 0 to 15, as in Redis by default."""

DATABASE_PREFIXES: Final = tuple(b"@%d" % number for number in range(DATABASES))
"""The command prefix of each database; empty for database 0."""

DATABASE_NUMBERS: Final = {b"%d" % number: number for number in range(DATABASES)}
"""The databases by their numbers in text."""

_NUMBERS: Final = {mark: number for number, mark in enumerate(DATABASE_PREFIXES) if number}


def split_database(command: Arguments) -> tuple[int, Arguments]:
    """Return a command's database, and the command without its prefix."""
    name = word_at(command, 0)
    number = _NUMBERS.get(name, 0) if name.startswith(b"@") else 0
    return (number, command[1:]) if number else (0, command)


def names_in(commands: Sequence[Arguments]) -> list[bytes]:
    """Return the name of each command, whatever its database. Cheap enough for a million."""
    return [word_at(each, 1) if each[0] in _NUMBERS else word_at(each, 0) for each in commands]


def count_names(commands: Sequence[Arguments]) -> Incremental[dict[bytes, int]]:
    """Return how many commands have each name, whatever their database."""
    counts: dict[bytes, int] = {}
    for begin in range(0, len(commands), CHECKS_PER_PAGE):
        if begin:
            yield CHECKS_PER_PAGE // 4
        for name in names_in(commands[begin : begin + CHECKS_PER_PAGE]):
            counts[name] = counts.get(name, 0) + 1
    return counts


def with_database(database: int, command: list[bytes]) -> list[bytes]:
    """Return a command with the prefix of a database."""
    return [DATABASE_PREFIXES[database], *command] if database else command


def _keep_none(_name: bytes) -> None:
    """Stand in for a callback that is not set."""


UnpackedChunks: TypeAlias = dict[int, tuple[bytes, list[Arguments]]]
"""Chunks of effects that this leader has just packed, and their writes, by the chunk's `id`.

They save it from decoding its own chunks, and never change a result.
"""


class Databases(LimitedStrings):
    """The key spaces by number. `first` is the one of database 0, and always there."""

    __slots__ = (
        "_empty",
        "_observers",
        "_others",
        "_used",
        "export",
        "feeds",
        "first",
        "keep_image",
        "lazy_free",
        "level",
        "mark",
        "migration",
        "script_host",
        "scripts",
        "set_writer",
        "unpacked_chunks",
    )

    def __init__(self, first: KeySpace | None = None) -> None:
        super().__init__()
        self._others: dict[int, KeySpace] = {}
        self._observers: list[KeyObserver] = []
        self.export: KeyObserver | None = None
        """Copies the moving keys, at the leader of their source: see `set_export`."""
        # What reads find in databases that have no key space.
        self._empty: KeySpace | None = None
        self.first = KeySpace() if first is None else first
        self.first.databases = self
        self._used = [self.first]
        self.lazy_free = self.first.lazy_free
        self.scripts = ScriptStore()
        self.script_host = None
        self.keep_image = _keep_none
        self.mark = self.set_writer = _keep_none
        self.level = FEATURE_LEVEL
        """The feature level whose rules commands follow: that of the entry being applied."""
        self.feeds = FeedSet()
        self.migration = SlotState()
        self.unpacked_chunks: UnpackedChunks = {}

    def observe(self, observer: KeyObserver) -> None:
        """Have an observer observe all databases, including those created later. Idempotent."""
        if observer not in self._observers:
            self._observers.append(observer)
            for keyspace in self.used():
                keyspace.observe(observer)

    def ignore(self, observer: KeyObserver) -> None:
        """Undo `observe`. Idempotent."""
        if observer in self._observers:
            self._observers.remove(observer)
            for keyspace in self.used():
                keyspace.ignore(observer)

    def pass_observers(self, successor: Databases) -> None:
        """Move the observers of INSTALLED to the databases that replace these."""
        shared = [each for each in self._observers if each.kinds & INSTALLED]
        for observer in shared:
            self.ignore(observer)
            successor.observe(observer)
        for number, keyspace in self.numbered():
            own = [each for each in keyspace.observers if each.kinds & INSTALLED]
            for observer in own:
                keyspace.ignore(observer)
            if own or shared:
                _join(successor.open(number), own, INSTALLED)
        for keyspace in successor.used():
            _join(keyspace, shared, INSTALLED)

    def set_events(self, sink: EventSink | None) -> None:
        """Replace the observer that takes the keyspace events of all databases."""
        self._replace_observer(self.first.events, sink)

    def set_export(self, export: KeyObserver | None) -> None:
        """Replace the observer that copies the moving keys. It ends with the migration."""
        self._replace_observer(self.export, export)
        self.export = export

    def _replace_observer(self, old: KeyObserver | None, new: KeyObserver | None) -> None:
        if old is not None:
            self.ignore(old)
        if new is not None:
            self.observe(new)

    def set_moving(self, moving: MovingSlots | None) -> None:
        """Begin or end a migration in all databases."""
        self.set_export(None)
        self.migration.moving = moving
        for keyspace in self.used():
            keyspace.set_moving(moving)

    def track_usage(self, rules: UsageRules | None) -> None:
        """Track the use of keys for eviction, or with None stop that. Idempotent."""
        for keyspace in self.used():
            if rules is not None and keyspace.usage is None:
                keyspace.usage = KeyUsage(rules, BUCKET_COUNT)
            elif rules is None and keyspace.usage is not None:
                self.lazy_free([keyspace.usage.clear()])
                keyspace.usage = None

    def free_with(self, lazy_free: Callable[[list[Sized]], None]) -> None:
        """Set the function that frees large values incrementally."""
        self.lazy_free = lazy_free
        for keyspace in self.used():
            keyspace.lazy_free = lazy_free

    def used(self) -> list[KeySpace]:
        """Return the existing keyspaces, database 0 first. The list must not be changed."""
        if not self._used:
            self._used = [keyspace for _, keyspace in self.numbered()]
        return self._used

    def numbered(self) -> Iterator[tuple[int, KeySpace]]:
        """Iterate over the existing keyspaces with their numbers, in order."""
        yield 0, self.first
        for number in sorted(self._others):
            yield number, self._others[number]

    def open(self, number: int) -> KeySpace:
        """Return a database's keyspace, creating it if necessary."""
        if not number:
            return self.first
        keyspace = self._others.get(number)
        if keyspace is None:
            keyspace = KeySpace(self.first.table.emptied())
            self._set(number, keyspace)
            keyspace.lazy_free = self.lazy_free
            keyspace.databases = self
            keyspace.begin_entry(self.first.entry)
            for observer in self._observers:
                keyspace.observe(observer)
            keyspace.repeats_reads = self.first.repeats_reads
            keyspace.on_miss = self.first.on_miss
            keyspace.set_moving(self.first.moving)
            if self.first.usage is not None:
                self.track_usage(self.first.usage.rules)
        return keyspace

    def find(self, number: int) -> KeySpace:
        """Return the key space of a database for reading."""
        if not number:
            return self.first
        keyspace = self._others.get(number) or self._empty
        if keyspace is None:
            keyspace = self._empty = KeySpace()
            keyspace.databases = self
        return keyspace

    def repeat_reads(self, is_so: bool) -> bool:
        """Turn deterministic reads on or off; return the previous setting."""
        before = self.first.repeats_reads
        if not self._others:
            self.first.repeats_reads = is_so
        elif before != is_so:
            for keyspace in self.used():
                keyspace.repeats_reads = is_so
        return before

    def counted(self) -> list[KeySpace]:
        """Return the keyspaces that count hits and misses."""
        used = self.used()
        return used if self._empty is None else [*used, self._empty]

    def swap(self, one: int, other: int) -> None:
        if one == other:
            return
        first, second = self.open(one), self.open(other)
        self._set(one, second)
        self._set(other, first)
        of_first, of_second = _leave(first), _leave(second)
        _join(second, of_first, SWAPPED)
        _join(first, of_second, SWAPPED)

    def clear(self) -> None:
        for keyspace in self.used():
            keyspace.clear()

    def close(self, successor: Siblings | None = None) -> None:
        """End the reference cycle with the key spaces, which are not used any more.

        A read that is still in flight in them finds the other databases in `successor`.
        """
        for keyspace in self.counted():
            keyspace.databases = successor or Siblings()

    def discard(self) -> None:
        """Free all keys part by part, and `close`. Frozen keys can be read to their end."""
        self.clear()
        for observer in [*self._observers]:
            self.ignore(observer)
        self.close()
        self.keep_image = self.mark = self.set_writer = _keep_none

    def _set(self, number: int, keyspace: KeySpace) -> None:
        keyspace.number, self._used = number, []
        if number:
            self._others[number] = keyspace
        else:
            self.first = keyspace


def entry_level(keyspace: KeySpace) -> int:
    """Return the feature level whose rules apply to a write."""
    try:
        databases = keyspace.databases
    except AttributeError:  # it holds copies of values, and belongs to no group
        return FEATURE_LEVEL
    return databases.level if isinstance(databases, Databases) else FEATURE_LEVEL


def _leave(keyspace: KeySpace) -> list[KeyObserver]:
    """Report a swap; remove and return the observers that follow the former number."""
    keyspace.note_all(SWAPPED)
    leaving = [observer for observer in keyspace.observers if observer.follows_number]
    for observer in leaving:
        keyspace.ignore(observer)
    return leaving


def _join(keyspace: KeySpace, observers: list[KeyObserver], change: int) -> None:
    """Add the observers of another keyspace, and tell them why."""
    for observer in observers:
        keyspace.observe(observer)
        if observer.kinds & change:
            observer.notice(keyspace, change, b"", b"")
