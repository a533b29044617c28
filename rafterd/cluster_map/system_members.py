"""The members of the system group: every node of the cluster, once it has joined.

An odd number of them vote, at most seven: more would make the group slower and hardly safer. The
voters are spread over the zones, and fewer vote if only that survives the loss of a zone. They
change in one step, so that no configuration in between is more fragile.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafter_kv.replica_placement.zones import choose_voters, survives_zone_loss
from rafterd.cluster_map.layout import ForgetNode, Stage
from rafterd.cluster_map.layout_changes import groups_on, placement_of, zones_of
from rafterd.cluster_map.records import MapState
from rafterd.multiraft.engine.member_changes import (
    has_caught_up,
    propose_change,
    propose_member_change,
)
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import SYSTEM_GROUP, node_of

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

    def poll(
        self, state: MapState, lost: Collection[int] = (), *, keeps_voters: bool = False
    ) -> ForgetNode | None:
        """Take the next step; return a node that has left, so that the map can forget it.

        `lost` nodes give up their votes if others can take them. With `keeps_voters`, nodes only
        join and leave.
        """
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
        by_node = zones_of(state)
        zones = {item: by_node[node_of(item)] for item in staying}
        own = self._replica.node.node_id
        staying.sort(
            key=lambda item: (item != own, node_of(item) in lost, item in members.learners)
        )
        if gone:
            self._remove(gone[0], staying, zones)
        elif joined:
            propose_member_change(self._replica, ChangeKind.ADD_LEARNER, joined[0])
        elif not keeps_voters and {*self._choose(staying, zones)} != {*members.voters}:
            changes = self._changes_to(self._choose(self._available(staying), zones), staying)
            if changes:
                propose_change(self._replica, ConfChange(tuple(changes)))
        return None

    def _remove(self, node: int, staying: list[int], zones: dict[int, str]) -> None:
        """Remove a member, promoting a learner in the same change if one replaces it.

        The group could otherwise lose its majority with the next node, before the learner votes.
        """
        replica, available = self._replica, self._available(staying)
        voters = replica.node.membership.voters
        if node == replica.node.node_id:
            others = [item for item in available if item in voters]
            if others:
                self._hand_over(replica, node_of(others[0]))
            elif available:
                propose_member_change(replica, ChangeKind.ADD_VOTER, available[0])
            return
        changes = [Change(ChangeKind.REMOVE_NODE, node)]
        if node in voters:
            chosen, best = self._choose(available, zones), self._choose(staying, zones)
            if _strength(chosen, zones) < min(_strength(best, zones), _strength(voters, zones)):
                return
            changes += self._changes_to(chosen, staying)
        propose_change(replica, ConfChange(tuple(changes)))

    def _available(self, members: list[int]) -> list[int]:
        """Return the members that vote, or could do so now."""
        voters = self._replica.node.membership.voters
        return [item for item in members if item in voters or self._is_live(item)]

    def _is_live(self, member: int) -> bool:
        return member == self._replica.node.node_id or has_caught_up(self._replica, member)

    def _choose(self, members: list[int], zones: dict[int, str]) -> list[int]:
        """Return the best voters. An even number of them stays, unless the zones forbid it."""
        voting = len({*members}.intersection(self._replica.node.membership.voters))
        return choose_voters(members, zones, max(voting, _voters_wanted(len(members))))

    def _changes_to(self, chosen: list[int], staying: list[int]) -> list[Change]:
        """Return the changes that make these the voters; none if that would risk the quorum."""
        voters = self._replica.node.membership.voters
        demoted = [item for item in voters if item in staying and item not in chosen]
        if any(map(self._is_live, demoted)) and not all(map(self._is_live, chosen)):
            return []
        return [
            *(Change(ChangeKind.ADD_VOTER, item) for item in chosen if item not in voters),
            *(Change(ChangeKind.ADD_LEARNER, item) for item in demoted),
        ]


def _strength(voters: Sequence[int], zones: dict[int, str]) -> tuple[bool, int]:
    """Return whether voters survive the loss of a zone, and that of how many nodes."""
    return survives_zone_loss(voters, zones), (len(voters) - 1) // 2


def _voters_wanted(nodes: int) -> int:
    """Return the number of voters. It is odd, since one more would tolerate no more failures."""
    return min(SYSTEM_VOTERS_MAX, nodes - 1 + nodes % 2)
