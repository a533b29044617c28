"""Removes deleted data from a shard's files within `snapshot.purge_seconds`.

A *sweep* visits each group, four times within that time:

1. The group takes a snapshot if it has changed.
2. The snapshots and entries from before its snapshot of the last sweep are removed.
3. An idle leader appends an empty entry. That evicts idle sessions with their last replies. It also
   gives the replicas an index for a second snapshot of the same state, in case one is damaged.

Then the WAL leaves its present files. So a value is gone after two sweeps, and a reply after three.
The times follow from the wall clock, so that restarts do not postpone them, and differ by shard.
"""

import contextlib
import math
from collections import deque
from typing import Final

from rafter_core import ProposalDropped
from rafter_storage.segment_manager import SegmentManager
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.snapshot.taker import SnapshotTaker

SWEEPS: Final = 4
DELAY_SECONDS_MAX: Final = 600.0
"""How long a sweep waits after a start, and for a busy WAL to leave its files without copying."""
EMPTY_ENTRIES_MAX: Final = 100
_GOLDEN_RATIO: Final = (math.sqrt(5) - 1) / 2


class Sweeper:
    """Purges deleted data from each group's snapshots and log.

    Shards with different `number`s do so at different times.
    """

    def __init__(
        self, taker: SnapshotTaker, log: SegmentManager, wall_seconds: float, number: int
    ) -> None:
        self._taker = taker
        self._log = log
        self._period_seconds = period = taker.limits.purge_seconds / SWEEPS
        self._delay_seconds = delay = min(period / 4, DELAY_SECONDS_MAX)
        self._next_seconds = self._purge_seconds = math.inf
        if period:
            wait_seconds = (number * _GOLDEN_RATIO * period - wall_seconds) % period
            # A sweep that this start would make too early is put off, and not left out.
            is_near = wait_seconds < delay or wait_seconds > period - delay
            self._next_seconds = taker.now_seconds() + (delay if is_near else wait_seconds)
        self._has_yielded = False
        self._groups: deque[int] = deque()
        self._end_seconds: float | None = None
        """During a sweep, until when it waits for groups that cannot take a snapshot now."""

    def poll(self, now_seconds: float) -> None:
        """Do the next step. Call it several times a second."""
        taker = self._taker
        if now_seconds >= self._purge_seconds:
            self._purge_seconds = math.inf
            self._log.purge()
        if self._end_seconds is None:
            if now_seconds >= self._next_seconds:
                self._next_seconds = now_seconds + self._period_seconds
                self._end_seconds = now_seconds + self._period_seconds / 2
                self._groups.extend(taker.engine.replicas)
        elif taker.has_early_request:
            pass
        elif not self._groups:
            self._end_seconds = None
            self._log.begin_purge()
            self._purge_seconds = min(self._purge_seconds, now_seconds + self._delay_seconds)
        elif now_seconds >= taker.schedule.rest_until_seconds:
            # Take turns with the other early snapshots, so that neither kind starves.
            self._has_yielded = not self._has_yielded and taker.request_due(now_seconds)
            if self._has_yielded:
                return
            group = self._groups.popleft()
            if not taker.request_early(group, self._visit):
                self._groups.append(group)

    async def _visit(self, replica: Replica) -> None:
        taker = self._taker
        if self._needs_snapshot(replica) and not await taker.take(replica, is_early=True):
            is_in_time = taker.now_seconds() < (self._end_seconds or 0.0)
            if is_in_time and taker.is_lent(replica.group):
                self._groups.append(replica.group)
                return
        history = replica.history
        await taker.expire(replica, history.swept_index)
        history.swept_index = history.changed_index
        if not taker.engine.is_disk_full:
            taker.engine.for_each_in([replica.group], _append_empty_entry)

    def _needs_snapshot(self, replica: Replica) -> bool:
        taker, index = self._taker, replica.history.swept_index
        entries = replica.node.applied - replica.snapshot_index
        staying = sum(each.index >= index for each in taker.store.snapshots(replica.group))
        lacks_spare = index > 0 and staying < taker.limits.retained
        return entries > (0 if replica.logged_bytes or lacks_spare else EMPTY_ENTRIES_MAX)


def _append_empty_entry(replica: Replica) -> None:
    if replica.is_leader and replica.listener is not None and not replica.listener.advance_time():
        with contextlib.suppress(ProposalDropped):
            replica.node.propose(b"")
