"""Finds groups whose members differ from a placement that the map considers settled.

A leader whose map is outdated may undo the last step of a move or a replacement. The leader that
notices only reports it, since its own map may be outdated too: it could add a node that has just
been given up. If the map agrees, the placement is unsettled, and `GroupPlacer` takes the steps.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping

from rafterd.cluster_map.layout import GroupUnsettled, Placement
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP

GROUPS_PER_POLL = 16


class MemberCheck:
    """Compares the data groups that this shard leads with the map, in turns. Wakes none of them.

    Call `poll` several times a second, on the shard's event loop. `report` sends a message to the
    leader of the system group; the message may be lost.
    """

    def __init__(
        self,
        *,
        replicas: Mapping[int, Replica],
        placement: Callable[[int], Placement],
        report: Callable[[GroupUnsettled], None],
    ) -> None:
        self._replicas = replicas
        self._placement = placement
        self._report = report
        self._unchecked: list[int] = []

    def poll(self) -> None:
        """Check the next GROUPS_PER_POLL groups."""
        groups = self._unchecked = self._unchecked or [*self._replicas]
        for group in groups[-GROUPS_PER_POLL:]:
            replica = self._replicas.get(group)
            if group != SYSTEM_GROUP and replica is not None and replica.is_leader:
                self._check(replica, self._placement(group))
        del groups[-GROUPS_PER_POLL:]

    def _check(self, replica: Replica, placement: Placement) -> None:
        members = replica.node.membership
        differs = bool(members.learners) or {*members.voters} != {*placement.replicas}
        # A new leader may not have applied the last changes yet.
        if differs and placement.is_settled and replica.applied.term == replica.node.term:
            self._report(GroupUnsettled(placement.group, placement.version))
