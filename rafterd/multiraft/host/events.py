"""The group events that a host reports to its owner, and to programs."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TypeAlias

from rafter_core import Membership


@dataclass(frozen=True, slots=True)
class LeaderChanged:
    """A group's leader has changed; None if it has no leader."""

    group: int
    leader: int | None
    term: int


@dataclass(frozen=True, slots=True)
class MembershipChanged:
    """The members of a group have changed, as this node has applied it."""

    group: int
    members: Membership


@dataclass(frozen=True, slots=True)
class SnapshotTaken:
    """The state of a group up to an index was saved on this node, or received by it."""

    group: int
    index: int


@dataclass(frozen=True, slots=True)
class GroupStopped:
    """A group's replica on this node has stopped. Other groups are unaffected."""

    group: int
    reason: str


GroupEvent: TypeAlias = LeaderChanged | MembershipChanged | SnapshotTaken | GroupStopped
