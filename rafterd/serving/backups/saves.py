"""Runs one shard's part of SAVE and BGSAVE. INFO reads its progress from shared counters."""

import time
from collections.abc import Callable, Mapping
from typing import Final

from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

POLL_SECONDS: Final = 0.1


class Saves:
    """Requests snapshots until they hold all that was applied at `begin`. On the shard's loop."""

    def __init__(
        self,
        indexes: Callable[[], Mapping[int, tuple[int, int]]],
        take_snapshot: Callable[[int], object],
        counters: memoryview,
        call_later: Callable[[float, Callable[[], None]], object],
    ) -> None:
        """`indexes` returns, by group, the applied index and that of the newest snapshot."""
        self._indexes = indexes
        self._take_snapshot = take_snapshot
        self._counters = counters
        self._call_later = call_later
        self._wanted: dict[int, int] = {}
        self._failures = 0
        if counters[Counter.SAVING]:  # the shard's previous process died during a save
            self._end(has_failed=True)
        counters[Counter.SAVED_SECONDS] = counters[Counter.SAVED_SECONDS] or int(time.time())

    def begin(self, _query: object = None) -> None:
        """Start a save, or extend the one in progress to the present state."""
        self._wanted = {group: applied for group, (applied, _) in self._indexes().items()}
        if not self._counters[Counter.SAVING]:
            self._counters[Counter.SAVING] = 1
            self._failures = self._counters[Counter.SNAPSHOTS_FAILED_TOTAL]
            self._poll()

    def publish(self) -> None:
        """Count the applied log entries that no snapshot holds."""
        unsaved = [max(0, applied - saved) for applied, saved in self._indexes().values()]
        self._counters[Counter.UNSAVED_ENTRIES] = sum(unsaved)

    def _poll(self) -> None:
        indexes = self._indexes().items()
        missing = [group for group, (_, saved) in indexes if saved < self._wanted.get(group, 0)]
        if not missing or self._counters[Counter.SNAPSHOTS_FAILED_TOTAL] > self._failures:
            self._end(has_failed=bool(missing))
            return
        for group in missing:
            self._take_snapshot(group)  # again, since a backup aborts a snapshot
        self._call_later(POLL_SECONDS, self._poll)

    def _end(self, *, has_failed: bool) -> None:
        self.publish()
        if not has_failed:
            self._counters[Counter.SAVED_SECONDS] = int(time.time())
        self._counters[Counter.SAVE_FAILED] = has_failed
        self._counters[Counter.SAVING] = 0


def save_information(shared: SharedState) -> dict[str, object]:
    """Return the fields of INFO about the disk. The time advances when all shards have saved."""
    times = [shared.counter_words(shard)[Counter.SAVED_SECONDS] for shard in range(shared.shards)]
    saving = min(1, shared.total(Counter.SAVING))
    status = "err" if shared.total(Counter.SAVE_FAILED) else "ok"
    return {
        "rdb_bgsave_in_progress": saving,
        "rdb_last_save_time": min(times),
        "rdb_last_bgsave_status": status,
        "aof_rewrite_in_progress": saving,
        "aof_last_bgrewrite_status": status,
        "aof_last_write_status": "err" if shared.total(Counter.WAL_IS_DISK_FULL) else "ok",
        "aof_current_size": shared.total(Counter.WAL_DISK_BYTES),
    }
