"""Measures the *lag* of replicas: for how long a committed entry has waited to be applied.

A count of entries says little, since one may take a microsecond or several seconds. The commit
indexes are sampled once a second, so the true lag is up to a second longer.
"""

from collections.abc import Iterable
from typing import Final

from rafterd.multiraft.counters import GroupCounter
from rafterd.multiraft.engine.replica import Replica

_SAMPLES_MAX: Final = 128


class _ReplicaLag:
    """The entries that one replica has yet to apply."""

    def __init__(self, replica: Replica, now_seconds: float) -> None:
        self._replica = replica
        self.lag_seconds = self.standstill_seconds = 0
        self._applied, self._progress_seconds = replica.node.applied, now_seconds
        # When each commit index was first seen, the oldest first.
        self._commits: dict[int, float] = {}

    def measure(self, now_seconds: float) -> None:
        replica, applied = self._replica, self._replica.node.applied
        waiting = [sample for sample in self._commits.items() if sample[0] > applied]
        self._commits = dict(waiting if len(waiting) < _SAMPLES_MAX else waiting[::2])
        self._commits.setdefault(replica.node.commit, now_seconds)
        self.lag_seconds = round(now_seconds - waiting[0][1]) if waiting else 0
        longest = max(self.standstill_seconds, round(now_seconds - self._progress_seconds))
        self.standstill_seconds = min(longest, self.lag_seconds)
        if applied != self._applied or not (replica.is_busy or replica.is_installing):
            self._applied, self._progress_seconds = applied, now_seconds


class ApplyLag:
    """The lags of one shard's replicas, in whole seconds."""

    def __init__(self) -> None:
        self.by_group: dict[int, int] = {}
        """Without zeros."""
        self.sustained_seconds = 0
        """The greatest lag that no single long command, snapshot or pause explains."""
        self._lags: dict[Replica, _ReplicaLag] = {}

    def measure(self, active: Iterable[Replica], now_seconds: float) -> None:
        """Sample the replicas that are awake, and publish their lags. Call it once a second."""
        before, self._lags = self._lags, {}
        for replica in active:
            if replica.node.applied < replica.node.commit:
                if replica in before:
                    self._lags[replica] = before.pop(replica)
                else:
                    self._lags[replica] = _ReplicaLag(replica, now_seconds)
        for replica in before:
            replica.words[GroupCounter.LAG_SECONDS] = 0
        self.by_group, self.sustained_seconds = {}, 0
        for replica, lag in self._lags.items():
            lag.measure(now_seconds)
            replica.words[GroupCounter.LAG_SECONDS] = seconds = lag.lag_seconds
            if seconds:
                self.by_group[replica.group] = seconds
                sustained = seconds - lag.standstill_seconds
                self.sustained_seconds = max(self.sustained_seconds, sustained)
