"""LZF, with which Redis compresses strings of more than 20 bytes and the nodes of lists."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from functools import cache
from typing import Final

from mypy_extensions import i64

from rafter_kv.data.rdb.errors import RdbError

_GROWTH_MAX: Final = 88
"""Three bytes of LZF expand to at most 264."""
_WINDOW_BYTES: Final = 8 << 10
"""How far back LZF can refer."""
_LITERAL_BYTES_MAX: Final = 32
_CHUNK_BYTES: Final = 128 << 10


def check_size(compressed_bytes: int, size: int) -> None:
    """Raise RdbError for a size that so few bytes cannot produce."""
    if not 0 < size <= compressed_bytes * _GROWTH_MAX:
        raise RdbError(f"{compressed_bytes} compressed bytes cannot be {size} bytes")


@cache
def _decompressor() -> Callable[[bytes, int], bytes | None]:
    # Imported here: programs with state machines of their own do without this package.
    import lzf

    function: Callable[[bytes, int], bytes | None] = lzf.decompress
    return function


def decompress(data: bytes, size: int) -> bytes:
    """Decompress exactly `size` bytes, or raise RdbError.

    A size that `data` cannot produce is refused before allocating.
    """
    check_size(len(data), size)
    try:
        found = _decompressor()(data, size)
    except ValueError as error:
        raise RdbError("compressed data are damaged") from error
    if found is None or len(found) != size:
        raise RdbError(f"compressed data are not the {size} bytes that they should be")
    return found


def decompressed_chunks(data: memoryview, size: int) -> Iterator[bytes]:
    """Like `decompress`, in short steps. Each repeats the end of the last chunk as literals."""
    window = b""
    while size:
        head = bytes(data[: 3 * _CHUNK_BYTES])
        used_bytes, chunk_bytes = _measure(head)
        data, size = data[used_bytes:], size - chunk_bytes
        if size < 0 or (size == 0) != (len(data) == 0):
            raise RdbError("compressed data do not have the size that they should have")
        literals = [
            b"\x1f" + window[at : at + _LITERAL_BYTES_MAX]
            for at in range(0, len(window), _LITERAL_BYTES_MAX)
        ]
        found = decompress(b"".join(literals) + head[:used_bytes], len(window) + chunk_bytes)
        yield found[len(window) :]
        window = found[-_WINDOW_BYTES:]


def _measure(data: bytes) -> tuple[int, int]:
    """Return the length of the first instructions that make a chunk, and that of the chunk."""
    at: i64 = 0
    size: i64 = 0
    end: i64 = len(data)
    while at + 1 < end and size < _CHUNK_BYTES:
        control: i64 = data[at]
        if control < _LITERAL_BYTES_MAX:
            size += control + 1
            at += control + 2
        elif control >> 5 == 7:
            size += data[at + 1] + 9
            at += 3
        else:
            size += (control >> 5) + 2
            at += 2
    if at > end or (at < end and size < _CHUNK_BYTES):
        raise RdbError("compressed data are damaged")
    return int(at), int(size)
