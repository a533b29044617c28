"""Apply the replication stream of a Redis primary to a cluster, and verify the result.

Replaying is not always enough: a key may expire here before the command that extends it arrives,
and rafter lacks some commands. So keys are compared while the source is live. A page of keys is
read from the source together with its replication offset, the stream is applied up to that offset,
and what differs then is copied again. Every key is compared after its last change: all of them in
one walk, and those that change later in the background or at the end.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, Unavailable
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.modules import BLOOM_TYPE, JSON_TYPE, module_type_of
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.tools.importing.eviction_check import (
    KeysMissing,
    absent_keys,
    may_evict,
    wait_for_eviction,
)
from rafter_kv.tools.importing.exact_writer import POSITION_KEY, ExactWriter, patiently
from rafter_kv.tools.importing.import_check import DATABASES
from rafter_kv.tools.importing.import_commands import (
    BATCH_BYTES_MAX,
    BATCH_COMMANDS_MAX,
    Command,
    batches,
    commands_of,
    name_beside,
)
from rafter_kv.tools.importing.importer import PATIENCE_SECONDS
from rafter_kv.tools.importing.key_copies import (
    Copy,
    are_equal,
    ask,
    expiry_command,
    filter_bytes,
    read_source,
    read_target,
    value_of,
)
from rafter_kv.tools.importing.propagated import (
    drops_documents,
    is_about_indexes,
    spec_of,
    translated,
)
from rafter_kv.tools.importing.replica_link import History

CHANGED_KEYS_KEPT: Final = 10_000
"""This many recently changed keys are deferred to the end, which includes all hot keys."""
CHANGED_KEYS_MAX: Final = 1_000_000
"""If more wait, they are forgotten and the walk starts again."""
DIFFERENT_KEYS_MAX: Final = 10_000
_PAGE_KEYS_MAX: Final = 500
_PAGE_BYTES: Final = 4 << 20
_KEY_BYTES_MAX: Final = 64 << 10
_WAIT_SECONDS: Final = 0.002
_EXPIRING: Final = (b"DEL", b"UNLINK", b"HDEL")
"""Commands that a primary propagates even if no client writes."""


class Follower:
    """Continues a cluster that holds the RDB file of `history`. Raises RafterError.

    The stream begins in `database`. `tick` is called between batches, and may raise. With
    `may_skip`, a key of a type that rafter lacks counts as absent.
    """

    def __init__(
        self,
        history: History,
        database: int,
        source: Client,
        target: Client,
        tick: Callable[[], None],
        may_skip: bool = False,
    ) -> None:
        self.writes = 0
        """Commands of the stream that cannot be expirations."""
        self.compared = self.repaired = 0
        self.different: dict[tuple[int, bytes], str] = {}
        """By database and key: why it cannot be made equal."""
        self.has_skipped = False
        self.has_indexes = False
        """Whether the stream has changed definitions of search indexes, which are left out."""
        self._may_skip = may_skip
        self._history = history
        self._database = database
        self._source = source
        self._expiry = expiry_command(source)
        self._target = target
        self._may_evict = may_evict(target)
        self._tick = tick
        self._writer = ExactWriter(target, tick)
        self._changed: dict[tuple[int, bytes], None] = {}  # the least recently changed first
        self._walk: Iterator[tuple[int, bytes]] | None = self._all_keys()
        self._page_keys = 16

    @property
    def is_verified(self) -> bool:
        """Whether few keys are left to compare."""
        return self._walk is None and len(self._changed) <= 2 * CHANGED_KEYS_KEPT

    def apply(self, offset: int) -> None:
        """Apply the commands up to an offset, as far as they have arrived."""
        history = self._history
        has_more = True
        while has_more and history.taken < offset:
            batch: list[tuple[int, Command]] = []
            end = min(offset, history.taken + BATCH_BYTES_MAX)
            while has_more and history.taken < end and len(batch) < BATCH_COMMANDS_MAX:
                written = history.next_command()
                has_more = written is not None
                batch += [
                    (self._database, each)
                    for each in translated(written or [b"PING"])
                    if self._note(each)
                ]
            if batch:
                self._writer.write(batch)  # the comparison repairs refused writes
            history.applied = history.taken
            self._tick()

    def compare_some(self) -> bool:
        """Compare a page of keys; return False if none is due."""
        walk = self._walk
        page = [*islice(walk or (), self._page_keys)]
        if not page and self._walk is walk:  # it may have started again meanwhile
            self._walk = None
            if len(self._changed) > CHANGED_KEYS_KEPT:
                page = [*islice(self._changed, self._page_keys)]
        self._compare(page)
        return bool(page)

    def catch_up(self) -> None:
        """Apply all that the source has executed until now."""
        self._read_and_reach(0, [])

    def finish(self) -> None:
        """Catch up, and compare all keys that have changed until now."""
        self.catch_up()
        while self._walk is not None:
            self.compare_some()
        left = iter([*self._changed, *self.different])
        while page := [*islice(left, self._page_keys)]:
            self._compare(page)
        self.catch_up()
        self._writer.finish()

    def check_evictions(self) -> None:
        """After `finish`, raise KeysMissing if keys were evicted since they were compared."""
        if not (self._may_evict or may_evict(self._target)):
            return
        wait_for_eviction()
        missing = 0
        for database in range(DATABASES):
            for keys in self._source_keys(database):
                absent = absent_keys(self._target, database, keys)
                suspects = [key for key in absent if (database, key) not in self.different]
                missing += sum(
                    not are_equal(original, copy, int(time.time() * 1000))
                    for _, original, copy in self._read_both(database, suspects)
                )
        if missing:
            raise KeysMissing(missing)
        self.finish()

    def _note(self, command: list[bytes]) -> bool:
        """Record what a command changes; return whether to send it."""
        name = command[0]
        if name == b"SELECT":
            self._database = int(command[1])
            return False
        self.writes += name not in _EXPIRING
        if is_about_indexes(command):
            self.has_indexes = True
            if drops_documents(command):
                self._changed, self._walk = {}, self._all_keys()
            return False
        spec = spec_of(command)
        # Any argument of an unknown command may be a key.
        keys = (
            spec.keys(command)
            if spec
            else [each for each in command[1:] if len(each) <= _KEY_BYTES_MAX]
        )
        for database in {_supported(self._database), *_destinations(command)}:
            for key in keys:
                self._changed.pop((database, key), None)
                self._changed[database, key] = None
        if len(self._changed) > CHANGED_KEYS_MAX or name == b"SWAPDB":
            self._changed, self._walk = {}, self._all_keys()
        return spec is not None

    def _all_keys(self) -> Iterator[tuple[int, bytes]]:
        """Yield the keys of the source, and those that only the target has."""
        for database in range(DATABASES):
            for keys in _scan(self._target, database):
                yield from ((database, key) for key in absent_keys(self._source, database, keys))
                self.apply(self._history.received)
            for keys in self._source_keys(database):
                yield from ((database, key) for key in keys)

    def _source_keys(self, database: int) -> Iterator[list[bytes]]:
        """Yield pages of keys. The source may have fewer databases, and refuse SELECT."""
        if b"db%d:" % database in ask(self._source, [b"INFO", b"keyspace"])[0]:
            yield from _scan(self._source, database)

    def _compare(self, page: list[tuple[int, bytes]]) -> None:
        size_bytes = 1
        for database in {number for number, _ in page}:
            keys = [key for number, key in page if number == database and key != POSITION_KEY]
            for key, original, copy in self._read_both(database, keys):
                size_bytes += len(original.payload or b"")
                self.compared += 1
                self._changed.pop((database, key), None)
                self.different.pop((database, key), None)
                if reason := self._make_equal(database, key, original, copy):
                    self.different[database, key] = reason
            if len(self.different) > DIFFERENT_KEYS_MAX:
                reason = next(iter(self.different.values()))
                raise RafterError(f"over {DIFFERENT_KEYS_MAX:,} keys cannot be imported: {reason}")
        if page:
            fitting = len(page) * _PAGE_BYTES // size_bytes
            self._page_keys = max(1, min(fitting, 2 * self._page_keys, _PAGE_KEYS_MAX))

    def _read_both(self, database: int, keys: list[bytes]) -> Iterator[tuple[bytes, Copy, Copy]]:
        """Yield each key with its original and its copy, at the same point of the stream."""
        while keys:
            originals = self._read_and_reach(database, keys[: self._page_keys])
            read, keys = dict(zip(keys, originals, strict=False)), keys[len(originals) :]
            copies = read_target(self._target, database, read)
            yield from ((key, original, copies[key]) for key, original in read.items())

    def _read_and_reach(self, database: int, keys: list[bytes]) -> list[Copy]:
        """Call `read_source`, and bring the target to the same point of the stream."""
        history = self._history
        offset, copies = patiently(partial(self._read, database, keys))
        end = time.monotonic() + 2 * PATIENCE_SECONDS
        while history.received < offset:
            if time.monotonic() > end:
                raise Unavailable("the source answers commands, but sends no changes")
            self._tick()
            time.sleep(_WAIT_SECONDS)
        self.apply(offset)
        return copies

    def _read(self, database: int, keys: list[bytes]) -> tuple[int, list[Copy]]:
        self._tick()
        identity, offset, copies = read_source(self._source, database, keys, self._expiry)
        if identity != self._history.identity:
            raise Unavailable("the source has another replication history")
        return offset, copies

    def _make_equal(self, database: int, key: bytes, original: Copy, copy: Copy) -> str:
        """Copy a key again if it differs; return why that fails, if it does."""
        if self._may_skip and self._is_unsupported(original.payload):
            original, self.has_skipped = Copy(None, None), True
        try:
            if are_equal(original, copy, int(time.time() * 1000)):
                return ""
            values = [] if original.payload is None else [value_of(original.payload)]
        except RdbError as error:
            return str(error)
        # A half-loaded filter would deny items that it has.
        name = name_beside(key) if module_type_of(original.payload or b"") == BLOOM_TYPE else key
        making = commands_of(name, iter(values))
        ending: list[Command] = [] if name == key else [[b"RENAME", name, key]]
        if original.expires_ms:
            ending.append([b"PEXPIREAT", key, original.expires_ms])
        for batch in batches(chain([[b"DEL", *dict.fromkeys([key, name])]], making, ending)):
            if errors := self._writer.write([(database, command) for command in batch]):
                return errors[0]
        copy = read_target(self._target, database, {key: original})[key]
        if not are_equal(original, copy, int(time.time() * 1000)):
            return "it still differs after it was copied again"
        self.repaired += 1
        return ""

    def _is_unsupported(self, payload: bytes | None) -> bool:
        if not payload or module_type_of(payload) == JSON_TYPE:
            return False
        if filter_bytes(payload):
            return False
        return payload[0] in (ValueType.MODULE, ValueType.ARRAY)


def _destinations(command: list[bytes]) -> list[int]:
    """Return the other database that MOVE or COPY writes to, if any. Raises RafterError."""
    start = {b"MOVE": 2, b"COPY": 3}.get(command[0], len(command))
    return [_supported(int(word)) for word in command[start:] if word.isdigit()]


def _supported(database: int) -> int:
    if database >= DATABASES:
        raise RafterError(f"the source uses database {database}, which rafter lacks")
    return database


def _scan(client: Client, database: int) -> Iterator[list[bytes]]:
    cursor = b""
    while cursor != b"0":
        scan: Command = [b"SCAN", cursor or b"0", b"COUNT", _PAGE_KEYS_MAX]
        cursor, keys = ask(client, [b"SELECT", database], scan)[1]
        if keys:
            yield keys
