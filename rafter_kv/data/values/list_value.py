"""A list: elements in their order, quick at both ends.

The elements lie in chunks of some CHUNK_MEMBERS. Only the first and the last chunk are lists; those
between are tuples or, if their elements are short, one `packed_array`. So a fork shares nearly all.
The ends of an idle list are arrays too, which the first few commands change in place. A long list
that scripts write keeps its ends short, since each script copies them.

Chunk boundaries are not replicated state: they may differ between replicas.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence, Sized
from itertools import chain
from typing import Any, Final, TypeAlias

from rafter_core.slices import Incremental, as_list
from rafter_kv.costs import COMPARED_PER_STEP
from rafter_kv.data.values import packed_array
from rafter_kv.data.values.bucket import IN_PLACE_BYTES_MAX, USES_MAX
from rafter_kv.data.values.collection import (
    PACKED_MEMBERS_MAX,
    PART_BYTES,
    PART_ITEMS,
    Collection,
    is_packed_part,
)
from rafter_kv.data.values.columns import encode_exactly
from rafter_kv.data.values.packed_array import (
    OF_LIST,
    PACKED_BYTES_MAX,
    as_dense,
    as_plain,
    decode,
    item_for,
    spliced,
)
from rafter_kv.data.values.relocation import Relocation, relocated, relocating_strings
from rafter_kv.data.values.untracked import untracked
from rafter_kv.results import PAGE_VALUES, as_pages


class PackedChunk:
    """`count` elements of `size_bytes` in all, as a `packed_array`."""

    __slots__ = ("count", "data", "size_bytes")

    def __init__(self, count: int, size_bytes: int, data: bytes) -> None:
        self.count, self.size_bytes, self.data = count, size_bytes, data

    def __len__(self) -> int:
        return self.count

    def __iter__(self) -> Iterator[bytes]:
        return iter(_elements(self))

    def offset(self, index: int) -> int:
        """Return where an element begins in `data`, or the end."""
        if index == self.count:
            return len(self.data)
        return packed_array.skip(self.data, packed_array.first_offset(self.data), index)

    def between(self, start: int, stop: int) -> list[bytes]:
        """Return a slice."""
        count, begin = min(stop, self.count) - start, self.offset(start)
        end = len(self.data) if stop >= self.count else packed_array.skip(self.data, begin, count)
        return packed_array.strings_between(self.data, begin, end, count)

    def indexes(self, value: bytes) -> list[int]:
        """Return the indexes of the elements that equal `value`."""
        data, found = self.data, list[int]()
        item = item_for(data, value) if len(value) <= self.size_bytes else b""
        if item and item in data:
            at, index = self.offset(0), 0
            while (match := packed_array.find(data, at, item, False)) >= 0:
                index += packed_array.count_between(data, at, match)
                found.append(index)
                at, index = match + len(item), index + 1
        return found

    def has_room(self, value: bytes) -> bool:
        """Return whether it stays a valid chunk with another element."""
        bytes_max = max(PACKED_BYTES_MAX, _SHORT_BYTES_MAX * self.count)
        return self.count + 1 < 2 * CHUNK_MEMBERS and self.size_bytes + len(value) <= bytes_max

    def inserted(self, index: int, value: bytes) -> PackedChunk:
        """Return a chunk with an element before an index."""
        at = self.offset(index)
        data = spliced(self.data, at, at, item_for(self.data, value), 1, len(value))
        return PackedChunk(self.count + 1, self.size_bytes + len(value), data)

    def replaced(self, index: int, value: bytes) -> PackedChunk:
        """Return a chunk with another element at an index."""
        at = self.offset(index)
        growth = len(value) - len(packed_array.string_at(self.data, at))
        end = packed_array.end_of(self.data, at)
        data = spliced(self.data, at, end, item_for(self.data, value), 0, growth)
        return PackedChunk(self.count, self.size_bytes + growth, data)

    def without(self, start: int, count: int) -> tuple[PackedChunk, list[bytes]]:
        """Return a chunk without some elements, and those."""
        begin = self.offset(start)
        end = packed_array.skip(self.data, begin, count)
        removed: list[bytes] = packed_array.strings_between(self.data, begin, end, count)
        length = _length_of(removed)
        data = spliced(self.data, begin, end, b"", -count, -length)
        return PackedChunk(self.count - count, self.size_bytes - length, data), removed


Chunk: TypeAlias = list[bytes] | tuple[bytes, ...] | PackedChunk

CHUNK_MEMBERS: Final = 512
"""Elements in a chunk between the ends, nearly; a chunk has less than twice as many."""

_SHORT_END_MEMBERS: Final = 32
"""A short end is cut back to this length when it has grown to twice as much."""
_TRACKED_MAX: Final = 16
"""A chunk is `untracked` from this length on; for a short queue that does not pay off."""

EMPTY_BYTES: Final = 240
ELEMENT_BYTES: Final = 48
"""The memory overhead per element."""
_PACKED_ELEMENT_BYTES: Final = 3
_CHUNK_BYTES: Final = 130
_SHORT_BYTES_MAX: Final = 128
"""A chunk is packed if its elements have up to this length on average."""
_CHUNK_PART: Final = "chunk"


class ListValue(Collection):
    """Elements, all bytes, at the indexes 0 to len - 1. Indexes are never negative here."""

    __slots__ = ("_bytes", "_chunks", "_count", "_is_drafted", "_uses")

    def __init__(self, elements: Iterable[bytes] = ()) -> None:
        super().__init__()
        # None is empty, but for a single one.
        self._chunks: list[Chunk] = [[]]
        self._count = 0
        self._bytes = 0
        self._uses = 0  # changes of packed ends
        self._is_drafted = False
        for element in elements:
            self.push(element, at_left=False)

    def __len__(self) -> int:
        return self._count

    @property
    def size_bytes(self) -> int:
        return EMPTY_BYTES + ELEMENT_BYTES * self._count + self._bytes

    @property
    def memory_bytes(self) -> int:
        chunks = self._chunks
        if self._bytes > _SHORT_BYTES_MAX * self._count:
            return self.size_bytes
        packed = self._count - _loose_count(chunks[0])
        if len(chunks) > 1:
            packed -= _loose_count(chunks[-1])
        saved_bytes = (ELEMENT_BYTES - _PACKED_ELEMENT_BYTES) * packed
        return self.size_bytes - saved_bytes + _CHUNK_BYTES * (len(chunks) - 1)

    @property
    def is_packable(self) -> bool:
        return self._count <= PACKED_MEMBERS_MAX and self._bytes <= PACKED_BYTES_MAX

    @property
    def is_in_place(self) -> bool:
        return isinstance(self._chunks[0], PackedChunk)

    @property
    def needs_rest(self) -> bool:
        return self._bytes <= _SHORT_BYTES_MAX * self._count or self.is_packable

    def as_array(self) -> bytes | None:
        chunk = self._chunks[0]
        if isinstance(chunk, PackedChunk) and len(self._chunks) == 1:
            return chunk.data
        return encode_exactly(self.range(0, self._count)) if self._count else None

    def take_array(self, data: bytes) -> bool:
        if len(data) > IN_PLACE_BYTES_MAX:
            return False
        self._count = packed_array.count_of(data)
        self._bytes = packed_array.string_bytes(
            data, packed_array.first_offset(data), self._count, 0
        )
        self._chunks[0] = PackedChunk(self._count, self._bytes, data)
        return True

    def compact(self) -> None:
        self._uses = 0
        for number in (0, -1):
            chunk = self._chunks[number]
            if not isinstance(chunk, PackedChunk):
                self._chunks[number] = _sealed([*chunk])

    def push(self, value: bytes, at_left: bool) -> None:
        """Add an element at either end."""
        if self._is_drafted:
            self._shorten_end(at_left)
        self._count += 1
        self._bytes += len(value)
        packed = self._packed_end(at_left)
        if packed is not None:
            if packed.has_room(value) and packed.size_bytes < PACKED_BYTES_MAX:
                index = 0 if at_left else packed.count
                self._chunks[0 if at_left else -1] = packed.inserted(index, value)
                return
            self._chunks.insert(0 if at_left else len(self._chunks), [])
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
        if self._is_drafted:
            self._shorten_end(at_left)
        packed = self._packed_end(at_left)
        if packed is not None and packed.count > 1:
            kept, (value,) = packed.without(0 if at_left else packed.count - 1, 1)
            self._chunks[0 if at_left else -1] = kept
            self._count -= 1
            self._bytes -= len(value)
            return value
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
        if self._is_drafted:
            self._shorten_end(at_left)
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
        packed = self._packed_end(at_left) if rest else None
        if packed is not None:
            kept, elements = packed.without(0 if at_left else packed.count - rest, rest)
            chunks[0 if at_left else -1] = kept
            removed.insert(len(removed) if at_left else 0, elements)
        elif rest:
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
        return _between(self._chunks[number], offset, offset + 1)[0]

    def put(self, index: int, value: bytes) -> None:
        number, offset = self._find(index)
        chunk = self._chunks[number]
        if isinstance(chunk, PackedChunk) and chunk.has_room(value):
            changed = self._chunks[number] = chunk.replaced(offset, value)
            self._bytes += changed.size_bytes - chunk.size_bytes
            return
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
        self._count += 1
        self._bytes += len(value)
        packed = self._chunks[number]
        if isinstance(packed, PackedChunk) and packed.has_room(value):
            self._chunks[number] = packed.inserted(offset, value)
            return
        chunk = [*_elements(packed)]
        chunk.insert(offset, value)
        if len(chunk) < 2 * CHUNK_MEMBERS:
            self._chunks[number] = _sealed(chunk)
        else:
            left, right = chunk[:CHUNK_MEMBERS], chunk[CHUNK_MEMBERS:]
            self._chunks[number : number + 1] = [_sealed(left), _sealed(right)]

    def remove(self, value: bytes, count: int, from_left: bool) -> Incremental[int]:
        """Remove the first or the last `count` elements that equal `value`; return how many."""
        if self._is_drafted:
            self._shorten_end(from_left)
        chunks = self._chunks
        rest = count
        changed: list[int] = []
        for step in range(len(chunks)):
            number = step if from_left else len(chunks) - 1 - step
            chunk = chunks[number]
            if rest == 1 and not step and self._is_cheap_to_open(chunk):
                chunk = self._end(from_left)
            if isinstance(chunk, list) and rest == 1 and len(chunk) > 1:  # a queue in use
                at = 0 if from_left else len(chunk) - 1
                while 0 <= at < len(chunk) and chunk[at] != value:
                    at += 1 if from_left else -1
                if 0 <= at < len(chunk):
                    del chunk[at]
                    rest = 0
                    break
                yield len(chunk) // COMPARED_PER_STEP
                continue
            indexes = _indexes(chunk, value)
            found = min(len(indexes), rest)
            if found:
                chunks[number] = _without(chunk, indexes[:found] if from_left else indexes[-found:])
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
        result: list[Any] = [*_between(self._chunks[number], offset, offset + end - begin)]
        while len(result) < end - begin:
            number += 1
            result += _between(self._chunks[number], 0, end - begin - len(result))
        return result

    def between(self, begin: int, end: int) -> Iterator[bytes]:
        """Iterate over the same elements. The list must not change meanwhile."""
        return chain.from_iterable(self.pages(begin, end))

    def pages(self, begin: int, end: int) -> Iterator[list[bytes]]:
        """Like `between`, in the pages of a reply."""
        number, offset = self._find(begin)
        left = end - begin
        while left:
            chunk = self._chunks[number]
            stop = min(len(chunk), offset + min(left, PAGE_VALUES))
            yield from _pages_in(chunk, offset, stop)
            left -= stop - offset
            number, offset = (number, stop) if stop < len(chunk) else (number + 1, 0)

    def positions(self, value: bytes, from_left: bool, length_max: int) -> Iterator[list[int]]:
        """Yield for each chunk, from one end on, the indexes of the elements that equal `value`.

        Looks at `length_max` elements at most. The list must not change meanwhile.
        """
        looked = 0
        for chunk in self._chunks if from_left else reversed(self._chunks):
            if looked >= length_max:
                return
            indexes = _indexes(chunk, value)
            if not from_left:
                indexes = [len(chunk) - 1 - index for index in reversed(indexes)]
            found = [looked + index for index in indexes if looked + index < length_max]
            yield found if from_left else [self._count - 1 - at for at in found]
            looked += len(chunk)

    def fork(self) -> ListValue:
        other = ListValue()
        other._chunks = chunks = self._chunks.copy()
        for number in (0, -1):
            if isinstance(chunks[number], list):
                chunks[number] = _frozen(_elements(chunks[number]))
        other._count, other._bytes = self._count, self._bytes
        return other

    def draft(self) -> ListValue:
        """Return a fork for uncommitted writes. The next changes make further drafts cheap."""
        other = self.fork()
        self._is_drafted = other._is_drafted = self._count >= 2 * CHUNK_MEMBERS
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
                yield [_CHUNK_PART, chunk.count, chunk.size_bytes, as_plain(chunk.data)]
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
        _, count, size_bytes, data = part
        chunk, last = PackedChunk(count, size_bytes, as_dense(data, OF_LIST)), self._chunks.pop()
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

    def relocating(self) -> Relocation:
        number = 0
        while number < len(self._chunks):
            chunk = self._chunks[number]
            if isinstance(chunk, PackedChunk):
                chunk.data = relocated(chunk.data)
            elif isinstance(chunk, list):
                yield from relocating_strings(chunk)
            else:
                self._chunks[number] = _frozen([relocated(each) for each in chunk])
            number += 1
            yield None

    def allocations(self) -> list[Sized]:
        return [*self._chunks]

    def _shorten_end(self, at_left: bool) -> None:
        """Divide the first or the last chunk if it is long. The rest may join its neighbour."""
        chunks = self._chunks
        chunk = chunks[0 if at_left else -1]
        if len(chunk) < 2 * _SHORT_END_MEMBERS or self._count < 2 * CHUNK_MEMBERS:
            return
        rest, end = _divided(chunk, at_left)
        inner, count = chunks[1 if at_left else -2] if len(chunks) > 1 else None, 1
        if inner is not None and len(inner) + len(rest) <= CHUNK_MEMBERS:
            rest, count = _merged(rest, inner) if at_left else _merged(inner, rest), 2
        if at_left:
            chunks[:count] = [untracked(end), rest]
        else:
            chunks[-count:] = [rest, untracked(end)]

    def _is_cheap_to_open(self, chunk: Chunk) -> bool:
        is_short_end = self._is_drafted and len(chunk) < 2 * _SHORT_END_MEMBERS
        return is_short_end or isinstance(chunk, tuple)

    def _packed_end(self, at_left: bool) -> PackedChunk | None:
        """Return the first or the last chunk, if the next change should leave it packed."""
        chunk = self._chunks[0 if at_left else -1]
        if not isinstance(chunk, PackedChunk) or self._uses > USES_MAX:
            return None
        self._uses += 1
        return chunk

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
    size_bytes = _length_of(elements)
    if len(elements) < _TRACKED_MAX or size_bytes > _SHORT_BYTES_MAX * len(elements):
        return _frozen(elements)
    return PackedChunk(len(elements), size_bytes, as_dense(encode_exactly(elements), OF_LIST))


def _length_of(elements: list[bytes]) -> int:
    length = 0
    for element in elements:
        length += len(element)
    return length


def _elements(chunk: Chunk) -> Sequence[bytes]:
    if isinstance(chunk, PackedChunk):
        elements: list[bytes] = decode(chunk.data)
        return elements
    return chunk


def _between(chunk: Chunk, start: int, stop: int) -> Sequence[bytes]:
    return chunk.between(start, stop) if isinstance(chunk, PackedChunk) else chunk[start:stop]


def _pages_in(chunk: Chunk, start: int, stop: int) -> Iterable[list[bytes]]:
    """Return a slice of a chunk as pages of a reply."""
    if isinstance(chunk, PackedChunk):
        return as_pages(chunk.between(start, stop), chunk.size_bytes)
    elements = as_list(chunk[start:stop])
    return as_pages(elements, _length_of(elements))


def _loose_count(chunk: Chunk) -> int:
    return 0 if isinstance(chunk, PackedChunk) else len(chunk)


def _indexes(chunk: Chunk, value: bytes) -> list[int]:
    if isinstance(chunk, PackedChunk):
        return chunk.indexes(value)
    found, index = list[int](), -1
    for _ in range(chunk.count(value)):
        index = chunk.index(value, index + 1)
        found.append(index)
    return found


def _bytes_of(chunks: list[Chunk]) -> int:
    total = 0
    for chunk in chunks:
        total += chunk.size_bytes if isinstance(chunk, PackedChunk) else _length_of(as_list(chunk))
    return total


def _without(chunk: Chunk, indexes: list[int]) -> Chunk:
    """Return a chunk without the elements at some indexes."""
    if isinstance(chunk, PackedChunk) and len(indexes) == 1:
        return chunk.without(indexes[0], 1)[0]
    elements = [*_elements(chunk)]
    for index in reversed(indexes):
        del elements[index]
    return _sealed(elements)


def _divided(chunk: Chunk, at_left: bool) -> tuple[Chunk, list[bytes]]:
    """Return a chunk without a short end, and that end."""
    start = 0 if at_left else len(chunk) - _SHORT_END_MEMBERS
    if isinstance(chunk, PackedChunk):
        kept, end = chunk.without(start, _SHORT_END_MEMBERS)
        return kept, end
    elements = [*_elements(chunk)]
    end = elements[start : start + _SHORT_END_MEMBERS]
    del elements[start : start + _SHORT_END_MEMBERS]
    return _sealed(elements), end


def _merged(left: Chunk, right: Chunk) -> Chunk:
    if (
        isinstance(left, PackedChunk)
        and isinstance(right, PackedChunk)
        and packed_array.is_dense(left.data) == packed_array.is_dense(right.data)
    ):
        at, items = len(left.data), right.data[right.offset(0) :]
        data = spliced(left.data, at, at, items, right.count, right.size_bytes)
        return PackedChunk(left.count + right.count, left.size_bytes + right.size_bytes, data)
    return _sealed([*_elements(left), *_elements(right)])


def _joined(chunks: list[Chunk]) -> list[Chunk]:
    """Return chunks without the empty ones, small neighbours put together."""
    joined: list[Chunk] = []
    for chunk in chunks:
        if joined and 0 < len(chunk) <= CHUNK_MEMBERS - len(joined[-1]):
            joined[-1] = _merged(joined[-1], chunk)
        elif len(chunk):
            joined.append(tuple(chunk) if isinstance(chunk, list) else chunk)
    return joined
