"""Replies of very many members: they are made in portions, while the loop does other things too."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final

from rafter_kv.results import Portions, Result
from rafter_kv.values.collection import Collection

VALUES_MAX: Final = 2048
"""Values of a reply that is made at once."""
BYTES_MAX: Final = 1 << 20
"""What these may take, by the size of the collection."""
PORTION_VALUES: Final = 512
PORTION_BYTES: Final = 256 << 10
"""A portion ends behind the value that makes it as large as this."""
_VALUE_BYTES: Final = 9
_ENTRY_BYTES: Final = 2000
"""What an entry of a stream counts besides its fields: it takes as long to make."""


def is_long(value: Collection, count: int) -> bool:
    """Tell whether a reply of `count` values of a collection is a long one."""
    if not count:  # of a stream, perhaps, that has none
        return False
    return count > VALUES_MAX or value.size_bytes * count // len(value) > BYTES_MAX


def long_reply(value: Collection, mark: str, values: Iterable[Any]) -> Portions:
    """Return a list of values that are taken later, from the collection as it is now.

    `mark` is that of the list, "" for an array.
    """
    value.readers += 1
    return Portions(mark, _portions(value, values), value)


def reply_in_parts(
    mark: str,
    parts: Iterator[list[Any]],
    sources: Sequence[Collection | None],
    source: Collection | None = None,
) -> Portions:
    """Return a list of what `parts` yields, which are short lists, or empty ones.

    It is read from `sources`, and these stay as they are until then. `source` is let go after that.
    """
    present = [value for value in sources if value is not None]
    for value in present:
        value.readers += 1
    return Portions(mark, _reading(present, parts), source)


def _reading(values: list[Collection], parts: Iterator[list[Any]]) -> Iterator[list[Any]]:
    try:
        yield from parts
    finally:
        for value in values:
            value.readers -= 1


def reply_of(value: Collection, mark: str, count: int, values: Iterable[Any]) -> Result:
    """Return a list of `count` values of a collection, at once or as a long reply."""
    if is_long(value, count):
        return long_reply(value, mark, values)
    return [mark, *values] if mark else [*values]


def _portions(value: Collection, values: Iterable[Any]) -> Iterator[list[Any]]:
    """Yield lists of an even length, but for the last, so that no pair is divided."""
    try:
        portion: list[Any] = []
        size_bytes = 0
        for item in values:
            portion.append(item)
            size_bytes += _size(item)
            if (len(portion) >= PORTION_VALUES or size_bytes > PORTION_BYTES) and not (
                len(portion) % 2
            ):
                yield portion
                portion, size_bytes = [], 0
        if portion:
            yield portion
    finally:
        value.readers -= 1


def _size(item: Any) -> int:  # noqa: ANN401 - any value of a reply
    if type(item) is bytes:
        return len(item)
    if type(item) is list:  # an entry of a stream: its ID and its fields
        return _ENTRY_BYTES + sum([len(word) for word in item[1]])
    return _VALUE_BYTES
