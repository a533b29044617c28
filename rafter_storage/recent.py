"""A cache of the newest entries of a group, bounded in bytes.

The state machine, and followers that nearly keep up, read only these entries, so normally the disk
is not read at all. The cache always ends at the last index of the log: if the log is truncated, the
cache is truncated in the same call.
"""

from collections import deque
from collections.abc import Sequence
from typing import Final

from rafter_core.entries import Entry

# The memory that an entry takes beside its payload: a tuple, two ints, the header of the bytes.
ENTRY_OVERHEAD_BYTES: Final = 200


class RecentEntries:
    """A suffix of one group's log. Owner thread only.

    Entries are counted and evicted in the batches in which they were appended, because counting
    single entries would take longer than everything else here.
    """

    __slots__ = ("_batches", "_bytes", "_bytes_max", "_entries", "first_index")

    def __init__(self, bytes_max: int, last_index: int = 0) -> None:
        self.first_index = last_index + 1
        self._entries: list[Entry] = []
        # (first index, bytes) of each batch, in order.
        self._batches: deque[tuple[int, int]] = deque()
        self._bytes = 0
        self._bytes_max = bytes_max

    def __len__(self) -> int:
        return len(self._entries)

    @property
    def size_bytes(self) -> int:
        """About how much memory the entries take."""
        return self._bytes

    def restart(self, last_index: int) -> None:
        """Remove all entries; the next entry has the index `last_index + 1` or a lower one."""
        self._entries.clear()
        self._batches.clear()
        self._bytes = 0
        self.first_index = last_index + 1

    def append(self, entries: Sequence[Entry], size_bytes: int) -> None:
        """Add entries, replacing those from their first index on.

        `size_bytes` is at least the size of their payloads. The oldest batches are evicted until at
        most `bytes_max` bytes are left, with an overhead for each entry. The newest batch always
        stays, so the cache exceeds the bound by at most one batch.
        """
        first_index = entries[0].index
        if first_index <= self.first_index:
            self.restart(first_index - 1)
        elif first_index < self.first_index + len(self._entries):
            self._truncate(first_index)
        size_bytes += ENTRY_OVERHEAD_BYTES * len(entries)
        self._entries += entries
        self._batches.append((first_index, size_bytes))
        self._bytes += size_bytes
        if self._bytes > self._bytes_max:
            # One sixteenth at once. With less, a full cache would move its list with each small
            # append. With more, an append could take longer than a sync.
            self._evict(self._bytes_max - self._bytes_max // 16)

    def shrink(self, bytes_max: int) -> None:
        """Evict the oldest batches, or all of them, until at most `bytes_max` bytes are left."""
        if self._bytes > bytes_max:
            self._evict(bytes_max)
        if self._bytes > bytes_max:
            self.restart(self.first_index + len(self._entries) - 1)

    def slice(self, low: int, high: int) -> list[Entry]:
        """Return the entries [low, high); `low` must be at `first_index` or above."""
        return self._entries[low - self.first_index : high - self.first_index]

    def _truncate(self, first_index: int) -> None:
        del self._entries[first_index - self.first_index :]
        # A batch that is cut in the middle still counts with all its bytes, until it is evicted.
        while self._batches[-1][0] >= first_index:
            self._bytes -= self._batches.pop()[1]

    def _evict(self, bytes_target: int) -> None:
        batches = self._batches
        while len(batches) > 1 and self._bytes > bytes_target:
            self._bytes -= batches.popleft()[1]
        first_index = batches[0][0]
        del self._entries[: first_index - self.first_index]
        self.first_index = first_index
