"""Moves all keys and values of a keyspace in memory. The replicated state does not change."""

from __future__ import annotations

from typing import Final

from msgspec import msgpack

from rafter_kv.data.state.removed import dropped
from rafter_kv.data.state.stored_keys import StoredKeys
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.packed_collection import PackedCollection
from rafter_kv.data.values.relocation import Relocation, Replaced, fill_free_lists, relocated
from rafter_kv.data.values.stream import Stream

_PAGES_AT_ONCE: Final = 2048
"""Pages have many sizes, and the C library reuses the last few freed blocks of each size first."""
_REBUILT_BYTES_MAX: Final = 32 << 10
"""Much of such a collection is small objects, which move only if it is built anew."""


def defragmenting(keys: StoredKeys) -> Relocation:
    """Move the data. Advance it only between entries, and while the keyspace is not frozen."""
    old_pages: list[bytes] = []
    replaced = Replaced()
    if keys.key_count:
        fill_free_lists(tuple_length=3)  # pending entries

    def move_page(page: bytes) -> bytes:
        if len(old_pages) >= _PAGES_AT_ONCE:
            old_pages.clear()
        old_pages.append(page)
        return relocated(page)

    for number in range(BUCKET_COUNT):
        yield from keys.table.relocating_pages(number, move_page)
        names = keys.table.relocate_keys(number)
        if keys.field_deadlines is not None:
            keys.field_deadlines.relocate(number, names)
        for key in names.values():
            yield from _moving_value(keys, key, replaced)
            yield None
    replaced.free()
    yield None  # a shard may have a thousand empty groups


def _moving_value(keys: StoredKeys, key: bytes, replaced: Replaced) -> Relocation:
    value = keys.table.get_object(key)
    if isinstance(value, bytes):
        keys.exchange(key, relocated(value))
    elif isinstance(value, PackedCollection):
        keys.exchange(key, PackedCollection(value.number, relocated(value.data)))
    elif value is None or value.readers:
        return
    elif value.counted_bytes <= _REBUILT_BYTES_MAX:
        replaced.add(value)
        keys.exchange(key, _rebuilt(value))
    else:
        if isinstance(value, Stream):
            value = value.fork()  # which copies each part that it then touches
            keys.exchange(key, value)
            fill_free_lists()
        for _ in value.relocating():
            yield None
            if keys.table.get_object(key) is not value:
                keys.lazy_free(dropped([value]))  # this may be the last reference
                return


def _rebuilt(value: Collection) -> Collection:
    """Return an idle copy, as a replica would load it from a snapshot."""
    copy = type(value)()
    for part in value.packed_parts():
        copy.take_packed_part(msgpack.decode(msgpack.encode(part)))
    if not copy.is_packable:
        copy.compact()
    return copy
