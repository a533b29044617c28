"""The disk space of a log: which segments it has, and how much of them is needed."""

from __future__ import annotations

from collections.abc import Iterator

from rafter_storage.group_state import GroupLogState
from rafter_storage.segment import SegmentHeader


class LogSpace:
    """The segments of a log, as of the complete jobs. Owner thread.

    The log begins at the segment `first_sequence`, by the newest durable MARK, and at
    `begun_first_sequence` by the newest MARK that was begun. `live_bytes` is the size of all
    records that are needed.
    """

    def __init__(self, segment_bytes: int) -> None:
        self.first_sequence = 1
        self.begun_first_sequence = 1
        self.live_bytes = 0
        self.allocated_bytes = 0
        self._segment_bytes = segment_bytes
        self._headers: dict[int, SegmentHeader] = {}
        # Where the records of each sealed segment end.
        self._ends: dict[int, int] = {}
        # The sum of these ends. It is kept, because each turn of the event loop may need it.
        self._sealed_bytes = 0
        # The oldest segment that is needed, None if it must be computed again.
        self._oldest_sequence: int | None = None

    def __len__(self) -> int:
        return len(self._headers)

    @property
    def oldest_on_disk(self) -> int:
        """The oldest segment on disk, 0 if there is none."""
        return min(self._headers, default=0)

    def begin_at(self, first_sequence: int) -> None:
        """Set where the recovered log begins."""
        self.first_sequence = self.begun_first_sequence = first_sequence

    def add(self, header: SegmentHeader) -> None:
        """Add a segment, which seals the segment before it."""
        self._headers[header.sequence] = header
        self.allocated_bytes += header.segment_bytes
        if header.sequence - 1 in self._headers:
            self._ends[header.sequence - 1] = header.previous_end
            self._sealed_bytes += header.previous_end
        self.invalidate_oldest()

    def invalidate_oldest(self) -> None:
        """Have `oldest_needed` computed again: the oldest segment may not be needed any more."""
        self._oldest_sequence = None

    def advance_to(self, first_sequence: int) -> Iterator[SegmentHeader]:
        """Remove and yield the segments that are not needed, by a durable MARK."""
        for sequence in range(self.first_sequence, first_sequence):
            header = self._headers.pop(sequence)
            self.allocated_bytes -= header.segment_bytes
            self._sealed_bytes -= self._ends.pop(sequence)
            yield header
        self.first_sequence = max(self.first_sequence, first_sequence)

    def oldest_needed(self, states: dict[int, GroupLogState], last_sequence: int) -> int:
        """Return the oldest segment that any group needs, at most the last segment."""
        if self._oldest_sequence is None:
            oldest = last_sequence
            for state in states.values():
                if state.record_sequence:
                    oldest = min(oldest, state.oldest_sequence)
            self._oldest_sequence = oldest
        return self._oldest_sequence

    def is_wasteful(self, oldest_sequence: int, last_end: int) -> bool:
        """Whether the log has too much garbage from the segment `oldest_sequence` on.

        The records of the last segment end at `last_end`.
        """
        live_bytes = self.live_bytes
        # Twice the live bytes, less a segment, since a whole segment is copied before it is freed.
        # But a third must be garbage, or a small log would be copied for nothing.
        tolerated_bytes = max(2 * live_bytes - self._segment_bytes, live_bytes + live_bytes // 2)
        # Older segments are not needed, and only wait for the MARK that says so.
        free = range(self.first_sequence, oldest_sequence)
        free_bytes = sum(self._ends[sequence] for sequence in free)
        return self._sealed_bytes - free_bytes + last_end > tolerated_bytes
