"""What the leader of the system group knows about nodes besides the map. On the loop of shard 0."""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import Final

from rafterd.cluster_map.records import MapState

ZONE_SECONDS: Final = 10.0
"""How long a node has to announce its zone after it has connected."""


class Presence:
    """A node counts as lost when it has been away for `away_seconds`; with 0 it never does."""

    def __init__(self, away_seconds: float, now_seconds: Callable[[], float]) -> None:
        self._away_seconds = away_seconds
        self._now_seconds = now_seconds
        self._seen_seconds: dict[int, float] = {}
        self._joined_seconds: dict[int, float] = {}

    def lost_nodes(self, state: MapState, present: Collection[int]) -> frozenset[int]:
        """Record which nodes are connected now, and return the lost ones."""
        now_seconds, seen = self._now_seconds(), self._seen_seconds
        for node in state.nodes:
            if node in present or node not in seen:
                seen[node] = now_seconds
        if not self._away_seconds:
            return frozenset()
        lost_before = now_seconds - self._away_seconds
        return frozenset(node for node in state.nodes if seen[node] < lost_before)

    def awaits_zone(self, state: MapState) -> bool:
        """Return whether a node may be about to announce its zone, as others have.

        Until then it would count as a zone of its own, and attract the replicas of another.
        """
        now_seconds, joined = self._now_seconds(), self._joined_seconds
        new = [
            node
            for node, record in state.nodes.items()
            if record.incarnation
            and now_seconds < joined.setdefault(node, now_seconds) + ZONE_SECONDS
        ]
        is_missing = any(not state.layout.plan(node).zone for node in new)
        return is_missing and any(plan.zone for plan in state.layout.plans.values())
