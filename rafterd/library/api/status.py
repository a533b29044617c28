"""The status and the members of a group, as one node reports them."""

from __future__ import annotations

from typing import Final, NamedTuple

from rafter_core import Membership, Role
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import node_of, nodes_of

_HELD: Final = "the upgrade is held"


class GroupStatus(NamedTuple):
    """One node's view of a group.

    `role` is "leader", "follower", "candidate", "learner", "non-member" or "stopped". On the
    leader, `lag` has the number of entries that each other member lacks. `failure` says why the
    replica is stopped, and `warning` what else needs attention. It also tells of a held upgrade.
    """

    group: int
    role: str
    lag: dict[int, int]
    leader: int | None = None
    term: int = 0
    last_index: int = 0
    commit_index: int = 0
    applied_index: int = 0
    snapshot_index: int = 0
    voters: tuple[int, ...] = ()
    learners: tuple[int, ...] = ()
    failure: str = ""
    warning: str = ""


class StoredGroup(NamedTuple):
    """A replica in a node's data directory, with the newest members that the node knows.

    `stage` is "empty" before its first entry, "member", "removed" if the group has continued
    without it, or "abandoned" if another group with its number prevails.
    """

    group: int
    stage: str
    is_open: bool
    voters: tuple[int, ...]
    learners: tuple[int, ...]


def held_notice(nodes: list[int]) -> str:
    """Return the end of a warning. Clients with 0.9.0 would refuse a status with another field."""
    names = ", ".join(f"node {node}" for node in nodes)
    return names and f"{_HELD}: to finalize it, restart {names} without hold_upgrade"


def is_held(status: GroupStatus) -> bool:
    """Tell whether a member keeps the group at the rules of the previous release."""
    return _HELD in status.warning


def trouble_of(status: GroupStatus) -> str:
    """Return the warning without `held_notice`, which is no reason for an alert."""
    return status.warning.partition(_HELD)[0].removesuffix("; ")


def status_of_replica(replica: Replica, members: Membership, warning: str) -> GroupStatus:
    """Return the status of a running replica."""
    node = replica.node
    role = {Role.LEADER: "leader", Role.FOLLOWER: "follower"}.get(node.role, "candidate")
    if not members.is_voter(node.node_id):
        role = "learner" if node.node_id in members.learners else "non-member"
    progress = node.status().progress if replica.is_leader else {}
    return GroupStatus(
        group=replica.group,
        role=role,
        lag={
            node_of(member): node.last_index - each.match
            for member, each in progress.items()
            if member != node.node_id
        },
        leader=replica.leader or None,
        term=node.term,
        last_index=node.last_index,
        commit_index=node.commit,
        applied_index=node.applied,
        snapshot_index=replica.snapshot_index,
        voters=nodes_of(members.voters),
        learners=nodes_of(members.learners),
        warning=warning,
    )


def by_node(members: Membership) -> Membership:
    """Return a configuration with node IDs in place of IDs in Raft."""
    voters, outgoing, learners, learners_next = map(nodes_of, members[:4])
    return Membership(voters, outgoing, learners, learners_next, members.auto_leave)


def unpack_members(answer: list[list[int]]) -> Membership:
    """Return the configuration in a leader's answer."""
    voters, outgoing, learners, learners_next = map(tuple, answer)
    return Membership(voters, outgoing, learners, learners_next)
