"""Snapshots of this shard's own groups: how one is taken, and what it replaces.

Every replica takes its own snapshots, leader or not; `schedule.py` says when. They are taken one
after the other, by another thread that works half of the time at most, since it shares the
interpreter with the event loop.

The order is: the snapshot is durable -> the log's metadata names it and the log is compacted,
durably -> older snapshots are removed. The store retains some of them. The log is kept back to the
oldest of these, and to those that are being sent: their receivers continue from there. The
owner may delay compaction further.
"""

import asyncio
import logging
import threading
import time
from collections.abc import Awaitable, Callable, Generator, Iterable, Iterator
from contextlib import closing
from dataclasses import dataclass
from functools import partial
from typing import Final, NamedTuple

from rafter_core.log_event import LogEvent
from rafter_storage.errors import SnapshotFailed, SnapshotRefused, StorageError
from rafter_storage.group_state import GroupChange
from rafter_storage.snapshot_reader import SnapshotInfo
from rafter_storage.snapshot_store import SnapshotStore
from rafter_storage.snapshot_writer import SnapshotWriter
from rafter_transport.express.snapshot_io import Run
from rafter_transport.worker import Worker
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.interfaces import Buggify, never
from rafterd.multiraft.engine.replica import LogPosition, Replica
from rafterd.multiraft.settings import SnapshotSection
from rafterd.multiraft.snapshot.schedule import SnapshotSchedule

logger: Final = logging.getLogger(f"rafter.{__name__}")

IMAGE_NAME = "image"
"""The only file of a snapshot, with the output of `save_snapshot`."""

RETRY_SECONDS = 10.0
"""How long a group whose snapshot failed waits before the next try: a full disk stays full."""

LARGE_BYTES = 16 << 20
INTERVAL_SECONDS = 3.0
"""The least time between the starts of large snapshots, which compete with the log for the disk."""

REVIEW_SECONDS: Final = 0.5
DURATION_SHARE: Final = 0.25
"""A snapshot costs its CPU time, but at least this share of its duration, for the disk."""

WORK_SECONDS = 0.0005
PAUSE_SECONDS_MAX = 0.05


class _Thread(threading.local):
    busy_since = 0.0
    """When this thread last rested."""


_thread: Final = _Thread()


class SnapshotAbandoned(Exception):
    """The shard ends, or the state is being replaced: this snapshot is not needed any more."""


class _StartedSnapshot(NamedTuple):
    """A snapshot whose state is frozen, and the measures of its replica at that time."""

    position: LogPosition
    covered_bytes: int
    covered_seconds: float
    used_bytes: int | None
    prepare_seconds: float
    writer: SnapshotWriter
    image: Generator[bytes, None, None]


