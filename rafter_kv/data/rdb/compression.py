"""LZF, with which Redis compresses strings of more than 20 bytes and the nodes of lists."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.rdb.errors import RdbError

_GROWTH_MAX: Final = 88
"""Three bytes of LZF expand to at most 264."""


def decompress(data: bytes, size: int) -> bytes:
    """Decompress exactly `size` bytes, or raise RdbError.

    A size that `data` cannot produce is refused before allocating.
    """
    # Imported here: programs with state machines of their own do without this package.
    import lzf

    if not 0 < size <= len(data) * _GROWTH_MAX:
        raise RdbError(f"{len(data)} compressed bytes cannot be {size} bytes")
    try:
        found: bytes | None = lzf.decompress(data, size)
    except ValueError as error:
        raise RdbError("compressed data are damaged") from error
    if found is None or len(found) != size:
        raise RdbError(f"compressed data are not the {size} bytes that they should be")
    return found
