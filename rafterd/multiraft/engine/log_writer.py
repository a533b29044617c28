"""Group commit: collects the pending writes to a shard's log.

While one job runs, further writes accumulate for the next: one write and one sync for all groups.
Log maintenance runs when the log is idle.
"""

import asyncio
import logging
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from rafter_core import HardState, Ready
from rafter_core.log_event import LogEvent
from rafter_storage.errors import DiskFull
from rafter_storage.group_state import GroupChange
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.write_job import WriteJob
from rafter_transport.link import drop_traceback
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.flusher import Flusher, Job, MakeFlusher, OnDone
from rafterd.multiraft.engine.interfaces import Buggify, RoundScheduler
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.shared import SharedCounter

logger: Final = logging.getLogger(f"rafter.{__name__}")

IDLE_SECONDS: Final = 0.02
"""How long the log must be idle before maintenance starts. A write would have to wait for it,
and a client that has just written will probably write again."""
WAITING_MAX: Final = 16_384
WAITING_PER_GROUP: Final = 64
"""Together they limit the Readys of followers that wait behind a hung disk."""
_SAMPLES_MAX: Final = 32


class PendingReady:
    """A Ready on its way to the log, with the hard state as it was when the Ready was taken."""

    __slots__ = ("hard_state", "ready", "replica")

    def __init__(self, replica: Replica, ready: Ready, hard_state: HardState) -> None:
        self.replica = replica
        self.ready = ready
        self.hard_state = hard_state


class _PendingChange(NamedTuple):
    """A change of a group's log, and the caller's function for its end."""

    change: GroupChange
    on_end: Callable[[bool], None]