@dataclass(eq=False, repr=False, kw_only=True)
class SnapshotTaker:
    """Takes the snapshots of up to `groups_max` groups. All but the writing runs on their loop."""

    engine: Engine
    store: SnapshotStore
    limits: SnapshotSection
    groups_max: int
    run: Run
    now_seconds: Callable[[], float]
    counters: memoryview
    buggify: Buggify = never
    cpu_seconds: Callable[[], float] = float
    """Returns the CPU time of the calling thread."""

    def __post_init__(self) -> None:
        self.is_delayed: Callable[[int, int], bool] = lambda _group, _index: False
        """Whether the owner takes over the compaction of a group's log up to an index."""
        self.schedule = SnapshotSchedule(self.engine.replicas, self.store, self.limits)
        self._requested: set[int] = set()
        # What to do instead of a regular snapshot, for one of these groups at most.
        self._early: dict[int, Callable[[Replica], Awaitable[object]]] = {}
        # Whether a regular snapshot of that group was requested meanwhile.
        self._is_regular_next = False
        self._changed: dict[int, None] = {}
        self._next_review_seconds = 0.0
        self._retry_at_seconds: dict[int, float] = {}
        self._next_full_check_seconds = 0.0
        self._is_closed = False
        # Groups whose last snapshot failed on a full disk.
        self._disk_full_groups: set[int] = set()
        # The index and the error of each group's last snapshot, if that could not be written.
        self._unwritten: dict[int, tuple[int, str]] = {}
        # Groups that another component snapshots, and those whose snapshot was aborted for it.
        self._lent: set[int] = set()
        self._disturbed: set[int] = set()
        self._worker: Worker[int] = Worker(self._take_each, capacity=max(1, self.groups_max))

    async def work(self) -> None:
        """Take the requested snapshots until `close`. The owner runs this as a task."""
        await self._worker.run()

    def poll(self) -> None:
        """Request a snapshot of each group that needs one. Called several times a second.

        Sleeping groups are checked less often. What was planned for them is still on time.
        """
        now_seconds = self.now_seconds()
        replicas: Iterable[Replica] = self.engine.active
        is_full_check = now_seconds >= self._next_full_check_seconds
        if is_full_check:
            self._next_full_check_seconds = now_seconds + RETRY_SECONDS
            replicas = self.engine.replicas.values()
        for replica in replicas:
            group = replica.group
            if now_seconds < self._retry_at_seconds.get(group, 0.0) or group in self._requested:
                continue
            if self._is_due(replica):
                self.request(group)
            elif replica.logged_bytes:
                self._changed[group] = None
        schedule = self.schedule
        if is_full_check or now_seconds >= self._next_review_seconds:
            self._next_review_seconds = now_seconds + REVIEW_SECONDS
            schedule.review(self._changed, now_seconds, with_sizes=is_full_check)
            self._changed = {}
        if not self._early and now_seconds >= schedule.rest_until_seconds:
            self.request_due(now_seconds)

    def request_due(self, now_seconds: float) -> bool:
        """Queue the schedule's next early snapshot; return False if there is none."""
        group = self.schedule.take_due(now_seconds)
        return group is not None and self.request_early(group, partial(self.take, is_early=True))

    def request(self, group: int) -> bool:
        """Queue a regular snapshot of a group; return False if one is already queued."""
        if group in self._early:
            self._is_regular_next = True
        if self._is_closed or group in self._requested or not self._worker.push(group):
            return False
        self._requested.add(group)
        return True

    def request_early(self, group: int, action: Callable[[Replica], Awaitable[object]]) -> bool:
        """Queue an action that may call `take` and `expire`; return False if it must wait."""
        if self._early or not self.request(group):
            return False
        self._early[group], self._is_regular_next = action, False
        return True

    @property
    def has_early_request(self) -> bool:
        """Whether an action of `request_early` is queued or running."""
        return bool(self._early)

    def is_lent(self, group: int) -> bool:
        """Return whether a group's snapshots are suspended."""
        return group in self._lent

    def lend(self, group: int) -> None:
        """Suspend snapshots of a group until `take_back`, and abort the one in progress.

        State machines make one snapshot at a time.
        """
        self._lent.add(group)
        self._disturbed.add(group)

    def take_back(self, group: int) -> None:
        """Resume snapshots of a group."""
        self._lent.discard(group)

    def compactable_index(self, group: int) -> int:
        """Return up to where neither a retained snapshot nor a transfer needs a group's log."""
        index = self.schedule.retained_index(group)
        read_index = self.store.oldest_read_index(group)
        return index if read_index is None or self.engine.is_disk_full else min(index, read_index)

    def disk_failure(self, replica: Replica) -> str:
        """Return why a snapshot could not be written; nothing once the replica has a later one."""
        index, reason = self._unwritten.get(replica.group, (0, ""))
        return reason if replica.snapshot_index < index <= replica.node.applied else ""

    def close(self) -> None:
        """Stop taking snapshots, and abort the one in progress; `work` returns soon."""
        self._is_closed = True
        self._worker.close()

    def _is_due(self, replica: Replica) -> bool:
        if replica.is_installing or replica.group in self._lent:
            return False
        newest = self.store.newest(replica.group)
        newest_index = 0 if newest is None else newest.index
        if newest_index < replica.snapshot_index:
            # The snapshot at that index has proved damaged. A follower that lags needs another
            # one, and the log of an idle group does not grow until the next would be due.
            return True
        newest_bytes = 0 if newest is None else newest.manifest.size_bytes
        return replica.node.applied > newest_index and (
            self.schedule.is_log_long(replica, newest_index, newest_bytes)
            or self.buggify("taker.early_snapshot")
        )

    async def _take_each(self, groups: list[int]) -> None:
        for group in groups:
            replica = self.engine.replicas.get(group)
            if replica is not None and not self._is_closed:
                await self._early.get(group, self.take)(replica)
            self._requested.discard(group)
            if self._early.pop(group, None) and self._is_regular_next:
                self.request(group)

    def _begin(self, replica: Replica, is_early: bool) -> _StartedSnapshot | None:
        """Freeze the state, unless a snapshot of the leader is about to replace it."""
        group, position = replica.group, replica.applied
        if replica.is_installing or position.index < replica.snapshot_index or group in self._lent:
            return None
        try:
            writer = self.store.begin(
                group,
                position.index,
                position.term,
                replica.node.membership,
                position.membership_index,
            )
        except SnapshotRefused as error:
            self._retry_at_seconds[group] = self.now_seconds() + RETRY_SECONDS
            logger.info(
                LogEvent("snapshot put off", group=group, index=position.index, reason=error)
            )
            return None
        self._disturbed.discard(group)
        machine, started_seconds = replica.machine, self.cpu_seconds()
        if is_early and hasattr(machine, "expect_early_snapshot"):
            machine.expect_early_snapshot()
        if hasattr(machine, "stream_snapshot"):
            # It may write the beginning itself, until `save_snapshot` first yields or raises.
            is_given_up = partial(self._is_given_up, replica, position.index)
            prepared = machine.stream_snapshot(partial(_write_chunk, writer, is_given_up))
        else:
            prepared = machine.prepare_snapshot()
        image = machine.save_snapshot(prepared)
        return _StartedSnapshot(
            position,
            replica.logged_bytes,
            replica.replay_seconds,
            getattr(machine, "used_bytes", None),
            self.cpu_seconds() - started_seconds,
            writer,
            image,
        )

    async def take(self, replica: Replica, *, is_early: bool = False) -> bool:
        """Take one snapshot, of a state between two entries; return whether it is in use."""
        settled: asyncio.Future[_StartedSnapshot | None] = (
            asyncio.get_running_loop().create_future()
        )

        def begin() -> None:
            if not settled.done():
                settled.set_result(None if replica.is_condemned else self._begin(replica, is_early))

        replica.call_between_entries(begin)
        begun = await settled
        if begun is None:
            return False
        group, position, writer = replica.group, begun.position, begun.writer
        is_given_up = partial(self._is_given_up, replica, position.index)
        started_seconds, cpu_seconds = self.now_seconds(), 0.0

        def write() -> SnapshotInfo:
            nonlocal cpu_seconds
            before = self.cpu_seconds()
            try:
                return _write(writer, begun.image, is_given_up)
            finally:
                cpu_seconds = self.cpu_seconds() - before

        try:
            info = await self.run(write)
        except Exception as error:  # noqa: BLE001 - it costs a snapshot, and not the shard
            await self.run(writer.abort)
            self._failed(group, position.index, SnapshotAbandoned() if is_given_up() else error)
            return False
        finally:
            now_seconds = self.now_seconds()
            least_seconds = DURATION_SHARE * (now_seconds - started_seconds)
            cost_seconds = begun.prepare_seconds + max(cpu_seconds, least_seconds)
            self.schedule.attempted(replica, cost_seconds, now_seconds, is_early=is_early)
        self.store.admit(writer)
        self.counters[Counter.SNAPSHOTS_TAKEN_TOTAL] += 1
        self._disk_full_groups.discard(group)
        self._unwritten.pop(group, None)
        if info.manifest.size_bytes >= LARGE_BYTES:
            self._retry_at_seconds[group] = started_seconds + INTERVAL_SECONDS
        seconds = round(now_seconds - started_seconds, 1)
        logger.info(
            LogEvent(
                "snapshot taken",
                group=group, index=position.index, bytes=info.manifest.size_bytes, seconds=seconds,
                early=is_early,
            )
        )  # fmt: skip
        if self._is_useless(replica, position.index):
            return False
        replica.snapshot_taken(position.index, begun.covered_bytes, begun.covered_seconds)
        replica.history.used_bytes = begun.used_bytes
        self.schedule.taken(replica, begun.covered_bytes, is_early=is_early)
        await record_snapshot(self._cut(info), engine=self.engine, store=self.store, run=self.run)
        return True

    async def expire(self, replica: Replica, index: int) -> None:
        """Remove the snapshots before an index, and the log up to it, unless they are in use."""
        newest = self.store.newest(replica.group)
        if newest is None or replica.is_condemned or replica.is_installing or self._is_closed:
            return
        if 0 < index <= newest.index == replica.snapshot_index:
            replica.history.expired_index = index
            await record_snapshot(
                self._cut(newest), engine=self.engine, store=self.store, run=self.run, before=index
            )

    def _is_useless(self, replica: Replica, index: int) -> bool:
        # An installed snapshot has replaced the state, perhaps in part of the snapshot already.
        is_replaced = replica.is_installing or replica.snapshot_index > index
        return self._is_closed or replica.is_condemned or is_replaced

    def _is_given_up(self, replica: Replica, index: int) -> bool:
        return self._is_useless(replica, index) or replica.group in self._disturbed

    def _failed(self, group: int, index: int, error: Exception) -> None:
        if isinstance(error, SnapshotAbandoned):
            logger.info(LogEvent("snapshot given up", group=group, index=index))
            return
        self._retry_at_seconds[group] = self.now_seconds() + RETRY_SECONDS
        self.counters[Counter.SNAPSHOTS_FAILED_TOTAL] += 1
        if isinstance(error, StorageError):
            self._unwritten[group] = index, str(error)
        if isinstance(error, SnapshotFailed) and error.is_disk_full:
            # Snapshots are tried again all the time, since they free the log; log this once.
            if group in self._disk_full_groups:
                return
            self._disk_full_groups.add(group)
        # An error of the state machine itself is a bug: log where it comes from.
        trace = None if isinstance(error, StorageError) else error
        failure = LogEvent("snapshot failed", group=group, index=index, error=error)
        logger.error(failure, exc_info=trace)

    def _cut(self, info: SnapshotInfo) -> GroupChange:
        """Return the change that records a new snapshot in the log, and compacts the log."""
        group = info.group
        compact_to = min(self.compactable_index(group), info.index)
        return GroupChange(
            group,
            membership=(info.membership_index, info.membership),
            snapshot=(info.index, info.term),
            compact_to=0 if self.is_delayed(group, compact_to) else compact_to,
        )


