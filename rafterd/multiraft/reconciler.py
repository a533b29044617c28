"""The next step from the members that a group has to those that it should have.

Server and library decide which members they want, and share this pure function for how to get
there. It keeps no state, so any leader continues a change.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final, NamedTuple

from rafter_core import Membership
from rafter_core.conf_change import Change, ChangeKind
from rafterd.multiraft.placement import node_of

VOTER: Final = "voter"
LEARNER: Final = "learner"
NOTHING: Final = ""
"""The role of a replica that is no member. The library stores these three strings."""
_KINDS: Final = {
    VOTER: ChangeKind.ADD_VOTER,
    LEARNER: ChangeKind.ADD_LEARNER,
    NOTHING: ChangeKind.REMOVE_NODE,
}


class View(NamedTuple):
    """What a leader knows about its group, by Raft ID."""

    members: Membership
    leader: int
    ready: set[int]
    """The members that are active and have caught up, including the leader."""


class Step(NamedTuple):
    """One membership change, or a transfer to one of `successors`. With neither, wait."""

    changes: tuple[Change, ...] = ()
    successors: tuple[int, ...] = ()
    """The voters that may lead next, the preferred first."""


WAIT: Final = Step()


def next_step(view: View, wanted: Mapping[int, str]) -> Step | None:
    """Return the next step toward the wanted roles, by Raft ID; None if all are in force.

    Members that `wanted` does not name stay as they are. New replicas join as learners. When all
    new voters are ready, a single change assigns all roles, so there are never fewer voters than
    before and after. Raft enters and leaves a joint configuration for that by itself. A leader that
    loses its vote first transfers leadership to a voter that stays, if possible a ready one.

    If a majority of the old voters runs, and one of the wanted voters, no step loses the quorum.
    """
    members = view.members
    if members.is_joint:
        return WAIT
    newest = {node_of(member): member for member, role in wanted.items() if role != NOTHING}
    superseded = [member for member in members.nodes if member < newest.get(node_of(member), 0)]
    if superseded:
        return _rebuild_step(view, wanted, superseded)
    pending = {item: role for item, role in wanted.items() if not has_role(members, item, role)}
    for member in pending:
        if member not in members.nodes:
            return assign({member: LEARNER})
    promoted = {member: role for member, role in pending.items() if role == VOTER}
    if not promoted.keys() <= view.ready:
        return WAIT
    if view.leader in pending:
        ranked = dict.fromkeys((*wanted, *members.voters))
        staying = [item for item in ranked if item in members.voters and item not in pending]
        ready = [item for item in staying if item in view.ready]
        # Right after a quorum check, no follower is ready.
        has_heard = 2 * len(view.ready.intersection(members.voters)) > len(members.voters)
        if not staying or (promoted and has_heard and not ready):
            return assign(promoted)
        return Step(successors=tuple(ready or staying))
    return assign(pending) if pending else None


def _rebuild_step(view: View, wanted: Mapping[int, str], superseded: list[int]) -> Step:
    """Remove a superseded replica, or add the voters without which it cannot leave.

    A node runs one replica of a group at a time, so the old one leaves before the new one joins.
    """
    voters = view.members.voters
    occupied = {*map(node_of, (*superseded, *voters))}
    joining = [item for item in wanted if wanted[item] == VOTER and node_of(item) not in occupied]
    live = [member for member in voters if member in view.ready]
    for old in sorted(superseded, key=lambda member: (member in live, member == view.leader)):
        # After a restart it may run again, and the group may need it for a majority.
        others = [member for member in live if member != old]
        is_needed = 2 * len(others) < len(voters) or (joining and len(others) == 1)
        if old in live and is_needed:
            continue
        if old == view.leader:
            return Step(successors=tuple(others))
        if 2 * len(others) > len({*voters} - {old}):
            return assign({old: NOTHING})
    for member in joining:
        if member not in view.members.nodes:
            return assign({member: LEARNER})
        if member in view.ready:
            return assign({member: VOTER})
    return WAIT


def assign(roles: Mapping[int, str]) -> Step:
    """Return the step that assigns roles at once, without any check."""
    return Step(tuple(Change(_KINDS[role], member) for member, role in roles.items()))


def has_role(members: Membership, member: int, role: str) -> bool:
    """Return whether a role is in force."""
    if members.is_joint:
        return False
    if role == NOTHING:
        return member not in members.nodes
    return member in (members.voters if role == VOTER else members.learners)
