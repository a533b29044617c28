"""The membership of a group as the library reports it."""

from rafter_core import Membership
from rafterd.multiraft.placement import nodes_of


def by_node(members: Membership) -> Membership:
    """Return a configuration with node IDs in place of IDs in Raft."""
    voters, outgoing, learners, learners_next = map(nodes_of, members[:4])
    return Membership(voters, outgoing, learners, learners_next, members.auto_leave)


def unpack_members(answer: list[list[int]]) -> Membership:
    """Return the configuration in a leader's answer."""
    voters, outgoing, learners, learners_next = map(tuple, answer)
    return Membership(voters, outgoing, learners, learners_next)
