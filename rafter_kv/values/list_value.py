"""A list: elements in their order, quick at both ends.

The elements lie in chunks of some CHUNK_MEMBERS. Only the first and the last chunk are lists; those
between are tuples or, if their elements are short, one msgpack array. So a fork shares nearly all.

Chunk boundaries are not replicated state: they may differ between replicas.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Sized
from typing import Any, Final, TypeAlias

import msgspec

from rafter_kv.costs import COMPARED_PER_STEP, Incremental
from rafter_kv.values.collection import PART_BYTES, PART_ITEMS, Collection, is_packed_part
from rafter_kv.values.columns import encode_exactly
from rafter_kv.values.untracked import untracked


class PackedChunk:
    """`count` elements of `size_bytes` in all, as a msgpack array."""

    __slots__ = ("count", "data", "size_bytes")

    def __init__(self, count: int, size_bytes: int, data: bytes) -> None:
        self.count, self.size_bytes, self.data = count, size_bytes, data

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        return iter(_elements(self))


Chunk: TypeAlias = list[bytes] | tuple[bytes, ...] | PackedChunk

CHUNK_MEMBERS: Final = 512
"""Elements in a chunk between the ends, nearly; a chunk has less than twice as many."""


_TRACKED_MAX: Final = 16
"""A chunk is `untracked` from this length on; for a short queue that does not pay off."""

EMPTY_BYTES: Final = 240
ELEMENT_BYTES: Final = 48
"""The memory overhead per element."""
_PACKED_ELEMENT_BYTES: Final = 3
_SHORT_BYTES_MAX: Final = 128
"""A chunk is packed if its elements have up to this length on average."""
_CHUNK_PART: Final = "chunk"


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
        return "list"

    @property
    def size_bytes(self) -> int:
        return EMPTY_BYTES + ELEMENT_BYTES * self._count + self._bytes

    @property
    def memory_bytes(self) -> int:
        is_short = self._bytes <= _SHORT_BYTES_MAX * self._count
        packed = max(0, self._count - 2 * CHUNK_MEMBERS) if is_short else 0
        return self.size_bytes - (ELEMENT_BYTES - _PACKED_ELEMENT_BYTES) * packed

    def push(self, value: bytes, at_left: bool) -> None:
        """Add an element at either end."""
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
            self._chunks[:1] = [untracked(left), _sealed(right)]
        else:
            self._chunks[-1:] = [_sealed(left), untracked(right)]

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

        The cost is proportional to the smaller of the removed and the kept elements, plus the
        removed chunks.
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
        """Return an element. The cost is linear in the chunks from the nearer end."""
        number, offset = self._find(index)
        return _elements(self._chunks[number])[offset]

    def put(self, index: int, value: bytes) -> None:
        number, offset = self._find(index)
        chunk = self._chunks[number]
        elements = _elements(chunk)
        self._bytes += len(value) - len(elements[offset])
        if isinstance(chunk, list):
            chunk[offset] = value
        else:
            self._chunks[number] = _sealed([*elements[:offset], value, *elements[offset + 1 :]])

    def insert(self, index: int, value: bytes) -> None:
        """Insert an element before `index`, which may equal the length."""
        if index in (0, self._count):
            self.push(value, not index)
            return
        number, offset = self._find(index)
        chunk = [*_elements(self._chunks[number])]
        chunk.insert(offset, value)
        if len(chunk) < 2 * CHUNK_MEMBERS:
            self._chunks[number] = _sealed(chunk)
        else:
            left, right = chunk[:CHUNK_MEMBERS], chunk[CHUNK_MEMBERS:]
            self._chunks[number : number + 1] = [_sealed(left), _sealed(right)]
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
            found = min(_candidates(chunk, value).count(value), rest)
            if found:
                chunks[number] = _without(_elements(chunk), value, found, from_left)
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
        result: list[Any] = [*_elements(self._chunks[number])[offset : offset + end - begin]]
        while len(result) < end - begin:
            number += 1
            result += _elements(self._chunks[number])[: end - begin - len(result)]
        return result

    def between(self, begin: int, end: int) -> Iterator[bytes]:
        """Iterate over the same elements. The list must not change meanwhile."""
        number, offset = self._find(begin)
        left = end - begin
        while left:
            elements = _elements(self._chunks[number])[offset : offset + left]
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
            elements = _candidates(chunk, value)
            if value in elements:
                for at, element in enumerate(elements if from_left else reversed(elements), looked):
                    if at < length_max and element == value:
                        found.append(at if from_left else self._count - 1 - at)
            yield found
            looked += len(chunk)

    def fork(self) -> ListValue:
        other = ListValue()
        other._chunks = chunks = self._chunks.copy()
        for number in (0, -1):
            if isinstance(chunks[number], list):
                chunks[number] = _frozen(_elements(chunks[number]))
        other._count, other._bytes = self._count, self._bytes
        return other

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield `[element, …]`."""
        return self._parts(False)

    def packed_parts(self) -> Iterator[list[Any]]:
        """Like `image_parts`, with a part for each packed chunk."""
        return self._parts(True)

    def _parts(self, is_packed: bool) -> Iterator[list[Any]]:
        part: list[Any] = []
        size_bytes = 0
        for chunk in self._chunks:
            if is_packed and isinstance(chunk, PackedChunk):
                if part:
                    yield part
                    part, size_bytes = [], 0
                yield [_CHUNK_PART, chunk.count, chunk.size_bytes, chunk.data]
                continue
            for element in _elements(chunk):
                part.append(element)
                size_bytes += ELEMENT_BYTES + len(element)
                if size_bytes > PART_BYTES or len(part) > PART_ITEMS:
                    yield part
                    part, size_bytes = [], 0
        if part:
            yield part

    def take_packed_part(self, part: list[Any]) -> None:
        if not is_packed_part(part):
            self.take_part(part)
            return
        chunk, last = PackedChunk(*part[1:]), self._chunks.pop()
        if len(last):
            self._chunks.append(_sealed(last) if isinstance(last, list) else last)
        self._chunks.append(chunk)
        self._count += chunk.count
        self._bytes += chunk.size_bytes

    def take_part(self, part: list[Any]) -> None:
        for element in part:
            if type(element) is not bytes:
                raise TypeError("the elements of a list are bytes")
            self.push(element, at_left=False)

    def allocations(self) -> list[Sized]:
        return [*self._chunks]

    def _end(self, at_left: bool) -> list[bytes]:
        """Return the first or the last chunk, to be changed in place."""
        number = 0 if at_left else len(self._chunks) - 1
        chunk = self._chunks[number]
        if isinstance(chunk, list):
            return chunk
        opened = [*_elements(chunk)]
        self._chunks[number] = opened
        return opened if len(opened) < _TRACKED_MAX else untracked(opened)

    def _find(self, index: int) -> tuple[int, int]:
        """Return the chunk number and the offset of an element."""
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


