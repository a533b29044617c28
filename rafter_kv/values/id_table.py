"""Values by the ID of an entry of a stream, in the order of the IDs.

An ID is one integer: the milliseconds, and in the lowest 64 bits the sequence. IDs and values lie
in chunks of about a hundred, so that nothing takes long because there are a million: a chunk is
found by binary search, and what changes in it is moved within it. A fork shares the chunks, and
copies one before its first change.

Older chunks of short `bytes` are *sealed*: compressed into one object, which also removes the
repeated field names of entries. A change opens the chunk again.
"""

from __future__ import annotations

import zlib
from bisect import bisect_left, bisect_right
from collections.abc import Iterator, Sized
from functools import lru_cache
from typing import Any, Final

import msgspec

from rafter_kv.values.untracked import untracked

CHUNK_IDS_MAX: Final = 100
"""The IDs appended to one chunk, including those removed since. It equals Redis's
`stream-node-max-entries`, so that XTRIM with ~ removes the same entries."""

SEQUENCE_BITS: Final = 64
SEQUENCE_MAX: Final = (1 << SEQUENCE_BITS) - 1
ID_MAX: Final = (1 << 2 * SEQUENCE_BITS) - 1

ENTRY_BYTES: Final = 110
"""What an entry of an open chunk takes besides its value."""
_OPEN_AT_END: Final = 6
_REOPENED_MAX: Final = 4
_SEALED_BYTES_MAX: Final = 64 << 10
_COMPRESSED_BYTES_MAX: Final = 16 << 10
"""Larger chunks are sealed without compression, which would take too long."""
_SEALED_CHUNK_BYTES: Final = 250
_NOTHING: Final[list[Any]] = []


class Chunk:
    """A non-empty run of IDs and values. Only the table of its `generation` changes it."""

    __slots__ = ("_ids", "_values", "generation", "popped_id", "removed", "size_bytes")

    def __init__(
        self, generation: int, ids: list[int], values: list[Any], removed: int, size_bytes: int
    ) -> None:
        self.generation = generation
        self._ids = untracked(ids)
        self._values = untracked(values)
        self.removed = removed
        self.popped_id = 0
        """The highest ID that was popped. A node of Redis keeps it, which XTRIM with ~ shows."""
        self.size_bytes = size_bytes

    def __len__(self) -> int:
        return len(self._ids)

    @property
    def ids(self) -> list[int]:
        """The IDs in their order."""
        return self._ids

    @property
    def values(self) -> list[Any]:
        """The value of each ID."""
        return self._values

    @property
    def last_id(self) -> int:
        """The highest ID."""
        return self._ids[-1]

    @property
    def saved_bytes(self) -> int:
        """The memory that sealing has saved."""
        return 0

    def copy(self, generation: int) -> Chunk:
        """Return an equal, open chunk for the table of another generation."""
        other = Chunk(generation, [*self.ids], [*self.values], self.removed, self.size_bytes)
        other.popped_id = self.popped_id
        return other

    def allocations(self) -> list[Sized]:
        """Return the parts that are slow to free."""
        return [self._ids, self._values]


class SealedChunk(Chunk):
    """An immutable chunk. `data` is the zlib-compressed msgpack of `[IDs, values]`.

    The IDs are one string with 16 big-endian bytes for each.
    """

    __slots__ = ("_count", "_last_id", "data")

    def __init__(
        self, data: bytes, count: int, removed: int, size_bytes: int, last_id: int, popped_id: int
    ) -> None:
        super().__init__(-1, _NOTHING, _NOTHING, removed, size_bytes)
        self.data, self._count, self._last_id, self.popped_id = data, count, last_id, popped_id

    def __len__(self) -> int:
        return self._count

    @property
    def ids(self) -> list[int]:
        return _unsealed(self.data)[0]

    @property
    def values(self) -> list[Any]:
        return _unsealed(self.data)[1]

    @property
    def last_id(self) -> int:
        return self._last_id

    @property
    def saved_bytes(self) -> int:
        return ENTRY_BYTES * self._count + self.size_bytes - len(self.data) - _SEALED_CHUNK_BYTES


