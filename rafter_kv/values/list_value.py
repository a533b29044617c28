"""A list: elements in their order, quick at both ends.

The elements lie in chunks of some CHUNK_MEMBERS. Only the first and the last chunk are lists; those
between are tuples. So a fork shares nearly all of them.

How the elements are divided is no part of the state: it may differ between replicas.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sized
from typing import Any, Final, TypeAlias

from rafter_kv.costs import COMPARED_PER_STEP, Incremental
from rafter_kv.values.collection import PART_BYTES, PART_ITEMS, Collection
from rafter_kv.values.untracked import untracked

Chunk: TypeAlias = list[bytes] | tuple[bytes, ...]

CHUNK_MEMBERS: Final = 512
"""Elements in a chunk between the ends, nearly; a chunk has less than twice as many."""


_TRACKED_MAX: Final = 16
"""A chunk is `untracked` when it gets so long: for a queue that is mostly empty it does not pay."""

EMPTY_BYTES: Final = 240
ELEMENT_BYTES: Final = 48
"""What an element takes besides its bytes."""


class ListValue(Collection):
    """Elements, all bytes, at the indexes 0 to len - 1. Indexes are never negative here."""

    __slots__ = ("_bytes", "_chunks", "_count")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        super().__init__()
        # None is empty, but for a single one.
        self._chunks: list[Chunk] = [[]]
        self._count = 0
        self._bytes = 0
        for element in elements:
            self.push(element, at_left=False)

    def __len__(self) -> int:
        return self._count

    @property
    def type_name(self) -> str:
        """See `Collection`."""
        return "list"

    @property
    def size_bytes(self) -> int:
        """See `Collection`."""
        return EMPTY_BYTES + ELEMENT_BYTES * self._count + self._bytes

    def push(self, value: bytes, at_left: bool) -> None:
        """Put an element before all others, or behind them."""
        self._count += 1
        self._bytes += len(value)
        chunk = self._end(at_left)
        if at_left:
            chunk.insert(0, value)
        else:
            chunk.append(value)
        if len(chunk) == _TRACKED_MAX:
            untracked(chunk)
        if len(chunk) < 2 * CHUNK_MEMBERS:
            return
        # Half of it stays open: pushes and pops in turns do not split and join each time.
        left, right = chunk[:CHUNK_MEMBERS], chunk[CHUNK_MEMBERS:]
        if at_left:
            self._chunks[:1] = [untracked(left), untracked(tuple(right))]
        else:
            self._chunks[-1:] = [untracked(tuple(left)), untracked(right)]

    def pop(self, at_left: bool) -> bytes:
        """Remove the first or the last element. The list must not be empty."""
        chunk = self._end(at_left)
        value = chunk.pop(0) if at_left else chunk.pop()
        self._count -= 1
        self._bytes -= len(value)
        if not chunk and self._count:
            self._chunks.pop(0 if at_left else -1)
        return value

    def cut(self, count: int, at_left: bool) -> list[Chunk]:
        """Remove the first or the last `count` elements, or all. Return them in their order.

        Takes time for those that go or for those that stay, whichever are fewer, and for each
        chunk that goes.
        """
        chunks = self._chunks
        count = min(count, self._count)
        whole, rest = 0, count
        while whole < len(chunks):
            size = len(chunks[whole if at_left else -1 - whole])
            if size > rest:
                break
            whole, rest = whole + 1, rest - size
        first = 0 if at_left else len(chunks) - whole
        removed = chunks[first : first + whole]
        del chunks[first : first + whole]
        if not chunks:
            chunks.append([])
        if rest:
            end = self._end(at_left)
            if at_left:
                removed.append(end[:rest])
                del end[:rest]
            else:
                removed.insert(0, end[-rest:])
                del end[-rest:]
        self._count -= count
        if self._count < count:
            self._bytes = _bytes_of(self._chunks)
        else:
            self._bytes -= _bytes_of(removed)
        return removed

    def get(self, index: int) -> bytes:
        """Return an element. Far from both ends it takes time for each chunk on the way."""
        number, offset = self._find(index)
        return self._chunks[number][offset]

    def put(self, index: int, value: bytes) -> None:
        """Replace an element."""
        number, offset = self._find(index)
        chunk = self._chunks[number]
        self._bytes += len(value) - len(chunk[offset])
        if isinstance(chunk, list):
            chunk[offset] = value
        else:
            self._chunks[number] = untracked((*chunk[:offset], value, *chunk[offset + 1 :]))

    def insert(self, index: int, value: bytes) -> None:
        """Put an element before that at `index`, or behind all if that is the length."""
        if index in (0, self._count):
            self.push(value, not index)
            return
        number, offset = self._find(index)
        chunk = self._chunks[number]
        chunk = untracked((*chunk[:offset], value, *chunk[offset:]))
        if len(chunk) < 2 * CHUNK_MEMBERS:
            self._chunks[number] = chunk
        else:
            left, right = chunk[:CHUNK_MEMBERS], chunk[CHUNK_MEMBERS:]
            self._chunks[number : number + 1] = [untracked(left), untracked(right)]
        self._count += 1
        self._bytes += len(value)

    def remove(self, value: bytes, count: int, from_left: bool) -> Incremental[int]:
        """Remove the first or the last `count` elements that equal `value`; return how many."""
        chunks = self._chunks
        rest = count
        changed: list[int] = []
        for step in range(len(chunks)):
            number = step if from_left else len(chunks) - 1 - step
            chunk = chunks[number]
            found = min(chunk.count(value), rest)
            if found:
                chunks[number] = _without(chunk, value, found, from_left)
                changed.append(number)
                rest -= found
                if not rest:
                    break
            yield len(chunk) if found else len(chunk) // COMPARED_PER_STEP
        if changed:
            # With a neighbour on each side, so that no two of them stay small.
            begin, end = max(min(changed) - 1, 0), max(changed) + 2
            chunks[begin:end] = _joined(chunks[begin:end])
            if not chunks:
                chunks.append([])
        removed = count - rest
        self._count -= removed
        self._bytes -= removed * len(value)
        return removed

    def range(self, begin: int, end: int) -> list[Any]:
        """Return the elements from `begin` to that before `end`. 0 <= begin < end <= len."""
        number, offset = self._find(begin)
        result: list[Any] = [*self._chunks[number][offset : offset + end - begin]]
        while len(result) < end - begin:
            number += 1
            result += self._chunks[number][: end - begin - len(result)]
        return result

    def between(self, begin: int, end: int) -> Iterator[bytes]:
        """Iterate over the same elements. The list must not change meanwhile."""
        number, offset = self._find(begin)
        left = end - begin
        while left:
            elements = self._chunks[number][offset : offset + left]
            yield from elements
            left -= len(elements)
            number, offset = number + 1, 0

    def positions(self, value: bytes, from_left: bool, length_max: int) -> Iterator[list[int]]:
        """Yield for each chunk, from one end on, the indexes of the elements that equal `value`.

        Looks at `length_max` elements at most. The list must not change meanwhile.
        """
        looked = 0
        for chunk in self._chunks if from_left else reversed(self._chunks):
            if looked >= length_max:
                return
            found: list[int] = []
            if value in chunk:
                for at, element in enumerate(chunk if from_left else reversed(chunk), looked):
                    if at < length_max and element == value:
                        found.append(at if from_left else self._count - 1 - at)
            yield found
            looked += len(chunk)

    def fork(self) -> ListValue:
        """See `Collection`."""
        other = ListValue()
        other._chunks = chunks = self._chunks.copy()
        chunks[0] = untracked(tuple(chunks[0]))
        chunks[-1] = untracked(tuple(chunks[-1]))
        other._count, other._bytes = self._count, self._bytes
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[element, …]`."""
        part: list[Any] = []
        size_bytes = 0
        for chunk in self._chunks:
            for element in chunk:
                part.append(element)
                size_bytes += ELEMENT_BYTES + len(element)
                if size_bytes > PART_BYTES or len(part) > PART_ITEMS:
                    yield part
                    part, size_bytes = [], 0
        if part:
            yield part

    def take_part(self, part: list[Any]) -> None:
        """See `Collection`."""
        for element in part:
            if type(element) is not bytes:
                raise TypeError("the elements of a list are bytes")
            self.push(element, at_left=False)

    def allocations(self) -> list[Sized]:
        """See `Collection`."""
        return [*self._chunks]

    def _end(self, at_left: bool) -> list[bytes]:
        """Return the first or the last chunk, to be changed in place."""
        number = 0 if at_left else len(self._chunks) - 1
        chunk = self._chunks[number]
        if isinstance(chunk, list):
            return chunk
        opened = untracked([*chunk])
        self._chunks[number] = opened
        return opened

    def _find(self, index: int) -> tuple[int, int]:
        """Return the number of the chunk that has the element, and the element's place there."""
        chunks = self._chunks
        if 2 * index < self._count:
            number = 0
            while index >= len(chunks[number]):
                index -= len(chunks[number])
                number += 1
            return number, index
        number = len(chunks) - 1
        begin = self._count - len(chunks[number])
        while index < begin:
            number -= 1
            begin -= len(chunks[number])
        return number, index - begin


def _bytes_of(chunks: list[Chunk]) -> int:
    total = 0
    for chunk in chunks:
        for element in chunk:
            total += len(element)
    return total


def _without(chunk: Chunk, value: bytes, count: int, from_left: bool) -> Chunk:
    """Return a chunk without the first or the last `count` of the elements that equal `value`."""
    places = [at for at, element in enumerate(chunk) if element == value]
    removed = set(places[:count] if from_left else places[-count:])
    return tuple([element for at, element in enumerate(chunk) if at not in removed])


def _joined(chunks: list[Chunk]) -> list[Chunk]:
    """Return chunks without the empty ones, small neighbours put together."""
    joined: list[Chunk] = []
    for chunk in chunks:
        if joined and len(joined[-1]) + len(chunk) <= CHUNK_MEMBERS:
            joined[-1] = (*joined[-1], *chunk)
        elif chunk:
            joined.append(tuple(chunk))
    return joined
