"""The files that SAVE, BGSAVE and `redis-cli --rdb` write: key after key."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import BinaryIO, Final

from rafter_kv.data.rdb.errors import RdbError, RdbFileError
from rafter_kv.data.rdb.modules import (
    INDEX_TYPES,
    JSON_TYPE,
    UnreadEncodingError,
    next_module_type,
    read_module_id,
    skip_module_data,
)
from rafter_kv.data.rdb.payload import is_known
from rafter_kv.data.rdb.primitives import read_integer, read_length, read_string
from rafter_kv.data.rdb.short_keys import ShortKeys, may_be_short, plain_of, read_short_value
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import Record, ValueType
from rafter_kv.data.rdb.value_reader import PART_BYTES, check_dialect, read_value, unread_kind
from rafter_kv.data.rdb.values import Value
from rafter_kv.data.types.registry import BY_MODULE_TYPE, is_empty

_MAGIC: Final = re.compile(rb"(?:REDIS|VALKEY)([0-9]+)")
_MAGIC_BYTES: Final = 9
_VERSION_WITH_CHECKSUM: Final = 5

_MARK_BYTES: Final = 40
_END_OF_TRANSFER: Final = re.compile(rb"([0-9a-f]{%d})?" % _MARK_BYTES)
"""The end marker of a diskless transfer, which `redis-cli --rdb -` passes through."""

_GATHERED_BYTES: Final = 32 << 10
"""Short keys are yielded when they add up to this."""
# Compiled code compares these faster than the members of an enum.
_FIRST_RECORD: Final[int] = Record.SLOT.value
_EXPIRY_MS: Final[int] = Record.EXPIRY_MS.value

NAMED_KEYS_MAX: Final = 10
MODULE_KEYS: Final = "keys of modules"
ARRAYS: Final = "arrays"
BINARY_DOCUMENTS: Final = "JSON documents in a binary encoding"
UNREAD_FILTERS: Final = "Bloom filters that are in an old format, too large or damaged"
EMPTY_KEYS: Final = "keys without members"
FUNCTIONS: Final = "libraries of functions"
INDEXES: Final = "definitions of search indexes"
MODULE_DATA: Final = "auxiliary module data"
COMMANDS: Final = "trailing commands, as in an append-only file"


@dataclass
class Entry:
    """A key of a file."""

    database: int
    key: bytes
    expires_ms: int | None
    """Unix time."""
    value: Value
    """All of it, or its first part."""
    more: Iterator[Value]
    """The remaining chunks; see `value_reader`. Reading the next entry skips unread ones."""


def entry_at(keys: ShortKeys, index: int) -> Entry:
    """Return one of some short keys as an entry."""
    value = plain_of(keys.value_at(index))
    return Entry(keys.database, keys.key_at(index), keys.expires_at(index), value, iter(()))


class RdbFile:
    """Reads an RDB file once, holding at most one chunk of a value in memory.

    `size_bytes` is the file's length, if known. Raises RdbFileError for another format or for
    corruption, possibly after many keys; the checksum is verified last. The base file of an
    append-only directory is incomplete by itself, and needs `may_be_base`. A key of a type that
    rafter lacks is counted only if it `is_chosen`, given its database and name. A JSON document
    in an encoding that rafter lacks counts as such, unless there is `take_binary_document`.
    """

    def __init__(
        self,
        file: BinaryIO,
        size_bytes: int | None = None,
        *,
        may_be_base: bool = False,
        is_chosen: Callable[[int, bytes], bool] | None = None,
        take_binary_document: Callable[[int, bytes], object] | None = None,
    ) -> None:
        self._may_be_base = may_be_base
        self._is_chosen = is_chosen
        self._take_binary_document = take_binary_document
        self._source = Source(b"", file, size_bytes)
        self._key: bytes | None = None
        self._database = 0
        self._expires_ms: int | None = None
        """Of the next key."""
        self._is_finished = False
        self.passed_over: Counter[str] = Counter()
        """The number of skipped records that are not keys, by kind."""
        self.unread_keys: list[bytes] = []
        """The first keys of each type or encoding that rafter lacks."""
        self.libraries: list[bytes] = []
        """The sources of the function libraries so far."""
        self.is_of_cluster = False
        """Whether it names slots, as Redis Cluster does from 7.4 on."""
        self.stream_database = 0
        """The database that the replication stream has selected after this file."""
        self.version = self._read_version()

    @property
    def offset(self) -> int:
        """How many bytes were read."""
        return self._source.offset

    def entries(self) -> Iterator[Entry]:
        """Yield the keys in the order of the file."""
        for found in self._content(False):
            assert isinstance(found, Entry)
            yield found

    def content(self) -> Iterator[Entry | ShortKeys]:
        """Like `entries`, but short keys come together."""
        return self._content(True)

    def _located(self, error: RdbError) -> RdbFileError:
        if isinstance(error, RdbFileError):
            return error
        reason = str(error)
        if not is_known(self.version):
            reason += f"; the file has version {self.version}, which this rafter does not know"
        return RdbFileError(reason, self._source.offset, self._key)

    def _read_version(self) -> int:
        try:
            magic = _MAGIC.fullmatch(self._source.take(_MAGIC_BYTES))
        except RdbError:
            magic = None
        if magic is None:
            raise RdbFileError("not an RDB file: it must start with REDIS or VALKEY", 0, None)
        return int(magic[1])

    def _content(self, gathers: bool) -> Iterator[Entry | ShortKeys]:
        while not self._is_finished:
            keys, entry, failure = ShortKeys(self._database), None, None
            try:
                entry = self._next_entry(keys if gathers else None)
            except RdbError as error:
                failure = error
            if len(keys):  # also those just before the damage
                yield keys
            if failure is not None:
                raise self._located(failure) from failure
            if entry is not None:
                yield entry
                for _ in entry.more:
                    pass
                self._key = None

    def _next_entry(self, keys: ShortKeys | None) -> Entry | None:
        """Read on to a key that `keys` do not take.

        Returns None instead if they are many, or at the end of a database.
        """
        source = self._source
        while keys is None or keys.size_bytes < _GATHERED_BYTES:
            kind = source.take_byte()
            if kind < _FIRST_RECORD:
                key = self._key = read_string(source)
                expires_ms, self._expires_ms = self._expires_ms, None
                if not (
                    keys is not None
                    and may_be_short(key, expires_ms)
                    and keys.add(key, expires_ms, read_short_value(kind, source))
                ):
                    entry = self._entry(kind, self._database, key, expires_ms)
                    if entry is not None:
                        return entry
                self._key = None
            elif kind == _EXPIRY_MS:
                self._expires_ms = read_integer(source, 8)
            elif kind == Record.EXPIRY_SECONDS:
                self._expires_ms = read_integer(source, 4) * 1000
            elif kind == Record.DATABASE:
                self._database = read_length(source)
                break
            elif kind == Record.END:
                self._is_finished = True
                self._finish()
                break
            else:
                self._pass_over(kind)
        return None

    def _entry(self, kind: int, database: int, key: bytes, expires_ms: int | None) -> Entry | None:
        check_dialect(kind, self.version)
        if kind == ValueType.ARRAY:
            self._pass_over_array()
            self._leave_out(ARRAYS, database, key)
            return None
        module_type = next_module_type(self._source) if kind == ValueType.MODULE else None
        if module_type is not None and module_type not in BY_MODULE_TYPE:
            self._pass_over_module_data()
            self._leave_out(MODULE_KEYS, database, key)
            return None
        parts = read_value(kind, self._source, PART_BYTES)
        try:
            value = next(parts)
        except UnreadEncodingError:
            skip_module_data(self._source)
            if module_type != JSON_TYPE:
                self._leave_out(UNREAD_FILTERS, database, key)
            elif self._take_binary_document is None:
                self._leave_out(BINARY_DOCUMENTS, database, key)
            else:
                self._take_binary_document(database, key)
            return None
        if is_empty(value):
            self.passed_over[EMPTY_KEYS] += 1
            return None
        return Entry(database, key, expires_ms, value, self._located_parts(parts))

    def _leave_out(self, what: str, database: int, key: bytes) -> None:
        if self._is_chosen is None or self._is_chosen(database, key):
            self.passed_over[what] += 1
            if self.passed_over[what] <= NAMED_KEYS_MAX:
                self.unread_keys.append(key)

    def _located_parts(self, parts: Iterator[Value]) -> Iterator[Value]:
        try:
            yield from parts
        except RdbError as error:
            raise self._located(error) from error

    def _pass_over(self, kind: int) -> None:
        source = self._source
        match kind:
            case Record.INFORMATION:
                self._take_information(read_string(source), read_string(source))
            case Record.SIZES:
                read_length(source)
                read_length(source)
            case Record.IDLE:
                read_length(source)
            case Record.FREQUENCY:
                source.take_byte()
            case Record.FUNCTION:
                self.libraries.append(read_string(source))
            case Record.MODULE:
                has_indexes = self._pass_over_module_data() in INDEX_TYPES
                self.passed_over[INDEXES if has_indexes else MODULE_DATA] += 1
            case Record.SLOT:
                self.is_of_cluster = True
                for _ in range(3):
                    read_length(source)
            case _:
                raise RdbError(unread_kind(kind))

    def _take_information(self, name: bytes, value: bytes) -> None:
        if name == b"repl-stream-db" and value.isdigit():
            self.stream_database = int(value[:10])
        elif name == b"slot-info":
            self.is_of_cluster = True
        elif name == b"aof-base" and value == b"1" and not self._may_be_base:
            raise RdbError(
                "this is the base file of an append-only directory, without the later changes: "
                "import the directory"
            )

    def _pass_over_array(self) -> None:
        source = self._source
        count = read_length(source)
        if read_length(source):
            read_length(source)  # where ARINSERT continues
        for _ in range(count):
            read_length(source)  # the index
            if read_length(source) in (1, 2):  # an integer, a double
                source.take(8)
            else:
                read_string(source)

    def _pass_over_module_data(self) -> str:
        """Return the name of their type."""
        name, _ = read_module_id(self._source)
        skip_module_data(self._source)
        return name

    def _finish(self) -> None:
        source = self._source
        if self.version >= _VERSION_WITH_CHECKSUM:
            computed = source.checksum()
            told = int.from_bytes(source.take(8), "little")
            # Redis writes 0 if checksums are disabled.
            if told not in (0, computed):
                raise RdbError("the checksum at the end is wrong: some of the file is damaged")
        if not _END_OF_TRANSFER.fullmatch(source.take_up_to(_MARK_BYTES + 1)):
            self.passed_over[COMMANDS] += 1