class LogWriter:
    """Gathers the writes of one engine and hands them to its flusher. On the loop only."""

    def __init__(
        self,
        *,
        loop: asyncio.AbstractEventLoop,
        store: SegmentManager,
        scheduler: RoundScheduler,
        counters: memoryview,
        sync_mode: str,
        make_flusher: MakeFlusher,
        on_done: OnDone,
        buggify: Buggify,
    ) -> None:
        """`on_done` must pass each finished job to `complete`."""
        self._loop = loop
        self._store = store
        self._scheduler = scheduler
        self._counters = counters
        self._rounds = SharedCounter(counters, Counter.ROUNDS_TOTAL)
        self._buggify = buggify
        self._flusher: Flusher = make_flusher(sync_mode, loop, on_done)
        # The contents of the next write job, in the order of the Readys.
        self._waiting: list[PendingReady] = []
        self._must_sync = False
        self._changes: list[_PendingChange] = []
        self._in_job: list[PendingReady] = []
        self._changes_in_job: list[_PendingChange] = []
        # A write that found no space on the disk: it stays the next one until there is.
        self._stalled: WriteJob | None = None
        self._bytes_since_maintenance = 0
        self._written_seconds = 0.0
        self._is_idle_timed = False
        self._is_disk_full_logged = False
        self._sync_seconds: list[float] = []
        self._job_checks = 0
        self.other_disk_users = 0
        """Threads of the shard that work on other files, such as snapshots."""

    @property
    def is_busy(self) -> bool:
        """Whether a job runs."""
        return self._flusher.is_busy

    def is_overrun(self, groups: int) -> bool:
        """Return whether too many Readys wait for the job that runs."""
        return len(self._waiting) >= WAITING_MAX + WAITING_PER_GROUP * groups and self.is_busy

    def take_sync_times(self) -> tuple[list[float], int]:
        """Return some sync durations since the last call, and the age of the job in calls."""
        samples, self._sync_seconds = self._sync_seconds, []
        self._job_checks += self.is_busy
        return samples, max(0, self._job_checks - 1)

    def probe(self) -> None:
        """Sync a record to measure an idle disk."""
        if not (self.is_busy or self._store.is_disk_full) and self._stalled is None:
            self._flusher.submit(self._store.begin([], is_probe=True))

    # What waits -------------------------------------------------------------------------------

    def add(self, pending: PendingReady) -> None:
        """Add a Ready to the next job. `begin` or `complete` returns it once it may proceed.

        A Ready without records also waits, if it refers to entries that are being synced.
        """
        self._must_sync = self._must_sync or must_be_written(pending.ready)
        self._waiting.append(pending)

    def add_change(self, change: GroupChange, on_end: Callable[[bool], None]) -> None:
        """Add a metadata change to the next job; see `Engine.change`."""
        self._changes.append(_PendingChange(change, on_end))

    def drop_changes(self, group: int) -> None:
        """Discard the changes that no job has started, since their log is obsolete."""
        dropped = [each for each in self._changes if each.change.group == group]
        if dropped:
            self._changes = [each for each in self._changes if each.change.group != group]
            for _, on_end in dropped:
                on_end(False)

    def drop_readies(self, replica: Replica) -> None:
        """Forget the Readys of a replica that is out of service."""
        self._waiting = [pending for pending in self._waiting if pending.replica is not replica]

    # Jobs -------------------------------------------------------------------------------------

    def begin(self) -> list[PendingReady]:
        """Start one write for everything that waits, unless one is running.

        Returns the Readys that need no write, and can proceed at once.
        """
        if self._flusher.is_busy:
            return []
        if self._stalled is not None or not (self._waiting or self._changes):
            self._begin_housekeeping()
            return []
        if self._bytes_since_maintenance >= self._store.chore_bytes and self._begin_maintenance():
            return []
        if self._buggify("engine.late_write"):
            self._scheduler.schedule()
            return []
        waiting = self._waiting
        self._waiting = []
        if not (self._must_sync or self._changes):
            return waiting
        self._must_sync = False
        self._in_job = waiting
        changes: Sequence[GroupChange] = ()
        if self._changes:
            self._changes_in_job, self._changes = self._changes, []
            changes = [each.change for each in self._changes_in_job]
        # A commit index alone is not worth a sync; it rides along with the next record.
        writes = [
            (each.replica.group, each.hard_state, each.ready.entries, each.ready.snapshot)
            for each in waiting
            if must_be_written(each.ready)
        ]
        job = self._store.begin(writes, changes)
        # Changes alone would only be written; they are rare, and what follows them must wait.
        job.must_sync = job.must_sync or bool(self._changes_in_job)
        job.shares_disk = self.other_disk_users > 0
        self._flusher.submit(job)
        self._rounds.add(1)
        self._bytes_since_maintenance += job.end - job.offset
        self._written_seconds = self._loop.time()
        return []

    def complete(self, job: Job, error: Exception | None) -> list[PendingReady]:
        """Record that a job has ended; return the Readys that it has made durable.

        Raises the error of a write that failed, unless the disk was full: then the write is tried
        again.
        """
        self._job_checks = 0
        if not isinstance(job, WriteJob):
            self._store.complete_chore(job, error)
            drop_traceback(error)
            return []
        if isinstance(error, DiskFull):
            self._store.disk_is_full(job)
            self._stalled = job
            drop_traceback(error)
            return []
        if error is not None:
            raise error
        self._store.complete(job)
        if job.must_sync and len(self._sync_seconds) < _SAMPLES_MAX:
            self._sync_seconds.append(self._flusher.job_seconds)
        durable, self._in_job = self._in_job, []
        if self._changes_in_job:
            changed, self._changes_in_job = self._changes_in_job, []
            for _, on_end in changed:
                on_end(True)
        return durable

    # Housekeeping -----------------------------------------------------------------------------

    def _begin_housekeeping(self) -> None:
        """Start log maintenance once the log has been idle for a while."""
        if self._is_idle_timed:
            return
        store = self._store
        needs_cleaning = self._stalled is None and store.needs_cleaning
        if not needs_cleaning and store.chore() is None:
            return
        missing_seconds = self._written_seconds + IDLE_SECONDS - self._loop.time()
        if missing_seconds > 0:
            self._is_idle_timed = True
            self._loop.call_later(missing_seconds, self._idle_time_ended)
        elif not self._begin_maintenance() and needs_cleaning:
            self._flusher.submit(store.begin([]))

    def _idle_time_ended(self) -> None:
        self._is_idle_timed = False
        self._scheduler.schedule()

    def _begin_maintenance(self) -> bool:
        self._bytes_since_maintenance = 0
        chore = self._store.chore()
        if chore is not None:
            self._flusher.submit(chore)
        return chore is not None

    def housekeep(self) -> None:
        """Retry the work that failed or found the disk full. Called about once a second."""
        self._store.resume()
        self._log_full_disk()
        if not self._flusher.is_busy and self._stalled is not None:
            job, self._stalled = self._stalled, None
            self._flusher.submit(job)
        else:
            self._scheduler.schedule()

    def _log_full_disk(self) -> None:
        if self._store.is_disk_full == self._is_disk_full_logged:
            return
        self._is_disk_full_logged = not self._is_disk_full_logged
        if self._is_disk_full_logged:
            logger.error(LogEvent("disk is full", effect="writes are refused until space is freed"))
        else:
            logger.warning(LogEvent("disk has room again", effect="writes are taken"))

    def publish(self) -> None:
        """Store the counters of the log. Called about once a second."""
        statistics = self._store.statistics()
        counters = self._counters
        counters[Counter.WAL_BYTES_TOTAL] = statistics.appended_bytes
        counters[Counter.WAL_SYNCS_TOTAL] = statistics.syncs
        counters[Counter.WAL_SYNC_MICROSECONDS_TOTAL] = int(statistics.sync_seconds * 1_000_000)
        counters[Counter.WAL_SEGMENTS] = statistics.segments
        counters[Counter.WAL_DISK_BYTES] = statistics.disk_bytes
        counters[Counter.WAL_LIVE_BYTES] = statistics.live_bytes
        counters[Counter.WAL_COPIED_BYTES_TOTAL] = statistics.copied_bytes
        counters[Counter.WAL_OLDEST_GROUP] = statistics.oldest_group or 0
        counters[Counter.WAL_IS_DISK_FULL] = statistics.is_disk_full
        counters[Counter.WAL_TAIL_BYTES] = statistics.tail_bytes

    def close(self) -> None:
        """Wait for a job that is running."""
        self._flusher.close()


def must_be_written(ready: Ready) -> bool:
    """Return whether a Ready has anything to persist."""
    return ready.must_sync or ready.snapshot is not None
