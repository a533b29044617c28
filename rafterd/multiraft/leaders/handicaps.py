"""Tells which replicas could lead their group, but would serve it worse than others.

The host gives such a replica a *handicap* above 0, as the server does while search indexes are
missing. Unlike unwillingness, it only counts against replicas with a lower one.

A replica's lag (see `apply_lag`) travels in the high bits of its handicap.
"""

from collections.abc import Callable, Mapping
from typing import Final

from rafterd.multiraft.admin import AdminMessage
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.multiraft.placement import shard_of_group

VALID_SECONDS: Final = 3.0
LAG_UNIT: Final = 1 << 32
"""The handicap for each second of lag. Those of the host are lower."""


class Handicapped(AdminMessage, tag="handicapped"):
    """All groups of the sending shard that have a handicap, each with that. Sent every second."""

    unused: int
    groups: list[tuple[int, int]]


class Handicaps:
    """Those of one shard, and those that its peers have reported."""

    def __init__(self, shard_counts: ShardCounts, now_seconds: Callable[[], float]) -> None:
        self.own: Mapping[int, int] = {}
        """By group, without zeros. The host sets it."""
        self.own_lags: Mapping[int, int] = {}
        """In seconds, likewise."""
        self._shard_counts = shard_counts
        self._now_seconds = now_seconds
        self._reported: dict[tuple[int, int], tuple[float, dict[int, int]]] = {}
        self._had_any = False

    def message(self) -> Handicapped | None:
        """Return what the peers have to be told now."""
        groups = [
            (group, self.own.get(group, 0) + LAG_UNIT * self.own_lags.get(group, 0))
            for group in sorted({*self.own, *self.own_lags})
        ]
        had_any, self._had_any = self._had_any, bool(groups)
        return Handicapped(1, groups) if groups or had_any else None

    def receive(self, node: int, shard: int, message: Handicapped) -> None:
        """Replace the report of a peer."""
        self._reported[node, shard] = self._now_seconds() + VALID_SECONDS, dict(message.groups)

    def excess(self, node: int, group: int) -> int:
        """Return by how much the handicap of another node exceeds that of this one, lag aside."""
        return self._handicap(node, group) % LAG_UNIT - self.own.get(group, 0)

    def lag(self, node: int, group: int) -> int:
        """Return the lag of another node's replica, in seconds."""
        return self._handicap(node, group) // LAG_UNIT

    def is_behind(self, node: int, group: int) -> bool:
        """Return whether another node lags over twice as much as this one.

        Long commands make all replicas lag alike, which is no reason to prefer any.
        """
        return self.lag(node, group) > 2 * self.own_lags.get(group, 0)

    def is_ahead(self, node: int, group: int) -> bool:
        """Return whether this node lags over twice as much as another."""
        return self.own_lags.get(group, 0) > 2 * self.lag(node, group)

    def _handicap(self, node: int, group: int) -> int:
        until_seconds, groups = self._reported.get(self._peer(node, group), (0.0, {}))
        return groups.get(group, 0) if until_seconds > self._now_seconds() else 0

    def _peer(self, node: int, group: int) -> tuple[int, int]:
        return node, shard_of_group(group, self._shard_counts.shard_count(node) or 1)
