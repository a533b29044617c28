"""The steps by which the leader of a group changes its members.

The requested roles are in the group's state, and each node reports which replica it runs. So any
leader continues a change.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping

from rafter_core import Membership
from rafter_core.conf_change import Change, ChangeKind
from rafterd.multiraft.placement import nodes_of, replica_on

VOTER = "voter"
LEARNER = "learner"
NOTHING = ""


def by_node(members: Membership) -> Membership:
    """Return a configuration with node IDs in place of IDs in Raft."""
    voters, outgoing, learners, learners_next = map(nodes_of, members[:4])
    return Membership(voters, outgoing, learners, learners_next, members.auto_leave)


def unpack_members(answer: list[list[int]]) -> Membership:
    """Return the configuration in a leader's answer."""
    voters, outgoing, learners, learners_next = map(tuple, answer)
    return Membership(voters, outgoing, learners, learners_next)


def is_as_wanted(members: Membership, node: int, role: str) -> bool:
    """Return whether a node has its role."""
    if members.is_joint:
        return False
    if role == VOTER:
        return node in members.voters
    if role == LEARNER:
        return node in members.learners
    return node not in members.nodes


def next_changes(
    members: Membership,
    roles: Mapping[int, str],
    running: Mapping[int, int],
    unapproved: Collection[int],
) -> Iterator[Change]:
    """Yield the next change for each node that needs one. A promotion may have to wait.

    `running` has the replica on each node that can be reached. The replicas on `unapproved` nodes
    do not displace a member.
    """
    for node, role in roles.items():
        present = replica_on(members.nodes, node)
        wanted = running.get(node, present)
        if members.voters == (present,):
            continue
        if present and (role == NOTHING or (wanted != present and node not in unapproved)):
            yield Change(ChangeKind.REMOVE_NODE, present)
        elif not present:
            if role != NOTHING and wanted:
                yield Change(ChangeKind.ADD_LEARNER, wanted)
        elif not is_as_wanted(members, present, role):
            yield Change(ChangeKind.ADD_VOTER if role == VOTER else ChangeKind.ADD_LEARNER, present)
