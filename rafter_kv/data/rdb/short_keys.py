"""Short keys in the form in which RAFTER.LOAD takes many at once.

A *short value* is a byte that names the type, followed by the content:

    $   the string
    h   fields and values, in turn
    l   elements
    s   members
    z   members and scores, in turn

The content of a collection is a msgpack array of binary strings and 64-bit doubles, in its shortest
encoding. Log entries contain short values, so neither the format nor the limits may change.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final, final

import msgspec

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.expiring_hashes import EXPIRING_HASHES
from rafter_kv.data.rdb.members import read_members, read_sorted_set
from rafter_kv.data.rdb.primitives import read_string
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value
from rafter_kv.data.types.registry import BY_RDB_TYPE

STRING: Final = 0x24
HASH: Final = 0x68
LIST: Final = 0x6C
SET: Final = 0x73
SORTED_SET: Final = 0x7A

SHORT_BYTES_MAX: Final = 8 << 10
"""Of a short value, and of its key."""
WORDS_PER_KEY: Final = 3

_MEMBERS_MAX: Final = 512
_SCORED_MEMBERS_MAX: Final = 128
_SCORED_MEMBER_BYTES_MAX: Final = 64
"""Within these two, a sorted set is compact."""
_BY_NAME: Final = {"string": STRING, "hash": HASH, "list": LIST, "set": SET, "zset": SORTED_SET}
_BY_RDB_TYPE: Final[dict[int, int]] = {
    int(rdb_type): _BY_NAME[data_type.name]
    for rdb_type, data_type in BY_RDB_TYPE.items()
    if data_type.name in _BY_NAME and rdb_type not in EXPIRING_HASHES
}
_WHOLE_BYTES: Final = 1 << 30
_ARRAY_32: Final = 0xDD
_NO_DEADLINE: Final = b"0"
_BYTES: Final = [bytes([byte]) for byte in range(128)]
_encode: Final[Callable[[object], bytes]] = msgspec.msgpack.Encoder().encode
_decode_strings: Final[Callable[[bytes], list[Any]]] = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_scored: Final[Callable[[bytes], list[Any]]] = msgspec.msgpack.Decoder(
    list[bytes | float]
).decode


def short_value(value: Value) -> bytes | None:
    """Return plain data as a short value; None if it is too long, or of another type."""
    if isinstance(value, bytes):
        return b"$" + value if len(value) < SHORT_BYTES_MAX else None
    if isinstance(value, HashData):
        is_short = not value.deadlines and len(value.fields) <= _MEMBERS_MAX
        return short_collection(HASH, _in_turn(value.fields)) if is_short else None
    if isinstance(value, SortedSetData):
        is_short = len(value.scores) <= _MEMBERS_MAX
        return short_collection(SORTED_SET, _in_turn(value.scores)) if is_short else None
    if isinstance(value, ListData):
        return short_collection(LIST, value.elements)
    return short_collection(SET, value.members) if isinstance(value, SetData) else None


def read_short_value(rdb_type: int, source: Source) -> bytes | None:
    """Read the next value of a file if it is short and valid; otherwise consume nothing."""
    kind = _BY_RDB_TYPE.get(rdb_type)
    if kind is None:
        return None
    trial = source.ahead(SHORT_BYTES_MAX)
    try:
        if kind == STRING:
            value = short_value(read_string(trial))
        elif kind == SORTED_SET:
            value = short_value(next(read_sorted_set(rdb_type, trial, _WHOLE_BYTES)))
        else:
            items = next(read_members(rdb_type, trial, _WHOLE_BYTES))
            value = short_collection(kind, items) if _are_valid(kind, items) else None
    except RdbError:
        return None
    if value is not None:
        source.catch_up(trial)
    return value


def _in_turn(members: dict[bytes, Any]) -> list[Any]:
    items: list[Any] = []
    for member, value in members.items():
        items.append(member)
        items.append(value)
    return items


def short_collection(kind: int, items: list[Any]) -> bytes | None:
    """Return the short value of a collection's items; None if they are beyond the limits."""
    if not _are_few(kind, items):
        return None
    content = _encode(items)
    return _BYTES[kind] + content if len(content) < SHORT_BYTES_MAX else None


def _are_few(kind: int, items: list[Any]) -> bool:
    if kind != SORTED_SET:
        return 0 < len(items) <= (2 * _MEMBERS_MAX if kind == HASH else _MEMBERS_MAX)
    if not 0 < len(items) <= 2 * _SCORED_MEMBERS_MAX:
        return False
    for at in range(0, len(items), 2):
        member = items[at]
        if not isinstance(member, bytes) or len(member) > _SCORED_MEMBER_BYTES_MAX:
            return False
    return True


