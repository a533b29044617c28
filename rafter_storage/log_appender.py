"""Assigns log positions to records, starting a new segment when the last one is full.

This module does no I/O; the jobs that it creates do.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable

from mypy_extensions import mypyc_attr

from rafter_storage.errors import InvalidWrite
from rafter_storage.group_state import RecordDraft
from rafter_storage.housekeeping import Housekeeper
from rafter_storage.log_space import LogSpace
from rafter_storage.record import PREFIX_BYTES, align
from rafter_storage.segment import (
    DORMANT_SEGMENT_BYTES,
    HEADER_BYTES,
    SEGMENT_BYTES_MAX,
    SegmentHeader,
)
from rafter_storage.write_job import AppendPosition, WriteJob
from rafter_storage.writer import SegmentWriter


@mypyc_attr(allow_interpreted_subclasses=True)
class LogAppender:
    """Makes write jobs in sequence. Owner thread.

    `position` is where the next record goes, after all jobs that were begun. A new segment has
    `segment_bytes`, or more if one job needs more; `draw` draws its seed, and the `keeper` has a
    spare file for it, perhaps. While `is_dormant`, jobs go to a small segment instead.
    """

    def __init__(
        self,
        position: AppendPosition,
        segment_bytes: int,
        space: LogSpace,
        keeper: Housekeeper,
        draw: Callable[[], int],
    ) -> None:
        self.position = position
        self.is_dormant = False
        self._segment_bytes = segment_bytes
        self._space = space
        self._keeper = keeper
        self._draw = draw
        # The ends of segments that pending jobs have sealed, until the next job completes.
        self._sealed: deque[AppendPosition] = deque()

    @property
    def must_roll(self) -> bool:
        """Whether the next job leaves the last segment: for a small one, or to purge it."""
        header = self.position.header
        if self.is_dormant:
            return header.segment_bytes > DORMANT_SEGMENT_BYTES
        return header.sequence <= self._keeper.stale_sequence and self._keeper.can_roll

    def make_job(
        self,
        writer: SegmentWriter,
        number: int,
        drafts: list[RecordDraft],
        first_sequence: int,
        *,
        must_sync: bool,
    ) -> WriteJob:
        """Return job `number`, which writes these records.

        `first_sequence` is the oldest segment that is needed, 0 if that cannot be said now. The job
        also writes a MARK if no other has said so yet, or if it must sync and has no records.
        Raises `InvalidWrite` if the records do not fit any segment.
        """
        is_marking = first_sequence > self._space.begun_first_sequence or (must_sync and not drafts)
        first_sequence = max(first_sequence, self._space.begun_first_sequence)
        position = self.position
        bytes_total = position.padding_bytes_max + PREFIX_BYTES * is_marking
        for draft in drafts:
            bytes_total += PREFIX_BYTES + ((len(draft.body) + 7) & ~7)
        roll = spare = None
        if position.offset + bytes_total > position.header.segment_bytes or self.must_roll:
            roll = self.next_header(bytes_total)
            if roll.segment_bytes == self._segment_bytes:
                spare = self._keeper.take_spare()
            self._sealed.append(position)
            self.position = position = AppendPosition.at_start(roll, position.pool)
        job = WriteJob(
            writer, number, position.header.sequence, position.offset, roll, spare, position.pool
        )
        job.must_sync = must_sync
        for draft in drafts:
            position.place(job, draft)
        if is_marking:
            position.place_mark(job, first_sequence)
            self._space.begun_first_sequence = first_sequence
        position.finish(job)
        return job

    def next_header(self, bytes_total: int) -> SegmentHeader:
        """Return the header of the next segment, with space for these bytes."""
        usual_bytes = DORMANT_SEGMENT_BYTES if self.is_dormant else self._segment_bytes
        segment_bytes = max(usual_bytes, HEADER_BYTES + align(bytes_total))
        if segment_bytes > SEGMENT_BYTES_MAX:
            raise InvalidWrite(f"a job of {bytes_total} bytes does not fit any segment")
        header = self.position.header
        return SegmentHeader(
            sequence=header.sequence + 1,
            seed=self._draw(),
            previous_seed=header.seed,
            previous_end=self.position.offset,
            segment_bytes=segment_bytes,
            # Durable before the new segment is: the old segment is synced first.
            first_sequence=self._space.begun_first_sequence,
        )

    def take_sealed(self) -> AppendPosition:
        """Return where the oldest sealed segment ends; its successor exists durably now."""
        return self._sealed.popleft()
