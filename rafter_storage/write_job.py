"""Write jobs: the records of many groups, encoded, placed, and on their way to disk."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from mypy_extensions import mypyc_attr

from rafter_core.entries import HardState
from rafter_core.long_bytes import LongBytes, chunks_of
from rafter_storage.buffer import JOINED_BYTES_MAX, FragmentedBuffer, FragmentPool
from rafter_storage.errors import DiskFull, InvalidWrite
from rafter_storage.group_state import RecordDraft
from rafter_storage.record import (
    PADDING,
    PREFIX_BYTES,
    RECORD_BYTES_MAX,
    Body,
    RecordKind,
    align,
    encode_prefix,
)
from rafter_storage.segment import HEADER_BYTES, SegmentHeader
from rafter_storage.writer import DIRECT_BLOCK_BYTES, SegmentWriter

SHORT_BYTES_MAX: Final = 64 << 10
"""Up to this size, syncing a job takes about as long as syncing one record."""

_NO_STATE: Final = HardState()

# A draft, and the offset and length of its record.
Placed = tuple[RecordDraft, int, int]


@mypyc_attr(allow_interpreted_subclasses=True)
class WriteJob:
    """Pending writes of many groups. Created by `SegmentManager.begin`.

    Its records lie in the segment `sequence`, from `offset` to `end`. `roll` is the header of that
    segment if the job has to make it, from the file `spare` if there is one; `has_rolled` once the
    segment exists. `drafts` has the records of groups, each with its offset and length.
    """

    __slots__ = (
        "_buffer",
        "_writer",
        "drafts",
        "end",
        "first_sequence",
        "has_rolled",
        "has_run",
        "must_sync",
        "number",
        "offset",
        "roll",
        "sequence",
        "shares_disk",
        "spare",
        "sync_seconds",
        "syncs",
    )

    def __init__(
        self,
        writer: SegmentWriter,
        number: int,
        sequence: int,
        offset: int,
        roll: SegmentHeader | None,
        spare: Path | None,
        pool: FragmentPool | None,
    ) -> None:
        self._writer = writer
        self._buffer = (
            FragmentedBuffer() if pool is None else FragmentedBuffer(DIRECT_BLOCK_BYTES, pool)
        )
        self.number = number
        self.sequence = sequence
        self.offset = offset
        self.end = offset
        self.roll = roll
        self.spare = spare
        self.must_sync = False
        self.shares_disk = False
        """Whether other files are being written or removed, for which a sync may have to wait."""
        self.has_rolled = False
        self.has_run = False
        self.syncs = 0
        self.sync_seconds = 0.0
        # Where the log begins, by the MARK that this job writes; 0 without a MARK.
        self.first_sequence = 0
        self.drafts: list[Placed] = []

    @classmethod
    def outside_of_order(cls, writer: SegmentWriter, position: AppendPosition) -> WriteJob:
        """Return an unnumbered internal job. Run it while no other job runs."""
        return cls(writer, 0, position.header.sequence, position.offset, None, None, position.pool)

    @property
    def is_short(self) -> bool:
        """Whether `run` only writes and syncs a few bytes, and waits for nothing else."""
        is_small = self.roll is None and self.end - self.offset <= SHORT_BYTES_MAX
        return is_small and not self.shares_disk

    def add(self, prefix: bytes, body: Body, padding: bytes) -> None:
        """Add the bytes of a record at the end."""
        buffer = self._buffer
        if isinstance(body, LongBytes) or len(body) > JOINED_BYTES_MAX:
            for chunk in (prefix, *chunks_of(body), padding):
                buffer.append(chunk)
        else:
            buffer.extend([prefix, body, padding])

    def settle(self) -> None:
        """Join the chunks. Called before `run`, so that the disk need not wait for it."""
        self._buffer.join()

    def run(self) -> None:
        """Write the job's records and, unless only commit indexes changed, sync them.

        Called once, in the order of `begin`, by the flusher: on its thread, or in the event loop.
        On return the entries, terms and votes of this job and of all earlier jobs are durable.

        Raises `Poisoned` when a write or sync fails, or has failed before: this job may then be on
        disk wholly, in part or not at all, and nothing may be acknowledged any more. Raises
        `DiskFull` when there is no space for the job, or for the segment that it needs: run the
        same job again, before any other.
        """
        writer = self._writer
        if self.roll is None or self.has_rolled:
            writer.start(self.number)
        else:
            self.sync_seconds += writer.roll(self.number, self.roll, self.spare)
            self.syncs += 1
            self.has_rolled = True
        try:
            if self.must_sync:
                self.sync_seconds += writer.write_synced(self._buffer, self.offset)
                self.syncs += 1
            else:
                writer.write(self._buffer, self.offset)
        except DiskFull:
            writer.allow_retry(self.number)
            raise
        self._buffer.release()
        self.has_run = True


class AppendPosition:
    """The position of the next record: `offset` in the segment with this `header`.

    The segment is known to be synced up to `synced_offset`. `chain` is the checksum of the last
    record's prefix. `is_marked`: the last record is a MARK, or the segment has no record.

    A log that is written with direct I/O has a `pool`. Its jobs consist of whole blocks, so up to
    `padding_bytes_max` of padding follow the records of a job. Owner thread.
    """

    __slots__ = (
        "chain",
        "header",
        "is_marked",
        "offset",
        "padding_bytes_max",
        "pool",
        "synced_offset",
    )

    def __init__(
        self,
        header: SegmentHeader,
        offset: int,
        chain: int,
        *,
        is_marked: bool,
        pool: FragmentPool | None = None,
    ) -> None:
        self.header = header
        self.offset = offset
        self.chain = chain
        self.synced_offset = offset
        self.is_marked = is_marked
        self.pool = pool
        self.padding_bytes_max = 0 if pool is None else DIRECT_BLOCK_BYTES + PREFIX_BYTES

    @classmethod
    def at_start(cls, header: SegmentHeader, pool: FragmentPool | None = None) -> AppendPosition:
        """Return the position in a segment without records."""
        return cls(header, HEADER_BYTES, header.seed, is_marked=True, pool=pool)

    def place(self, job: WriteJob, draft: RecordDraft) -> None:
        """Add a group's record to a job."""
        offset, length = self._place(
            job, draft.kind, draft.state.group, draft.hard_state, draft.entries_range, draft.body
        )
        job.drafts.append((draft, offset, length))
        self.is_marked = False

    def place_mark(self, job: WriteJob, first_sequence: int) -> None:
        """Add a MARK to a job: all before it is synced, and the log begins at this segment."""
        self._place(job, RecordKind.MARK, 0, _NO_STATE, (first_sequence, 0, 0), b"")
        job.first_sequence = first_sequence
        job.must_sync = True

    def finish(self, job: WriteJob) -> None:
        """Make a job ready to run. Called after its last record."""
        if self.pool is not None:
            self.place_padding(job)
        job.settle()

    def place_padding(self, job: WriteJob) -> None:
        """Fill the job's last block."""
        missing = -self.offset % DIRECT_BLOCK_BYTES
        if not missing:
            return
        if missing < PREFIX_BYTES:
            missing += DIRECT_BLOCK_BYTES
        body = bytes(missing - PREFIX_BYTES)
        self._place(job, RecordKind.PADDING, 0, _NO_STATE, (0, 0, 0), body)

    def _place(
        self,
        job: WriteJob,
        kind: RecordKind,
        group: int,
        hard_state: HardState,
        entries_range: tuple[int, int, int],
        body: Body,
    ) -> tuple[int, int]:
        offset = self.offset
        length = PREFIX_BYTES + len(body)
        if length > RECORD_BYTES_MAX:
            raise InvalidWrite(f"group {group}: a record of {length} bytes, 1 GiB is allowed")
        prefix, self.chain = encode_prefix(
            self.header.seed,
            offset,
            self.synced_offset,
            self.chain,
            kind,
            group,
            hard_state,
            entries_range,
            body,
        )
        job.add(prefix, body, PADDING[-length & 7])
        self.offset = job.end = offset + align(length)
        return offset, length