async def record_snapshot(
    change: GroupChange, *, engine: Engine, store: SnapshotStore, run: Run, before: int = 0
) -> None:
    """Let the log name a snapshot, durably, and then remove the snapshots that it replaces.

    These include all `before` an index. Does not return if the engine stops. Raises nothing.
    """
    assert change.snapshot is not None
    group = change.group
    recorded: asyncio.Future[bool] = asyncio.get_running_loop().create_future()
    engine.change(change, recorded.set_result)
    if not await recorded:
        return
    newest = store.newest(group)
    if newest is None or newest.index != change.snapshot[0]:
        # A newer snapshot has arrived. Nothing is removed before the log names that one.
        return
    try:
        removal = store.retire(group, before)
        if removal.paths:
            await run(removal.run)
    except StorageError as error:
        # They only take space; the next start removes them.
        logger.error(LogEvent("old snapshots not removed", group=group, error=error))


def _write(
    writer: SnapshotWriter, image: Generator[bytes, None, None], is_given_up: Callable[[], bool]
) -> SnapshotInfo:
    """Write and publish a snapshot, on a background thread."""
    # The state machine keeps its state frozen until the snapshot is closed.
    with closing(image):
        for chunk in paced(image):
            _write_chunk(writer, is_given_up, chunk)
    # An empty snapshot has a file, too.
    writer.write(IMAGE_NAME, b"")
    return writer.finish()


def _write_chunk(writer: SnapshotWriter, is_given_up: Callable[[], bool], chunk: bytes) -> None:
    # Check after producing the chunk: the state may have been replaced meanwhile.
    if is_given_up():
        raise SnapshotAbandoned
    writer.write(IMAGE_NAME, chunk)


def paced(chunks: Iterable[bytes]) -> Iterator[bytes]:
    """Yield chunks, and after WORK_SECONDS sleep as long as it took to make and use them.

    For background threads. While one is busy, the loop waits a switch interval for the GIL after
    each system call, which happens about a dozen times per iteration.
    """
    _thread.busy_since = time.perf_counter()
    for chunk in chunks:
        yield chunk
        _rest(PAUSE_SECONDS_MAX)


def rest_beside_loop() -> None:
    """Like `paced`, for long work that yields no chunks. The main thread never sleeps."""
    if threading.current_thread() is not threading.main_thread():
        _rest(WORK_SECONDS)


def _rest(seconds_max: float) -> None:
    busy_seconds = time.perf_counter() - _thread.busy_since
    if busy_seconds >= WORK_SECONDS:
        time.sleep(min(busy_seconds, seconds_max))
        _thread.busy_since = time.perf_counter()
