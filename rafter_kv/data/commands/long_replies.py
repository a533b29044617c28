"""Long replies that are read lazily from a collection, as it was when the command ran."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any

from rafter_kv.data.values.collection import Collection
from rafter_kv.results import PagedArray, Result, needs_pages, paginate


def is_long(value: Collection, count: int) -> bool:
    """Return whether a reply of `count` values of a collection needs pages."""
    return count > 0 and needs_pages(count, value.size_bytes * count // len(value))


def reply_of(value: Collection, mark: str, count: int, values: Iterable[Any]) -> Result:
    """Return `count` values of a collection, as a plain list or as a lazy array."""
    if is_long(value, count):
        return long_reply(value, mark, values)
    return [mark, *values] if mark else [*values]


def long_reply(value: Collection, mark: str, values: Iterable[Any]) -> PagedArray:
    """Return a lazy array of values of a collection."""
    return reply_in_parts(mark, paginate(values), [value], value)


def reply_in_parts(
    mark: str,
    pages: Iterator[list[Any]],
    sources: Sequence[Collection | None],
    source: Collection | None = None,
) -> PagedArray:
    """Return a lazy array. Until it is read, writes clone `sources`; then `source` may be freed."""
    present = [value for value in sources if value is not None]
    for value in present:
        value.readers += 1
    return PagedArray(mark, _reading(present, pages), source)


def _reading(values: list[Collection], pages: Iterator[list[Any]]) -> Iterator[list[Any]]:
    try:
        yield from pages
    finally:
        for value in values:
            value.readers -= 1
