"""Members that come and go at run time: what the leader of a group does for it.

What a node is to be stands in the group's own state, so whoever leads goes on with it, whatever
has crashed in between.
"""

from __future__ import annotations

from collections.abc import Callable

from rafter_core import Membership
from rafter_core.conf_change import ChangeKind
from rafterd.library.api.session_machine import Wanted
from rafterd.library.engine.member_changes import has_caught_up, propose_member_change
from rafterd.library.engine.replica import Replica

VOTER = "voter"
LEARNER = "learner"
NOTHING = ""


def is_as_wanted(members: Membership, node: int, role: str) -> bool:
    """Return whether a node is what it is to be."""
    if members.is_joint:
        return False
    if role == VOTER:
        return node in members.voters
    if role == LEARNER:
        return node in members.learners
    return node not in members.nodes


class MemberKeeper:
    """Makes the members of the groups that are led here what they are to be. On the loop.

    `hand_over(replica)` gives a group to another leader.
    """

    def __init__(
        self,
        *,
        node: int,
        hand_over: Callable[[Replica], None],
    ) -> None:
        self._node = node
        self._hand_over = hand_over

    def look_at(self, replica: Replica, wanted: dict[int, Wanted]) -> bool:
        """Take the next step in a group; return whether all is as wanted."""
        members = replica.node.membership
        for node, (_, role) in wanted.items():
            if not is_as_wanted(members, node, role):
                if replica.is_leader and not members.is_joint:
                    self._step(replica, node, role)
                return False
        return True

    def _step(self, replica: Replica, node: int, role: str) -> None:
        members = replica.node.membership
        if role == NOTHING:
            if node == self._node and len(members.voters) > 1:
                # Whoever leaves is best not the one that leads.
                self._hand_over(replica)
            else:
                propose_member_change(replica, ChangeKind.REMOVE_NODE, node)
        elif node not in members.nodes or role == LEARNER:
            propose_member_change(replica, ChangeKind.ADD_LEARNER, node)
        elif has_caught_up(replica, node):
            propose_member_change(replica, ChangeKind.ADD_VOTER, node)