def _sealed(chunk: Chunk) -> SealedChunk:
    ids = b"".join([entry_id.to_bytes(16, "big") for entry_id in chunk.ids])
    level = int(chunk.size_bytes <= _COMPRESSED_BYTES_MAX)
    compressor = zlib.compressobj(level, wbits=11, memLevel=4)  # small tables are quick to set up
    data = compressor.compress(msgspec.msgpack.encode([ids, chunk.values])) + compressor.flush()
    return SealedChunk(
        data, len(chunk), chunk.removed, chunk.size_bytes, chunk.last_id, chunk.popped_id
    )


@lru_cache(maxsize=64)
def _unsealed(data: bytes) -> tuple[list[int], list[Any]]:
    ids, values = msgspec.msgpack.decode(zlib.decompress(data))
    numbers = [int.from_bytes(ids[at : at + 16], "big") for at in range(0, len(ids), 16)]
    return untracked(numbers), untracked(values)


class IdTable:
    """IDs, each with a value that is never None. Values are immutable.

    `size_bytes` is the length of those values that are bytes.
    """

    __slots__ = ("_chunks", "_count", "_generation", "_reopened", "saved_bytes", "size_bytes")

    def __init__(self, generation: int = 0) -> None:
        self._chunks: list[Chunk] = []
        self._count = 0
        # Higher than the generation of the original table and of each shared chunk.
        self._generation = generation
        self.size_bytes = self.saved_bytes = 0
        self._reopened: list[int] = _NOTHING  # an ID of each such chunk; never changed in place

    def __len__(self) -> int:
        return self._count

    @property
    def chunks(self) -> list[Chunk]:
        """The chunks in their order. For reading."""
        return self._chunks

    @property
    def first_id(self) -> int:
        """The lowest ID, 0 if there is none."""
        return self._chunks[0].ids[0] if self._count else 0

    @property
    def last_id(self) -> int:
        """The highest ID, 0 if there is none."""
        return self._chunks[-1].last_id if self._count else 0

    def items(self) -> Iterator[tuple[int, Any]]:
        """Iterate over IDs and values in their order. The table must not change meanwhile."""
        for chunk in self._chunks:
            yield from zip(chunk.ids, chunk.values, strict=True)

    def get(self, entry_id: int) -> Any:  # noqa: ANN401 - what was put
        """Return the value of an ID, None if it is not there."""
        number = self._find(entry_id)
        if number == len(self._chunks):
            return None
        chunk = self._chunks[number]
        at = bisect_left(chunk.ids, entry_id)
        return chunk.values[at] if chunk.ids[at] == entry_id else None

    def put(self, entry_id: int, value: Any) -> bool:  # noqa: ANN401 - any but None
        """Set the value of an ID; return whether the ID is new."""
        number = self._find(entry_id)
        if number == len(self._chunks):
            self._append(entry_id, value)
            return True
        chunk = self._own(number)
        at = bisect_left(chunk.ids, entry_id)
        size_bytes = _size(value)
        is_new = chunk.ids[at] != entry_id
        if is_new:
            chunk.ids.insert(at, entry_id)
            chunk.values.insert(at, value)
            self._count += 1
        else:
            size_bytes -= _size(chunk.values[at])
            chunk.values[at] = value
        chunk.size_bytes += size_bytes
        self.size_bytes += size_bytes
        if len(chunk.ids) > 2 * CHUNK_IDS_MAX:
            self._split(number)
        return is_new

    def pop(self, entry_id: int) -> Any:  # noqa: ANN401 - what was put
        """Remove an ID and return its value, None if it was not there."""
        number = self._find(entry_id)
        if number == len(self._chunks):
            return None
        ids = self._chunks[number].ids
        at = bisect_left(ids, entry_id)
        if ids[at] != entry_id:
            return None
        chunk = self._own(number)
        value = chunk.values[at]
        del chunk.ids[at], chunk.values[at]
        chunk.removed += 1
        chunk.popped_id = max(chunk.popped_id, entry_id)
        size_bytes = _size(value)
        chunk.size_bytes -= size_bytes
        self.size_bytes -= size_bytes
        self._count -= 1
        if not chunk.ids:
            del self._chunks[number]
        return value

    def remove_all(self, ids: list[int]) -> None:
        """Remove IDs that are given in their order, at least one; some may not be there."""
        gone = set(ids)
        chunks = self._chunks
        number = self._find(ids[0])
        while number < len(chunks) and chunks[number].ids[0] <= ids[-1]:
            chunk = self._own(number)
            size, size_bytes = len(chunk.ids), chunk.size_bytes
            kept = [at for at, entry_id in enumerate(chunk.ids) if entry_id not in gone]
            chunk.ids[:] = [chunk.ids[at] for at in kept]
            chunk.values[:] = [chunk.values[at] for at in kept]
            chunk.size_bytes = sum([_size(value) for value in chunk.values])
            chunk.removed += size - len(kept)
            self._count -= size - len(kept)
            self.size_bytes -= size_bytes - chunk.size_bytes
            if kept:
                number += 1
            else:
                del chunks[number]

    def trim(self, keep: int, below: int, limit: int, is_exact: bool) -> list[Sized]:
        """Remove the IDs under `below`, lowest first, and leave at least `keep`.

        If it is not exact, only whole chunks go, and up to `limit` IDs unless that is 0. Returns
        the removed chunks, so that they can be freed one by one.
        """
        chunks = self._chunks
        left, removed, whole = self._count, 0, 0
        for number in range(self._find(below)):
            chunk = chunks[number]
            size = len(chunk)
            if left - size < keep or (limit and removed + size > limit):
                break
            if not is_exact and chunk.popped_id >= below:
                break
            whole += 1
            removed += size
            left -= size
            self.size_bytes -= chunk.size_bytes
            self.saved_bytes -= chunk.saved_bytes
        parts: list[Any] = chunks[:whole]
        del chunks[:whole]
        self._count = left
        if is_exact and left > keep and chunks[0].ids[0] < below:
            chunk = self._own(0)
            end = min(left - keep, bisect_left(chunk.ids, below))
            size_bytes = sum([_size(value) for value in chunk.values[:end]])
            del chunk.ids[:end], chunk.values[:end]
            chunk.removed += end
            chunk.size_bytes -= size_bytes
            self.size_bytes -= size_bytes
            self._count -= end
        return parts

    def between(self, first: int, last: int, count: int = 0) -> tuple[list[int], list[Any]]:
        """Return the IDs from `first` to `last` with their values: `count` of them, 0 for all."""
        ids: list[int] = []
        values: list[Any] = []
        if first > last:
            return ids, values
        for number in range(self._find(first), len(self._chunks)):
            chunk = self._chunks[number]
            size = len(chunk.ids)
            begin = 0 if chunk.ids[0] >= first else bisect_left(chunk.ids, first)
            end = size if chunk.ids[-1] <= last else bisect_right(chunk.ids, last)
            if count:
                end = min(end, begin + count - len(ids))
            ids += chunk.ids[begin:end]
            values += chunk.values[begin:end]
            if end < size or len(ids) == count:
                break
        return ids, values

    def between_backwards(
        self, first: int, last: int, count: int = 0
    ) -> tuple[list[int], list[Any]]:
        """Like `between`, in reverse order."""
        ids: list[int] = []
        values: list[Any] = []
        if first > last or not self._count:
            return ids, values
        for number in range(min(self._find(last), len(self._chunks) - 1), -1, -1):
            chunk = self._chunks[number]
            begin = 0 if chunk.ids[0] >= first else bisect_left(chunk.ids, first)
            end = len(chunk.ids) if chunk.ids[-1] <= last else bisect_right(chunk.ids, last)
            if count:
                begin = max(begin, end - count + len(ids))
            ids += chunk.ids[begin:end][::-1]
            values += chunk.values[begin:end][::-1]
            if begin > 0 or len(ids) == count:
                break
        return ids, values

    def fork(self, generation: int) -> IdTable:
        """Return a copy-on-write clone, which replaces this table for writes.

        `generation` must be higher than this table's. Copies one pointer per chunk.
        """
        other = IdTable(generation)
        other._chunks = self._chunks.copy()
        other._count = self._count
        other.size_bytes, other.saved_bytes = self.size_bytes, self.saved_bytes
        other._reopened = self._reopened
        return other

    def begin_chunk(self, removed: int, popped_id: int = 0) -> None:
        """Append a chunk with a count of removed IDs. The next call must be `restore`."""
        self._seal(len(self._chunks) - _OPEN_AT_END)
        self._chunks.append(Chunk(self._generation, [], [], removed, 0))
        self._chunks[-1].popped_id = popped_id

    def restore_sealed(self, chunk: SealedChunk) -> None:
        """Append a chunk. Raises ValueError if it is not above all others."""
        if chunk.last_id <= self.last_id or not len(chunk):
            raise ValueError(f"the ID {chunk.last_id} is out of order")
        self._chunks.append(chunk)
        self._count += len(chunk)
        self.size_bytes += chunk.size_bytes
        self.saved_bytes += chunk.saved_bytes

    def restore(self, entry_id: int, value: Any) -> None:  # noqa: ANN401 - any but None
        """Put an ID into the last chunk. Raises ValueError if it is not above all others."""
        if not len(self._chunks):
            raise ValueError(f"the ID {entry_id} is in no chunk")
        chunk = self._own(len(self._chunks) - 1)
        before = chunk.ids[-1] if chunk.ids else -1
        if before < 0 and len(self._chunks) > 1:
            before = self._chunks[-2].last_id
        if not before < entry_id <= ID_MAX:
            raise ValueError(f"the ID {entry_id} is out of order")
        self._add(chunk, entry_id, value)

    def allocations(self) -> list[Sized]:
        """Return the chunks, so that they can be freed one by one."""
        return [*self._chunks]

    def _find(self, entry_id: int) -> int:
        """Return the index of the first chunk that ends at or above an ID, or the chunk count."""
        if entry_id > self.last_id:
            return len(self._chunks)
        return bisect_left(self._chunks, entry_id, key=_last_id)

    def _append(self, entry_id: int, value: Any) -> None:  # noqa: ANN401 - any but None
        """Put an ID that is above all others."""
        chunks = self._chunks
        last = len(chunks) - 1
        if last < 0 or len(chunks[last]) + chunks[last].removed >= CHUNK_IDS_MAX:
            self.begin_chunk(0)
            last += 1
        self._add(self._own(last), entry_id, value)

    def _add(self, chunk: Chunk, entry_id: int, value: Any) -> None:  # noqa: ANN401 - any but None
        size_bytes = _size(value)
        chunk.ids.append(entry_id)
        chunk.values.append(value)
        chunk.size_bytes += size_bytes
        self.size_bytes += size_bytes
        self._count += 1

    def _own(self, number: int) -> Chunk:
        """Return a chunk that no fork shares."""
        chunk = self._chunks[number]
        if chunk.generation != self._generation:
            if isinstance(chunk, SealedChunk) and number:  # trimming keeps changing the first
                if len(self._reopened) == _REOPENED_MAX:
                    self._seal(self._find(self._reopened[0]))
                self._reopened = [*self._reopened[1 - _REOPENED_MAX :], chunk.ids[0]]
            self.saved_bytes -= chunk.saved_bytes
            chunk = chunk.copy(self._generation)
            self._chunks[number] = chunk
        return chunk

    def _seal(self, number: int) -> None:
        """Seal a chunk, if it exists and is suitable."""
        if 0 <= number < len(self._chunks):
            chunk = self._chunks[number]
            if 0 < chunk.size_bytes <= _SEALED_BYTES_MAX and not isinstance(chunk, SealedChunk):
                self._chunks[number] = _sealed(chunk)
                self.saved_bytes += self._chunks[number].saved_bytes

    def _split(self, number: int) -> None:
        """Move the second half of a chunk to a new chunk."""
        chunk = self._own(number)
        middle = len(chunk.ids) // 2
        ids, values = chunk.ids[middle:], chunk.values[middle:]
        del chunk.ids[middle:], chunk.values[middle:]
        size_bytes = sum([_size(value) for value in values])
        chunk.size_bytes -= size_bytes
        self._chunks.insert(number + 1, Chunk(self._generation, ids, values, 0, size_bytes))


def _last_id(chunk: Chunk) -> int:
    return chunk.last_id


def _size(value: Any) -> int:  # noqa: ANN401 - what was put
    return len(value) if isinstance(value, bytes) else 0
