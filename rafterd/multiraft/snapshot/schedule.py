"""When a snapshot is due.

A *regular* snapshot is requested, or due by the length of the log. An *early* one is due when
replaying the shard's logs would be slow, when the data has shrunk, or when a change is old: by the
machine's own limit, or by that of the node (`sweep.py`). Early snapshots begin one at a time, with
a rest after each. They do not compact the log, so they cut off no follower or archiver.

A state machine may have these attributes:

    used_bytes               the size of its state
    snapshot_age_seconds     how soon it wants its changes in a snapshot; 0 for no limit
    skips_replay             true if it stores its state itself
    expect_early_snapshot()  called before `prepare_snapshot`
"""

import heapq
from collections.abc import Iterable, Mapping
from typing import Final

from rafter_storage.snapshot_store import SnapshotStore
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.settings import SnapshotSection

REPLAY_SECONDS: Final = 3.0
"""How long a shard may need to replay the groups whose snapshot would be much cheaper."""
COST_FACTOR: Final = 25
"""A replay or an age is too long only beyond this multiple of the snapshot's cost."""
PLAIN_COST_FACTOR: Final = 100
PLAIN_BYTES_PER_SECOND: Final = 256 << 10
"""A log that replays this fast has the higher factor, since a regular snapshot will end it."""
REST_FACTOR: Final = 9
"""After an early snapshot, no other one begins for this multiple of its cost."""
FAILURE_SECONDS: Final = 60.0
SHRUNK_SHARE: Final = 2 / 3
SHRUNK_BYTES_MIN: Final = 1 << 20

_COST_SECONDS_MIN: Final = 0.002
_BYTES_PER_SECOND: Final = 100 << 20
"""The assumed speed until a group has taken a snapshot."""


class SnapshotSchedule:
    """Decides for the replicas of one shard. On their loop."""

    def __init__(
        self, replicas: Mapping[int, Replica], store: SnapshotStore, limits: SnapshotSection
    ) -> None:
        self.rest_until_seconds = 0.0
        self._replicas = replicas
        self._store = store
        self._limits = limits
        # A heap of times and groups. An item is void unless the replica still has that time.
        self._due: list[tuple[float, int]] = []
        # By group, the time of a replay that is slow for its snapshot's cost.
        self._slow: dict[int, float] = {}

    def is_log_long(self, replica: Replica, newest_index: int, newest_bytes: int) -> bool:
        """Return whether a regular snapshot is due. These never write more than the log does."""
        history, limits = replica.history, self._limits
        index = history.regular_indexes[-1] if history.regular_indexes else newest_index
        logged_bytes = replica.logged_bytes + history.early_bytes
        return replica.node.applied - index >= limits.log_entries or (
            logged_bytes >= limits.log_bytes and logged_bytes >= newest_bytes
        )

    def review(self, groups: Iterable[int], now_seconds: float, *, with_sizes: bool) -> None:
        """Plan the early snapshots of groups that have changed."""
        for group in groups:
            replica = self._replicas.get(group)
            if replica is None or replica.is_installing or not replica.logged_bytes:
                continue
            history, machine = replica.history, replica.machine
            if now_seconds < history.early_after_seconds:
                continue
            cost_seconds = history.cost_seconds or self._newest_bytes(group) / _BYTES_PER_SECOND
            cost_seconds = max(cost_seconds, _COST_SECONDS_MIN)
            if _is_replay_slow(replica, cost_seconds):
                self._slow[group] = replica.replay_seconds
            if age_seconds := getattr(machine, "snapshot_age_seconds", 0):
                self._plan(replica, now_seconds + max(age_seconds, COST_FACTOR * cost_seconds))
            if with_sizes and self._has_shrunk(replica):
                self._plan(replica, now_seconds)

    def take_due(self, now_seconds: float) -> int | None:
        """Return a group whose early snapshot is due. Unless it gets one, a review plans anew."""
        due, slow = self._due, self._slow
        while due and due[0][0] <= now_seconds:
            seconds, group = heapq.heappop(due)
            replica = self._replicas.get(group)
            if replica is not None and replica.history.due_seconds == seconds:
                replica.history.due_seconds = None
                return group
        if slow and sum(slow.values()) >= REPLAY_SECONDS:
            group = max(slow, key=slow.__getitem__)
            del slow[group]
            return group
        return None

    def attempted(
        self, replica: Replica, cost_seconds: float, now_seconds: float, *, is_early: bool
    ) -> None:
        """Record the end of a snapshot. It counts as failed unless `taken` follows."""
        history = replica.history
        history.cost_seconds, history.due_seconds = cost_seconds, None
        history.early_after_seconds = now_seconds + FAILURE_SECONDS
        self._slow.pop(replica.group, None)
        if is_early:
            self.rest_until_seconds = now_seconds + REST_FACTOR * cost_seconds

    def taken(self, replica: Replica, covered_bytes: int, *, is_early: bool) -> None:
        """Record the replica's new snapshot, before older ones are retired."""
        history, index = replica.history, replica.snapshot_index
        history.early_after_seconds = 0.0
        history.early_bytes = history.early_bytes + covered_bytes if is_early else 0
        if covered_bytes:
            history.changed_index = index
        if is_early and not history.regular_indexes:
            retained, snapshots = self._limits.retained, self._store.snapshots(replica.group)
            older = [each.index for each in snapshots if each.index < index]
            history.regular_indexes = tuple([0] * retained + older)[-retained:]
        elif history.regular_indexes and not is_early:
            history.regular_indexes = (*history.regular_indexes[1:], index)

    def retained_index(self, group: int) -> int:
        """Return the index after which a group's log is kept."""
        index, replica = self._store.compactable_index(group), self._replicas.get(group)
        if replica is None:
            return index
        history, newest = replica.history, self._store.newest(group)
        expired_index = min(history.expired_index, 0 if newest is None else newest.index)
        return max(expired_index, min((index, *history.regular_indexes)))

    def _plan(self, replica: Replica, seconds: float) -> None:
        history = replica.history
        if history.due_seconds is None or seconds < history.due_seconds:
            history.due_seconds = seconds
            heapq.heappush(self._due, (seconds, replica.group))

    def _has_shrunk(self, replica: Replica) -> bool:
        before = replica.history.used_bytes
        if before is None or before < SHRUNK_BYTES_MIN:
            return False
        used_bytes: int = getattr(replica.machine, "used_bytes", before)
        return used_bytes <= min(before * SHRUNK_SHARE, before - SHRUNK_BYTES_MIN)

    def _newest_bytes(self, group: int) -> int:
        newest = self._store.newest(group)
        return 0 if newest is None else newest.manifest.size_bytes


def _is_replay_slow(replica: Replica, cost_seconds: float) -> bool:
    seconds = 0.0 if getattr(replica.machine, "skips_replay", False) else replica.replay_seconds
    is_plain = replica.logged_bytes >= seconds * PLAIN_BYTES_PER_SECOND
    return seconds > cost_seconds * (PLAIN_COST_FACTOR if is_plain else COST_FACTOR)
