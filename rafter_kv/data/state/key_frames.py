"""Encodes the keys of one bucket as frames. `data.state.snapshots` describes the format."""

from collections.abc import Callable, Iterator
from typing import Final

import msgspec

from rafter_core.long_bytes import bytes_header, views_of
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.state.giving_way import give_way
from rafter_kv.data.state.image_frames import CHUNK_BYTES, Body, FrameKind
from rafter_kv.data.types.registry import NUMBERS
from rafter_kv.data.values.collection import Collection, Value
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.packed_collection import PackedCollection

_ARRAY_OF_2, _ARRAY_OF_3, _ARRAY_OF_6 = b"\x92", b"\x93", b"\x96"
_encode: Final[Callable[[object], bytes]] = msgspec.msgpack.Encoder().encode


def page_bodies(number: int, pages: list[bytes]) -> Iterator[Body]:
    """Yield the PAGES frames of a bucket; none if it has no records."""
    if not any(pages):
        return
    first = size_bytes = 0
    for index, page in enumerate(pages):
        size_bytes += len(page)
        if size_bytes >= CHUNK_BYTES or index == len(pages) - 1:
            yield [_encode([FrameKind.PAGES, number, first, pages[first : index + 1]])]
            first, size_bytes = index + 1, 0
            give_way()


def key_bodies(
    values: dict[bytes, Value], deadlines: dict[bytes, int], is_chunked: bool
) -> Iterator[Body]:
    """Yield frames that exceed a chunk by one value at most. `is_chunked` allows CHUNKED."""
    items: list[bytes | int | None] = []
    size = 0
    for count, (key, value) in enumerate(values.items()):
        if count % STEPS_PER_SLICE == 0:
            give_way()
        if isinstance(value, LongString):
            yield _large_body(key, value.blocks(), deadlines.get(key))
            continue
        if isinstance(value, PackedCollection):
            yield [_encode([FrameKind.PACKED, value.number, key, deadlines.get(key), value.data])]
            continue
        if isinstance(value, Collection):
            yield from _collection_bodies(key, value, deadlines.get(key), is_chunked)
            continue
        if len(value) > CHUNK_BYTES:
            yield _large_body(key, views_of(value), deadlines.get(key))
            continue
        items += (key, value, deadlines.get(key))
        size += len(key) + len(value)
        if size >= CHUNK_BYTES:
            yield [_encode([FrameKind.KEYS, items])]
            items, size = [], 0
    if items:
        yield [_encode([FrameKind.KEYS, items])]


def _collection_bodies(
    key: bytes, value: Collection, deadline_ms: int | None, is_chunked: bool
) -> Iterator[Body]:
    number = NUMBERS[type(value)]
    fields = (FrameKind.CHUNKED if is_chunked else FrameKind.COLLECTION, number, key, deadline_ms)
    head = _ARRAY_OF_6 + b"".join(map(_encode, fields))
    # Encode each part at once, while its members are in the CPU cache.
    parts = map(_encode, value.packed_parts() if is_chunked else value.image_parts())
    part = next(parts)
    while True:
        following = next(parts, None)
        yield [head, part, _encode(following is None)]
        if following is None:
            return
        head, part = _ARRAY_OF_3 + _encode(FrameKind.MORE), following
        give_way()


def _large_body(key: bytes, chunks: Body, deadline_ms: int | None) -> Body:
    """Pack `[KEYS, [key, value, deadline]]` without a copy of the value, which is in chunks."""
    return [
        _ARRAY_OF_2 + _encode(FrameKind.KEYS) + _ARRAY_OF_3 + _encode(key),
        bytes_header(sum(map(len, chunks))),
        *chunks,
        _encode(deadline_ms),
    ]
