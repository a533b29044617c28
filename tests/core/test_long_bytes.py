"""Arrays in msgpack whose long byte strings are not copied."""

from __future__ import annotations

import tracemalloc
from typing import Any

import msgpack
import pytest

from rafter_core.long_bytes import (
    LONG_BYTES_MIN,
    STRING_CHUNK_BYTES,
    Assembly,
    ChunkReader,
    LongBytes,
    array_header,
    pack_array,
)

LONG = bytes(LONG_BYTES_MIN)
SHORT = LONG[:-1]


@pytest.mark.parametrize("count", [0, 1, 15, 16, 65535, 65536, 1 << 20])
def test_array_headers_are_msgpacks(count: int) -> None:
    assert array_header(count) == msgpack.Packer().pack_array_header(count)


@pytest.mark.slow
@pytest.mark.parametrize(
    "items",
    [
        [],
        [SHORT, 7],
        [LONG],
        [1, LONG, b"x", LONG, LONG],
        [[b"SET", b"k", LONG], [b"GET", b"k"], (3, LONG, 4)],
        [5, [1, 2, 3, LONG, SHORT], LONG],
        [[b"k"] * 20] * 70_000 + [[LONG]],
    ],
)
def test_the_bytes_are_those_of_msgpack_and_long_ones_are_not_copied(items: list[Any]) -> None:
    packed = pack_array(items, msgpack.packb)
    assert packed.whole() == msgpack.packb(items)
    assert len(packed) == len(packed.whole())
    rows = [item if isinstance(item, list | tuple) else [item] for item in items]
    long_ones = sum(item is LONG for row in rows for item in row)
    assert sum(piece is LONG for piece in packed.chunks) == long_ones


def test_bytes_in_pieces_are_packed_as_whole_ones() -> None:
    inner = pack_array([b"k", LONG], msgpack.packb)
    packed = pack_array([1, [2, inner]], msgpack.packb)
    assert isinstance(inner, LongBytes)
    assert packed.whole() == msgpack.packb([1, [2, inner.whole()]])


@pytest.mark.parametrize("length", [0, 1, 5 * STRING_CHUNK_BYTES + 3])
def test_a_string_is_assembled_in_slices_and_in_its_own_memory(length: int) -> None:
    data = (b"0123456" * length)[:length]
    tracemalloc.start()
    try:
        assembly = Assembly(length)
        slices = [*assembly.adding(data)]
        whole = assembly.whole()
        _, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert whole == data
    assert len(slices) == -(-length // STRING_CHUNK_BYTES)
    assert peak_bytes < length + STRING_CHUNK_BYTES


@pytest.mark.parametrize("added", [b"", b"abc", b"abcde"])
def test_memory_that_was_not_written_is_never_handed_out(added: bytes) -> None:
    assembly = Assembly(4)
    assembly.add(added)
    with pytest.raises(ValueError, match="its length"):
        assembly.whole()


def test_reads_cross_chunk_borders_and_a_peek_consumes_nothing() -> None:
    reader = ChunkReader([b"ab", b"", b"cde", memoryview(b"fg")])
    assert reader.peek(4) == b"abcd"
    assert b"".join(reader.take(3)) == b"abc"
    assert reader.peek(9) == b"defg"
    assert b"".join(reader.take(9)) == b"defg"
    assert reader.take(1) == []
