"""Moves replicas: the steps that the leader of a group takes until its members match the map.

New replicas join as learners. When they have caught up, one change makes them voters and removes
the replicas that leave: raft takes it in one step or through a joint configuration, so at no time
do fewer replicas count than before or after. A leader that leaves hands the group over first.

At last the leader commits a mark, and reports to the leader of the system group. Only with the mark
it is certain that it still leads: the replicas that left are removed with their data.

A replica that is rebuilt is *superseded* by a new one on the same node. It has to leave first,
because a node runs one replica of a group at a time. That step also serves the system group.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafterd.cluster_map.layout import GroupReport, GroupSettled, Placement, ReplicaRemoved
from rafterd.multiraft.engine.member_changes import ProposedChanges, Replicas, has_caught_up
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of


class GroupPlacer:
    """Moves the replicas of the groups that this shard leads.

    Call `poll` several times a second, on the shard's event loop. `report` sends a message to the
    leader of the system group; the message may be lost. `hand_over(replica, node)` gives a group to
    another leader.
    """

    def __init__(
        self,
        *,
        replicas: Replicas,
        hand_over: Callable[[Replica, int], None],
        report: Callable[[GroupReport], None],
    ) -> None:
        self._replicas = replicas
        self._hand_over = hand_over
        self._report = report
        self._changes = ProposedChanges()

    def poll(self, placements: Iterable[Placement], paused: Collection[int]) -> None:
        """Advance each unsettled placement, except those of `paused` groups."""
        wanted = {item.group: item for item in placements if item.group not in paused}

        def step(replica: Replica) -> None:
            if not self._changes.may_propose(replica):
                return
            placement, members = wanted[replica.group], replica.node.membership.nodes
            if any(replica.id_on(node_of(item)) > item for item in placement.replicas):
                return  # this shard's map is outdated
            if placement.superseded((*members, *placement.leaving)):
                self._rebuild_step(replica, placement)
            else:
                self._step(replica, placement)

        self._replicas.for_each_in(wanted, step)

    def _step(self, replica: Replica, placement: Placement) -> None:
        members, wanted = replica.node.membership, placement.replicas
        mark = b"placed %d" % placement.version
        missing = [item for item in wanted if item not in members.nodes]
        learners = [item for item in wanted if item in members.learners]
        leaving = [item for item in members.nodes if item not in wanted]
        if missing:
            self._propose(replica, [Change(ChangeKind.ADD_LEARNER, missing[0])])
        elif learners and not all(has_caught_up(replica, learner) for learner in learners):
            return
        elif replica.node.node_id in leaving:
            # The group goes to a replica that stays. If there is none yet, the new ones vote first.
            successors = [item for item in wanted if item in members.voters]
            if successors:
                self._hand_over(replica, node_of(successors[0]))
            else:
                self._propose(replica, [Change(ChangeKind.ADD_VOTER, item) for item in learners])
        elif learners or leaving:
            self._propose(
                replica,
                [
                    *(Change(ChangeKind.ADD_VOTER, item) for item in learners),
                    *(Change(ChangeKind.REMOVE_NODE, item) for item in leaving),
                ],
            )
        elif mark in replica.changes:
            self._report(GroupSettled(placement.group, placement.version))
        else:
            self._propose(replica, [Change(ChangeKind.UPDATE_NODE, replica.node.node_id)], mark)

    def _rebuild_step(self, replica: Replica, placement: Placement) -> None:
        """Remove a superseded replica, or add the members without which it cannot leave."""
        members, own_id = replica.node.membership, replica.node.node_id
        for old in placement.superseded(placement.leaving):
            if old not in members.nodes:
                mark = b"removed %d" % old
                if mark in replica.changes:
                    self._report(ReplicaRemoved(placement.group, old))
                else:
                    self._propose(replica, [Change(ChangeKind.UPDATE_NODE, own_id)], mark)
                return
        superseded = placement.superseded(members.nodes)
        occupied = {*map(node_of, (*superseded, *members.voters))}
        joining = [item for item in placement.replicas if node_of(item) not in occupied]
        live = [item for item in members.voters if item == own_id or has_caught_up(replica, item)]
        for old in sorted(superseded, key=lambda item: (item in live, item == own_id)):
            # After a restart it may run again, and the group may need it for a majority.
            others = [item for item in live if item != old]
            is_needed = 2 * len(others) < len(members.voters) or (joining and len(others) == 1)
            if old in live and is_needed:
                continue
            if old == own_id:
                self._hand_over(replica, node_of(others[0]))
                return
            if 2 * len(others) > len({*members.voters} - {old}):
                self._propose(replica, [Change(ChangeKind.REMOVE_NODE, old)])
                return
        for item in joining if placement.group != SYSTEM_GROUP else ():
            if item not in members.nodes or has_caught_up(replica, item):
                kind = ChangeKind.ADD_VOTER if item in members.nodes else ChangeKind.ADD_LEARNER
                self._propose(replica, [Change(kind, item)])
                return

    def _propose(self, replica: Replica, changes: list[Change], context: bytes = b"") -> None:
        self._changes.propose(replica, ConfChange(tuple(changes), context=context))