def _frozen(elements: Sequence[bytes]) -> tuple[bytes, ...]:
    chunk = tuple(elements)
    return chunk if len(chunk) < _TRACKED_MAX else untracked(chunk)


def _sealed(elements: list[bytes]) -> Chunk:
    """Return an immutable chunk. A short list is not worth packing."""
    size_bytes = sum([len(element) for element in elements])
    if len(elements) < CHUNK_MEMBERS // 2 or size_bytes > _SHORT_BYTES_MAX * len(elements):
        return _frozen(elements)
    return PackedChunk(len(elements), size_bytes, encode_exactly(elements))


def _elements(chunk: Chunk) -> Sequence[bytes]:
    if isinstance(chunk, PackedChunk):
        elements: list[bytes] = msgspec.msgpack.decode(chunk.data)
        return elements
    return chunk


def _candidates(chunk: Chunk, value: bytes) -> Sequence[bytes]:
    """Return the elements of a chunk, or perhaps none if it lacks a value."""
    return () if isinstance(chunk, PackedChunk) and value not in chunk.data else _elements(chunk)


def _bytes_of(chunks: list[Chunk]) -> int:
    total = 0
    for chunk in chunks:
        total += chunk.size_bytes if isinstance(chunk, PackedChunk) else sum(map(len, chunk))
    return total


def _without(chunk: Sequence[bytes], value: bytes, count: int, from_left: bool) -> Chunk:
    """Return a chunk without the first or the last `count` of the elements that equal `value`."""
    places = [at for at, element in enumerate(chunk) if element == value]
    removed = set(places[:count] if from_left else places[-count:])
    return _sealed([element for at, element in enumerate(chunk) if at not in removed])


def _joined(chunks: list[Chunk]) -> list[Chunk]:
    """Return chunks without the empty ones, small neighbours put together."""
    joined: list[Chunk] = []
    for chunk in chunks:
        if joined and len(joined[-1]) + len(chunk) <= CHUNK_MEMBERS:
            joined[-1] = _sealed([*_elements(joined[-1]), *_elements(chunk)])
        elif len(chunk):
            joined.append(tuple(chunk) if isinstance(chunk, list) else chunk)
    return joined
