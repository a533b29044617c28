"""Tells which replicas could lead their group, but would serve it worse than others.

The host gives such a replica a *handicap* above 0, as the server does while search indexes are
missing. Unlike unwillingness, it only counts against replicas with a lower one.
"""

from collections.abc import Callable, Mapping
from typing import Final

from rafterd.multiraft.admin import AdminMessage

VALID_SECONDS: Final = 3.0


class Handicapped(AdminMessage, tag="handicapped"):
    """All groups of the sending shard that have a handicap, each with that. Sent every second."""

    unused: int
    groups: list[tuple[int, int]]


class Handicaps:
    """Those of one shard, and those that its peers have reported."""

    def __init__(self, now_seconds: Callable[[], float]) -> None:
        self.own: Mapping[int, int] = {}
        """By group, without zeros. The host sets it."""
        self._now_seconds = now_seconds
        self._reported: dict[tuple[int, int], tuple[float, dict[int, int]]] = {}
        self._had_any = False

    def message(self) -> Handicapped | None:
        """Return what the peers have to be told now."""
        had_any, self._had_any = self._had_any, bool(self.own)
        return Handicapped(1, sorted(self.own.items())) if self.own or had_any else None

    def receive(self, node: int, shard: int, message: Handicapped) -> None:
        """Replace the report of a peer."""
        self._reported[node, shard] = self._now_seconds() + VALID_SECONDS, dict(message.groups)

    def excess(self, node: int, group: int) -> int:
        """Return by how much the handicap of another node exceeds that of this one."""
        now_seconds = self._now_seconds()
        reported = [
            groups.get(group, 0)
            for (sender, _), (until_seconds, groups) in self._reported.items()
            if sender == node and until_seconds > now_seconds
        ]
        return max(reported, default=0) - self.own.get(group, 0)
