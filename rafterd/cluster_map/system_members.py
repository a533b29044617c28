"""The members of the system group: every node of the cluster, once it has joined.

An odd number of them vote, at most seven: more would make the group slower and hardly safer.
"""

from __future__ import annotations

from collections.abc import Callable

from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafterd.cluster_map.layout import ForgetNode, Stage
from rafterd.cluster_map.layout_changes import groups_on, placement_of
from rafterd.cluster_map.records import MapState
from rafterd.library.engine.member_changes import (
    has_caught_up,
    propose_change,
    propose_member_change,
)
from rafterd.library.engine.replica import Replica
from rafterd.library.placement import SYSTEM_GROUP, node_of

SYSTEM_VOTERS_MAX = 7


class SystemMembers:
    """Lets nodes into the system group and out of it. For its leader, on the loop of shard 0.

    `hand_over(replica, node)` gives the group to another leader.
    """

    def __init__(
        self,
        replica: Replica,
        hand_over: Callable[[Replica, int], None],
    ) -> None:
        self._replica = replica
        self._hand_over = hand_over

    def poll(self, state: MapState) -> ForgetNode | None:
        """Take the next step; return a node that has left, so that the map can forget it."""
        members = self._replica.node.membership
        if members.is_joint or state.replacements or not state.groups:
            return None
        leaving = {
            node
            for node, plan in state.layout.plans.items()
            if plan.stage is Stage.REMOVING and not groups_on(state, node)
        }
        present = {*map(node_of, members.nodes)}
        for node in sorted(leaving - present):
            return ForgetNode(node)
        placement = placement_of(state, SYSTEM_GROUP)
        wanted = {placement.replica_on(node) for node in state.nodes.keys() - leaving}
        gone = [item for item in members.nodes if item not in wanted]
        staying = [item for item in members.nodes if item in wanted]
        joined = [
            item
            for item in sorted(wanted.difference(members.nodes, placement.leaving))
            if state.nodes[node_of(item)].incarnation
        ]
        if gone:
            self._remove(gone[0], staying)
        elif joined:
            propose_member_change(self._replica, ChangeKind.ADD_LEARNER, joined[0])
        elif len(members.voters) < _voters_wanted(len(staying)):
            for node in members.learners:
                if has_caught_up(self._replica, node):
                    propose_member_change(self._replica, ChangeKind.ADD_VOTER, node)
                    break
        return None

    def _remove(self, node: int, staying: list[int]) -> None:
        """Remove a member, promoting a learner in the same change if one replaces it.

        The group could otherwise lose its majority with the next node, before the learner votes.
        """
        replica = self._replica
        voters, learners = replica.node.membership.voters, replica.node.membership.learners
        if node == replica.node.node_id:
            others = [voter for voter in voters if voter in staying]
            ready = [item for item in learners if item in staying and has_caught_up(replica, item)]
            if others:
                self._hand_over(replica, node_of(others[0]))
            elif ready:
                propose_member_change(replica, ChangeKind.ADD_VOTER, ready[0])
            return
        changes = [Change(ChangeKind.REMOVE_NODE, node)]
        successors = [learner for learner in learners if learner in staying]
        if node in voters and successors and len(voters) <= _voters_wanted(len(staying)):
            ready = [item for item in successors if has_caught_up(replica, item)]
            if not ready:
                return
            changes.append(Change(ChangeKind.ADD_VOTER, ready[0]))
        propose_change(replica, ConfChange(tuple(changes)))


def _voters_wanted(nodes: int) -> int:
    """Return the number of voters. It is odd, since one more would tolerate no more failures."""
    return min(SYSTEM_VOTERS_MAX, nodes - 1 + nodes % 2)
