"""Moves strings in memory, by replacing them with copies.

The allocator puts a copy into a gap that deleted data has left. Once all strings have moved, they
lie close together, and the pages between them are free.
"""

from collections.abc import Callable, Iterator
from typing import Final, TypeAlias

Move: TypeAlias = Callable[[bytes], bytes]
Relocation: TypeAlias = Iterator[None]
"""Work that yields often. The data may change in any way at each yield."""

_BYTES_MAX: Final = 20 << 10
"""A longer string has most of its pages to itself."""
_AT_ONCE: Final = 64
_FREE_CONTAINERS_MAX: Final = 84
_FREE_TUPLES_MAX: Final = 2000


def relocated(string: bytes) -> bytes:
    """Return an equal string, at another address if that can help."""
    return b"".join((string, b"")) if 1 < len(string) <= _BYTES_MAX else string


def fill_free_lists(has_pairs: bool = False) -> None:
    """Call this before old containers are freed, or CPython keeps them to be the next copies."""
    spares: list[object] = [([], {}) for _ in range(_FREE_CONTAINERS_MAX)]
    if has_pairs:
        spares += enumerate(range(_FREE_TUPLES_MAX))


def relocating_strings(strings: list[bytes], move: Move = relocated) -> Relocation:
    """Move the strings of a list, several at once: else each would take the previous one's gap."""
    for at in range(0, len(strings), _AT_ONCE):
        strings[at : at + _AT_ONCE] = [move(each) for each in strings[at : at + _AT_ONCE]]
        yield None
