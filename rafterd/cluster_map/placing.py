"""Moves replicas: the steps that the leader of a group takes until its members match the map.

The leader then commits a mark, and reports to the leader of the system group. Only the mark proves
that it still leads: the replicas that left are removed with their data.

A replica that is rebuilt is *superseded* by a new one on the same node. Its removal is reported
separately, so that the node can start the new one. That step also serves the system group.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Mapping

from rafter_core.conf_change import ChangeKind
from rafterd.cluster_map.layout import (
    GroupReport,
    GroupSettled,
    GroupUnsettled,
    Placement,
    ReplicaRemoved,
)
from rafterd.multiraft.engine.member_changes import (
    ChooseSuccessor,
    Replicas,
    confirm,
    take_step,
    transfer,
    view_of,
)
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of
from rafterd.multiraft.reconciler import NOTHING, VOTER, View, next_step

GROUPS_PER_POLL = 16


class GroupPlacer:
    """Moves the replicas of the groups that this shard leads.

    Call `poll` several times a second, on the shard's event loop. `report` sends a message to the
    leader of the system group; the message may be lost.
    """

    def __init__(
        self, *, replicas: Replicas, choose: ChooseSuccessor, report: Callable[[GroupReport], None]
    ) -> None:
        self._replicas = replicas
        self._choose = choose
        self._report = report
        self.may_take_over: Callable[[Replica, int, frozenset[int]], bool] = lambda *_: True
        """Asked with the leader, a node that has caught up, and the nodes that it is to replace."""

    def poll(self, placements: Iterable[Placement], paused: Collection[int]) -> None:
        """Advance each unsettled placement, except those of `paused` groups."""
        wanted = {item.group: item for item in placements if item.group not in paused}
        self._replicas.for_each_in(wanted, lambda each: self._step(each, wanted[each.group]))

    def _step(self, replica: Replica, placement: Placement) -> None:
        view = view_of(replica)
        # A member that is newer than its placement shows that this shard's map is outdated.
        if view is None or any(replica.id_on(node_of(item)) > item for item in placement.replicas):
            return
        for old in placement.superseded(placement.leaving):
            if old not in view.members.nodes:
                if confirm(replica, view.leader, b"removed %d" % old):
                    self._report(ReplicaRemoved(placement.group, old))
                return
        wanted = dict.fromkeys(placement.replicas, VOTER)
        wanted |= {member: NOTHING for member in view.members.nodes if member not in wanted}
        step = next_step(self._without_unfit(replica, view, placement), wanted)
        if step is None:
            if confirm(replica, view.leader, b"placed %d" % placement.version):
                self._report(GroupSettled(placement.group, placement.version))
        elif step.successors:
            transfer(replica, self._choose(replica, step.successors))
        elif placement.group != SYSTEM_GROUP or all(  # see `system_members` for additions
            kind is ChangeKind.REMOVE_NODE for kind, _ in step.changes
        ):
            take_step(replica, step)

    def _without_unfit(self, replica: Replica, view: View, placement: Placement) -> View:
        """Return a view in which a new replica is ready only if it `may_take_over`."""
        voters = view.members.voters
        leaving = frozenset(map(node_of, voters)).difference(map(node_of, placement.replicas))
        joining = view.ready.difference(voters) if leaving else set()
        unfit = {
            each for each in joining if not self.may_take_over(replica, node_of(each), leaving)
        }
        return view._replace(ready=view.ready - unfit)


class MemberCheck:
    """Compares the data groups that this shard leads with the map, in turns. Wakes none of them.

    Call `poll` several times a second, on the shard's event loop. `report` sends a message to the
    leader of the system group; the message may be lost.

    A leader whose map is outdated may undo the last step of a move or a replacement. The leader
    that notices only reports it, since its own map may be outdated too: it could add a node that
    has just been given up. If the map agrees, the placement is unsettled, and `GroupPlacer` takes
    the steps.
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
