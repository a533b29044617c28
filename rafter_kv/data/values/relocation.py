"""Moves objects in memory, by replacing them with copies.

The allocator puts a copy into a gap that deleted data has left. Once all objects have moved, they
lie close together, and the pages between them are free.
"""

from collections.abc import Callable, Iterator
from typing import Any, Final, TypeAlias

Move: TypeAlias = Callable[[bytes], bytes]
Relocation: TypeAlias = Iterator[None]
"""Work that yields often. The data may change in any way at each yield."""

_BYTES_MAX: Final = 20 << 10
"""A longer string has most of its pages to itself."""
_AT_ONCE: Final = 64
_FREE_CONTAINERS_MAX: Final = 80
_FREE_TUPLES_MAX: Final = 2000
_REPLACED_MAX: Final = 32


def relocated(string: bytes) -> bytes:
    """Return an equal string, at another address if that can help."""
    return b"".join((string, b"")) if 1 < len(string) <= _BYTES_MAX else string


def relocated_number(number: int) -> Any:  # noqa: ANN401 - compiled code would copy an int again
    """Return an equal number at another address."""
    return number + 0


def fill_free_lists(tuple_length: int = 0) -> None:
    """Replace CPython's spare lists, dicts and tuples of a length with a full set of new ones.

    The spares are the remains of old data, which pin their pages and would become the next copies.
    They are allocated first here, and freed last, when there is no room for more spares.
    """
    spares: list[object] = [([], {}) for _ in range(2 * _FREE_CONTAINERS_MAX)]
    spares += zip(*[bytes(2 * _FREE_TUPLES_MAX)] * tuple_length, strict=True)


class Replaced:
    """Frees objects of up to some kilobytes in batches, so that no copy takes their place."""

    def __init__(self) -> None:
        self._objects: list[object] = []

    def add(self, old: object) -> None:
        """Take an object that is about to be replaced with a copy."""
        if len(self._objects) >= _REPLACED_MAX:
            self.free()
        self._objects.append(old)

    def free(self) -> None:
        """Free the objects so far."""
        if self._objects:
            fill_free_lists(tuple_length=3)  # pending entries
            self._objects.clear()


def relocating_strings(strings: list[bytes], move: Move = relocated) -> Relocation:
    """Move the strings of a list, several at once: else each would take the previous one's gap."""
    for at in range(0, len(strings), _AT_ONCE):
        strings[at : at + _AT_ONCE] = [move(each) for each in strings[at : at + _AT_ONCE]]
        yield None
