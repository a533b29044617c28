"""The CRC64 of Redis's formats: the polynomial of Jones, reflected, starting with 0."""

from __future__ import annotations

from collections.abc import Callable
from functools import cache
from typing import Final

_POLYNOMIAL: Final = 0xAD93D23594C935A9
_CHECK: Final = 0xE9C6D914C4B8D9CA
"""The checksum of b"123456789"."""


@cache
def _calculator() -> Callable[[bytes | memoryview, int], int]:
    # Imported here: programs with state machines of their own do without this package.
    import anycrc

    model = anycrc.CRC(64, _POLYNOMIAL, 0, True, True, 0)
    assert model.calc(b"123456789") == _CHECK, "anycrc computes another checksum than Redis"
    calculate: Callable[[bytes | memoryview, int], int] = model.calc
    return calculate


def crc64(data: bytes | memoryview, before: int = 0) -> int:
    """Return the checksum of `data`, continuing from the checksum `before`."""
    return _calculator()(data, before)
