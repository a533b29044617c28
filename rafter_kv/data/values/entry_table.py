"""The entries of a stream, in chunks that are found by binary search.

A fork shares the chunks, and copies one before its first change.
"""

from __future__ import annotations

from bisect import bisect_right
from collections.abc import Iterator, Sized
from typing import TypeAlias

from rafter_kv.data.values.entry_chunk import EntryChunk, has_names
from rafter_kv.data.values.id_table import ID_MAX, ZERO_ID, SplitId, split_id
from rafter_kv.data.values.relocation import Relocation, fill_free_lists, relocated_number

Entries: TypeAlias = tuple[list[int], list[list[bytes]]]
"""IDs, and for each the names and values of its entry in turn."""
Span: TypeAlias = tuple[EntryChunk, int, int]
"""The entries of a chunk from one index up to another."""


def count_in(spans: list[Span]) -> int:
    """Count the entries of some spans."""
    count = 0
    for _, begin, end in spans:
        count += end - begin
    return count


class EntryTable:
    """Entries by ID. `size_bytes` and `memory_bytes` are the sums of those of the chunks."""

    __slots__ = (
        "_bases",
        "_count",
        "_generation",
        "_last",
        "chunk_bytes_max",
        "chunks",
        "memory_bytes",
        "size_bytes",
    )

    def __init__(self, generation: int = 0) -> None:
        self.chunks: list[EntryChunk] = []
        """In their order, and none empty. For reading."""
        self._last = ZERO_ID
        self.size_bytes = self.memory_bytes = 0
        self.chunk_bytes_max = 0
        """No chunk, and so no entry, has a higher nominal size. It differs between replicas."""
        self._bases: list[int] = []
        self._count = 0
        # Higher than the generation of the original table and of each shared chunk.
        self._generation = generation

    def __len__(self) -> int:
        return self._count

    @property
    def first_id(self) -> int:
        """The lowest ID, 0 if there is none."""
        return self.chunks[0].id_at(0) if self._count else 0

    @property
    def last_id(self) -> int:
        """The highest ID, 0 if there is none."""
        return self._last.whole

    def items(self) -> Iterator[tuple[int, list[bytes]]]:
        """Iterate over IDs and fields in their order. The table must not change meanwhile."""
        for chunk in self.chunks:
            for at in range(len(chunk)):
                yield chunk.id_at(at), chunk.fields_at(at)

    def has(self, entry_id: int) -> bool:
        """Return whether an entry exists."""
        number = bisect_right(self._bases, entry_id) - 1
        return number >= 0 and self.chunks[number].find(entry_id) >= 0

    def get(self, entry_id: int) -> list[bytes] | None:
        """Return the fields of an entry, None if it does not exist."""
        number = bisect_right(self._bases, entry_id) - 1
        at = -1 if number < 0 else self.chunks[number].find(entry_id)
        return None if at < 0 else self.chunks[number].fields_at(at)

    def between(self, first: int, last: int, count: int = 0) -> Entries:
        """Return the entries from `first` to `last`: `count` of them, 0 for all."""
        ids: list[int] = []
        fields: list[list[bytes]] = []
        for chunk, begin, end in self.spans(first, last, count):
            ids += [chunk.id_of(key) for key in chunk.keys_between(begin, end)]
            fields += chunk.fields_between(begin, end)
        return ids, fields

    def spans(self, first: int, last: int, count: int) -> list[Span]:
        """Return where the entries of `between` are, without reading them."""
        spans: list[Span] = []
        if first > last or first > self.last_id:
            return spans
        left, is_to_end = count or self._count, last >= self.last_id
        for number in range(self._number_of(first), len(self.chunks)):
            chunk, size = self.chunks[number], len(self.chunks[number])
            begin = 0 if spans else chunk.index_of(first)
            end = min(size if is_to_end else chunk.index_of(last + 1), begin + left)
            if begin < end:
                spans.append((chunk, begin, end))
                left -= end - begin
            if end < size or not left:
                break
        return spans

    def spans_backwards(self, first: int, last: int, count: int) -> list[Span]:
        """Like `spans`, for the highest IDs, and in reverse order."""
        spans: list[Span] = []
        left = count or self._count
        for number in range(bisect_right(self._bases, last) - 1, -1, -1):
            chunk = self.chunks[number]
            end = len(chunk) if spans or last >= self.last_id else chunk.index_of(last + 1)
            begin = max(chunk.index_of(first), end - left)
            if begin < end:
                spans.append((chunk, begin, end))
                left -= end - begin
            if begin or not left:
                break
        return spans

    def count_between(self, first: int, last: int, count_max: int) -> int:
        """Count the entries from `first` to `last`, up to a limit."""
        return count_in(self.spans(first, last, count_max)) if count_max > 0 else 0

    def next_chunk(self, first: int) -> EntryChunk | None:
        """Return the chunk with the first entry that is not below an ID."""
        if first > self.last_id or not self._count:
            return None
        number = self._number_of(first)
        chunk = self.chunks[number]
        return chunk if chunk.index_of(first) < len(chunk) else self.chunks[number + 1]

    def append(self, entry_id: SplitId, fields: list[bytes]) -> None:
        """Add an entry above all others."""
        if not self._count or self.chunks[-1].is_full:
            self.begin_chunk(entry_id.whole, fields)
        chunk = self._take(len(self.chunks) - 1)
        chunk.append(entry_id, fields)
        self._count_in(chunk)
        self._last = entry_id

    def pop(self, entry_id: int) -> bool:
        """Delete an entry; return whether it existed."""
        number = bisect_right(self._bases, entry_id) - 1
        at = -1 if number < 0 else self.chunks[number].find(entry_id)
        if at < 0:
            return False
        chunk = self._take(number)
        chunk.delete(at, at + 1)
        chunk.popped_id = max(chunk.popped_id, entry_id)
        if len(chunk):
            self._count_in(chunk)
        else:
            del self.chunks[number], self._bases[number]
        if entry_id == self.last_id:
            self._last = split_id(self.chunks[-1].id_at(-1)) if self._count else ZERO_ID
        return True

    def trim(self, keep: int, below: int, limit: int, is_exact: bool) -> list[Sized]:
        """Remove the IDs under `below`, lowest first, and leave at least `keep`.

        If it is not exact, only whole chunks go, and up to `limit` IDs unless that is 0. Returns
        the removed chunks, so that they can be freed one by one.
        """
        chunks, before = self.chunks, self._count
        parts: list[Sized] = []
        for chunk in chunks:
            size = len(chunk)
            if self._count - size < keep or (limit and before - self._count + size > limit):
                break
            if below <= ID_MAX and (
                chunk.id_at(-1) >= below or (not is_exact and chunk.popped_id >= below)
            ):
                break
            parts.append(chunk)
            self._count_out(chunk)
        if parts:
            del chunks[: len(parts)], self._bases[: len(parts)]
        if is_exact and self._count > keep:
            end = min(self._count - keep, chunks[0].index_of(below))
            if end:
                chunk = self._take(0)
                chunk.delete(0, end)
                self._count_in(chunk)
        if not self._count:
            self._last = ZERO_ID
        return parts

    def fork(self, generation: int) -> EntryTable:
        """Return a copy-on-write clone, which replaces this table for writes.

        `generation` must be higher than this table's. Copies two pointers per chunk.
        """
        other = EntryTable(generation)
        other.chunks, other._bases = self.chunks.copy(), self._bases.copy()
        other._count, other._last = self._count, self._last
        other.size_bytes, other.memory_bytes = self.size_bytes, self.memory_bytes
        other.chunk_bytes_max = self.chunk_bytes_max
        return other

    def begin_chunk(self, entry_id: int, fields: list[bytes]) -> EntryChunk:
        """Add an empty chunk for an entry. The next call must `append` it."""
        names: list[bytes] = []
        if self._count:
            last = self._take(len(self.chunks) - 1)
            last.compress()
            self._count_in(last)
            names = last.names
        if not has_names(fields, names):
            names = [b"" if at & 1 else fields[at] for at in range(len(fields))]
        chunk = EntryChunk(self._generation, entry_id, names)
        self._add(chunk)
        return chunk

    def restore(self, entry_id: int, fields: list[bytes], removed: int, popped_id: int) -> None:
        """Append an entry of a snapshot. It begins a chunk unless `removed` is negative.

        Raises ValueError if it is out of order.
        """
        added = split_id(entry_id)
        if not 0 <= entry_id <= ID_MAX or (self._count and not added.is_above(self._last)):
            raise ValueError(f"the ID {entry_id} is out of order")
        if removed < 0 and not self._count:
            raise ValueError(f"the ID {entry_id} is in no chunk")
        if removed < 0:
            self.append(added, fields)
            return
        chunk = self.begin_chunk(entry_id, fields)
        self._count_out(chunk)
        chunk.append(added, fields)
        chunk.removed, chunk.popped_id, self._last = removed, popped_id, added
        self._count_in(chunk)

    def restore_chunk(self, chunk: EntryChunk) -> None:
        """Append a chunk of a snapshot. Raises ValueError if it is out of order."""
        if chunk.base_id <= self.last_id:
            raise ValueError(f"the ID {chunk.base_id} is out of order")
        self._add(chunk)
        self._last = split_id(chunk.id_at(-1))

    def relocating(self) -> Relocation:
        """Move the chunks of a new fork in memory."""
        self._last, number = split_id(self.last_id), 0
        while number < len(self.chunks):
            chunk = self._take(number)
            self._count_in(chunk)
            fill_free_lists()
            self._bases[number] = chunk.base_id = relocated_number(chunk.base_id)
            yield from chunk.relocating()
            number += 1

    def allocations(self) -> list[Sized]:
        """Return the chunks, so that they can be freed one by one."""
        return [*self.chunks]

    def _number_of(self, entry_id: int) -> int:
        return max(0, bisect_right(self._bases, entry_id) - 1)

    def _add(self, chunk: EntryChunk) -> None:
        self.chunks.append(chunk)
        self._bases.append(chunk.base_id)
        self._count_in(chunk)

    def _take(self, number: int) -> EntryChunk:
        """Return a chunk that no fork shares. Call `_count_in` after changing it."""
        chunk = self.chunks[number]
        self._count_out(chunk)
        if chunk.generation != self._generation:
            chunk = chunk.copy(self._generation)
            self.chunks[number] = chunk
        return chunk

    def _count_in(self, chunk: EntryChunk) -> None:
        self._count += len(chunk)
        self.size_bytes += chunk.size_bytes
        self.chunk_bytes_max = max(self.chunk_bytes_max, chunk.size_bytes)
        self.memory_bytes += chunk.memory_bytes

    def _count_out(self, chunk: EntryChunk) -> None:
        self._count -= len(chunk)
        self.size_bytes -= chunk.size_bytes
        self.memory_bytes -= chunk.memory_bytes
