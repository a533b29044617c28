"""Judges whether a shard makes progress in storing and applying entries.

Heartbeats need no disk, so Raft alone cannot tell that a node is alive but useless. Leadership,
readiness, Sentinel, quorum guards and the status all use `condition_of`.

Time is counted in checks, one a second, so a process that was paused does not blame its disk. A
shard is slow only compared with its peers, which report their delays.
"""

import logging
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass
from statistics import median_low
from typing import Final, NamedTuple

from rafter_core.log_event import LogEvent
from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.condition import STALLED_SECONDS
from rafterd.multiraft.counters import Condition, Counter
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.leaders.apply_lag import ApplyLag
from rafterd.multiraft.leaders.handicaps import Handicaps
from rafterd.multiraft.placement import shard_of_group

logger = logging.getLogger(f"rafter.{__name__}")

SLOW_FACTOR: Final = 5
WINDOW_CHECKS: Final = 5
"""A shard becomes slow, and recovers, after this many consecutive measurements."""
IDLE_PROBE_CHECKS: Final = 30
_REPORT_CHECKS: Final = 3
"""How long the report of a peer is valid."""


class Delays(NamedTuple):
    """How long a sync takes, and how long a committed entry waits to be applied."""

    sync_ms: int
    apply_ms: int


class DelayReport(AdminMessage, tag="delays"):
    """The `Delays` of the sender."""

    is_lenient = True
    sync_ms: int
    apply_ms: int


SLOW: Final = Delays(100, 10_000)
"""Below these a shard is never slow. It stays slow until it is under half of the thresholds."""


@dataclass(eq=False, repr=False)
class ProgressWatch:
    """Keeps the condition and the lags of one shard current. `tell` reports to its peers."""

    engine: Engine
    shard_counts: ShardCounts
    counters: memoryview
    tell: Callable[[DelayReport], None]
    handicaps: Handicaps

    def __post_init__(self) -> None:
        self._checks = self._idle_checks = self._slow_until = 0
        self._sync_ms = deque([0] * WINDOW_CHECKS, maxlen=WINDOW_CHECKS)
        self._lag = ApplyLag()
        self._reports: dict[tuple[int, int], tuple[int, Delays]] = {}
        self.handlers: Handlers = {DelayReport: self._on_report}

    def _on_report(self, node: int, shard: int, report: DelayReport) -> None:
        self._reports[node, shard] = self._checks, Delays(report.sync_ms, report.apply_ms)

    def check(self, now_seconds: float, is_replayed: bool) -> None:
        """Take a measurement and update the condition. Call it once a second."""
        self._checks += 1
        self._idle_checks += 1
        syncs, stuck_seconds = self.engine.take_sync_times()
        if syncs or stuck_seconds:
            self._sync_ms.append(int(1000 * (stuck_seconds or median_low(syncs))))
            self._idle_checks = 0
        lag = self._lag
        lag.measure(self.engine.active, now_seconds)
        self.handicaps.own_lags = lag.by_group
        self.counters[Counter.LAG_SECONDS] = max(lag.by_group.values(), default=0)
        own = Delays(min(self._sync_ms), 1000 * lag.sustained_seconds if is_replayed else 0)
        # The median rises before the minimum, so disks that slow down together accuse none.
        self.tell(DelayReport(median_low(self._sync_ms), own.apply_ms))
        condition = Condition.SLOW if self._is_slow(own) else Condition.HEALTHY
        if stuck_seconds >= STALLED_SECONDS:
            condition = Condition.STALLED
        if condition != self.counters[Counter.CONDITION]:
            self.counters[Counter.CONDITION] = condition
            logger.warning(
                LogEvent("shard condition changed", to=condition.name.lower(), **own._asdict())
            )
        if self._idle_checks >= (0 if condition else IDLE_PROBE_CHECKS):
            self.engine.probe_disk()

    def _is_slow(self, own: Delays) -> bool:
        was_slow = self._checks <= self._slow_until
        for at, least_ms in enumerate(SLOW):
            delay_ms = own[at] * (2 if was_slow else 1)
            if delay_ms >= least_ms and self._has_faster_quorums(at, delay_ms / SLOW_FACTOR):
                self._slow_until = self._checks + WINDOW_CHECKS
        return self._checks < self._slow_until

    def _has_faster_quorums(self, at: int, delay_ms: float) -> bool:
        """Return whether each group that can spare a replica has a majority within a delay."""
        faster = {
            peer
            for peer, (check, delays) in self._reports.items()
            if check + _REPORT_CHECKS >= self._checks and delays[at] <= delay_ms
        }
        verdicts = [
            2 * sum(self._peer(node, group) in faster for node in voters) > len(voters)
            for group, replica in self.engine.replicas.items()
            if len(voters := replica.voters) > 2
        ]
        return bool(verdicts) and all(verdicts)

    def _peer(self, node: int, group: int) -> tuple[int, int]:
        return node, shard_of_group(group, self.shard_counts.shard_count(node) or 1)
