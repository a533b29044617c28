"""Long replies that are read lazily from a value, as it was when the command ran."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Any, Final, cast

from rafter_core.long_bytes import STRING_CHUNK_BYTES, Assembly
from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP, INLINE_BUDGET
from rafter_kv.data.state.keyspace import Text
from rafter_kv.data.values.collection import Collection
from rafter_kv.data.values.long_string import LongString
from rafter_kv.results import LongCommand, PagedArray, Result, needs_pages, paginate

_MEMBER_BYTES: Final = 48
"""What a member takes in a reply beyond its stored size."""


def is_long(value: Collection, count: int) -> bool:
    """Return whether a reply of `count` values of a collection needs pages."""
    return count > 0 and needs_pages(count, value.size_bytes * count // len(value))


def reply_of(value: Collection, mark: str, count: int, values: Iterable[Any]) -> Result:
    """Return `count` values of a collection, as a plain list or as a lazy array."""
    if is_long(value, count):
        return long_reply(value, mark, count, values)
    return [mark, *values] if mark else [*values]


def reply_of_strings(values: list[bytes | None]) -> Result:
    """Return one stored string or nil for each argument: as they are, or in pages if large."""
    size_bytes = 0
    for value in values:
        if value is not None:
            size_bytes += len(value)
    if not needs_pages(0, size_bytes):
        return cast("list[Result]", values)
    array = PagedArray()
    array.extend(values)
    return array


def long_reply(value: Collection, mark: str, count: int, values: Iterable[Any]) -> PagedArray:
    """Return a lazy array of about `count` values of a collection."""
    return paged_reply(value, mark, count, paginate(values))


def paged_reply(value: Collection, mark: str, count: int, pages: Iterator[list[Any]]) -> PagedArray:
    """Like `long_reply`, for values that are in pages already."""
    array = reply_in_parts(mark, pages, [value], value)
    array.lazy_bytes = array.lazy_bytes * min(count, len(value)) // max(1, len(value))
    return array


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
    array = PagedArray(mark, _reading(present, pages), source)
    array.lazy_bytes = sum([value.size_bytes + _MEMBER_BYTES * len(value) for value in present])
    return array


def _reading(values: list[Collection], pages: Iterator[list[Any]]) -> Iterator[list[Any]]:
    try:
        yield from pages
    finally:
        for value in values:
            value.readers -= 1


def whole_text(value: Text | None) -> Result:
    """Return a string as the result of a read."""
    if value is None or isinstance(value, bytes):
        return value
    return text_between(value, 0, len(value))


def text_between(value: Text, begin: int, end: int) -> Result:
    """Like `part_of`, but return a result. Megabytes are copied only when their reply is due."""
    end = min(end, len(value))
    if isinstance(value, bytes) and end - begin == len(value):
        return value  # compiled code would copy it for a slice
    if end - begin <= INLINE_BUDGET * BYTES_PER_STEP:
        return part_of(value, begin, end)
    text = value.fork() if isinstance(value, LongString) else value
    return LongCommand(_copying(text, begin, end))


def _copying(value: Text, begin: int, end: int) -> Incremental[bytes]:
    assembly = Assembly(end - begin)
    for at in range(begin, end, STRING_CHUNK_BYTES):
        yield from assembly.adding(part_of(value, at, min(at + STRING_CHUNK_BYTES, end)))
    return assembly.whole()


def part_of(value: Text, begin: int, end: int) -> bytes:
    """Return the bytes from `begin` up to `end`, or to the end of the string if it is shorter."""
    return value.part(begin, end) if isinstance(value, LongString) else value[begin:end]