def checked_items(value: bytes) -> list[Any] | None:
    """Return the items of a short collection from outside; None if it is invalid in any way."""
    # The decoder would allocate as many items as the header of a long array claims.
    if not 1 < len(value) <= SHORT_BYTES_MAX or value[1] == _ARRAY_32:
        return None
    kind, content = value[0], value[1:]
    if kind not in (HASH, LIST, SET, SORTED_SET):
        return None
    try:
        items = _decode_scored(content) if kind == SORTED_SET else _decode_strings(content)
    except (msgspec.DecodeError, ValueError):
        return None
    # With only one valid encoding, replicas agree however lenient their decoders are.
    is_canonical = _are_few(kind, items) and _encode(items) == content
    return items if is_canonical and _are_valid(kind, items) else None


def _are_valid(kind: int, items: list[Any]) -> bool:
    """Return whether no member comes twice, and each has the value or score that it needs."""
    if kind == LIST:
        return True
    if kind == SET:
        return len(set(items)) == len(items)
    names: set[bytes] = set()
    for at in range(1, len(items), 2):
        names.add(items[at - 1])
        score = items[at]
        if kind == SORTED_SET and (not isinstance(score, float) or score != score):
            return False
    return 2 * len(names) == len(items)


def plain_of(value: bytes) -> Value:
    """Return what `short_value` was given."""
    kind = value[0]
    if kind == STRING:
        return value[1:]
    items = _decode_scored(value[1:])
    if kind in (LIST, SET):
        return ListData(items) if kind == LIST else SetData(items)
    members = dict(zip(items[::2], items[1::2], strict=True))
    return HashData(members) if kind == HASH else SortedSetData(members)


def may_be_short(key: bytes, expires_ms: int | None) -> bool:
    """Return whether `ShortKeys` take a key if its value is short."""
    return len(key) <= SHORT_BYTES_MAX and (expires_ms is None or expires_ms > 0)


@final
class ShortKeys:
    """Keys of one database with short values. Tools handle them together, which is much faster."""

    def __init__(self, database: int) -> None:
        self.database = database
        self.words: list[bytes] = []
        """The arguments of RAFTER.LOAD: for each key its name, its deadline and its value."""
        self.size_bytes = 0
        """Of the names and values."""
        self.earliest_ms = 0
        """The earliest deadline, or 0."""

    def __len__(self) -> int:
        return len(self.words) // WORDS_PER_KEY

    def add(self, key: bytes, expires_ms: int | None, value: bytes | None) -> bool:
        """Add a key with what `short_value` has returned, unless it is not short."""
        if value is None or not may_be_short(key, expires_ms):
            return False
        self.words.append(key)
        self.words.append(_NO_DEADLINE if expires_ms is None else b"%d" % expires_ms)
        self.words.append(value)
        self._count(len(key) + len(value), expires_ms or 0)
        return True

    def extend(self, other: ShortKeys) -> None:
        """Add the keys of another, whatever its database is."""
        self.words += other.words
        self._count(other.size_bytes, other.earliest_ms)

    def _count(self, size_bytes: int, deadline_ms: int) -> None:
        self.size_bytes += size_bytes
        if deadline_ms and not 0 < self.earliest_ms < deadline_ms:
            self.earliest_ms = deadline_ms

    def key_at(self, index: int) -> bytes:
        """Return the name of a key."""
        return self.words[WORDS_PER_KEY * index]

    def expires_at(self, index: int) -> int | None:
        """Return the deadline of a key, as Unix time."""
        return int(self.words[WORDS_PER_KEY * index + 1]) or None

    def value_at(self, index: int) -> bytes:
        """Return the short value of a key."""
        return self.words[WORDS_PER_KEY * index + 2]

    def named(self, is_chosen: Callable[[bytes], object]) -> ShortKeys:
        """Return the keys whose names are chosen."""
        return self._only([at for at in range(len(self)) if is_chosen(self.key_at(at))])

    def unexpired(self, now_ms: int) -> ShortKeys:
        """Return the keys that have not expired at a time."""
        if not 0 < self.earliest_ms <= now_ms:
            return self
        indexes = range(len(self))
        return self._only([at for at in indexes if not 0 < (self.expires_at(at) or 0) <= now_ms])

    def _only(self, indexes: list[int]) -> ShortKeys:
        keys = ShortKeys(self.database)
        for at in indexes:
            keys.add(self.key_at(at), self.expires_at(at), self.value_at(at))
        return keys
