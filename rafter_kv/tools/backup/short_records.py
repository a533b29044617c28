"""Turns the records of a snapshot's pages into short keys, without building their values."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.rdb import short_keys
from rafter_kv.data.rdb.short_keys import ShortKeys, short_collection, short_value
from rafter_kv.data.state.table.records import checked_end_of, deadline_at, key_at, value_at
from rafter_kv.data.types.registry import NUMBERS
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.packed_array import decode
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet

_KINDS: Final = {
    NUMBERS[HashValue]: short_keys.HASH,
    NUMBERS[ListValue]: short_keys.LIST,
    NUMBERS[SetValue]: short_keys.SET,
    NUMBERS[SortedSet]: short_keys.SORTED_SET,
}


def moved_deadline(deadline_ms: int | None, ahead_ms: int) -> int | None:
    """Return a deadline of a snapshot as Unix time."""
    return None if deadline_ms is None else max(1, deadline_ms - ahead_ms)


def take_short_records(page: bytes, ahead_ms: int, keys: ShortKeys) -> bytes:
    """Add the short records of a page to `keys`, and return the others. Raises ValueError."""
    others: list[bytes] = []
    at = 0
    while at < len(page):
        end = checked_end_of(page, at)
        expires_ms = moved_deadline(deadline_at(page, at) or None, ahead_ms)
        if not keys.add(key_at(page, at), expires_ms, _short(value_at(page, at))):
            others.append(page[at:end])
        at = end
    return b"".join(others)


def _short(value: Value) -> bytes | None:
    if isinstance(value, bytes):
        return short_value(value)
    if not isinstance(value, PackedCollection) or value.number not in _KINDS:
        return None
    kind, items = _KINDS[value.number], decode(value.data)
    if kind != short_keys.LIST:
        del items[0]  # the head of a table
    return short_collection(kind, items)
