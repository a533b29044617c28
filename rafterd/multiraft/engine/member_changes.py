"""The steps that change the members of a group. For its leader, on the shard's event loop."""

from __future__ import annotations

import logging
from collections.abc import Callable, Iterable
from typing import Protocol

from rafter_core import ProposalDropped
from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafter_core.log_event import LogEvent
from rafter_core.progress import ProgressMode
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import node_of

logger = logging.getLogger(f"rafter.{__name__}")

LAG_ENTRIES_MAX = 64
"""A learner is promoted once it lags by at most this many entries."""


class Replicas(Protocol):
    """The part of the engine that changes the members of groups."""

    def for_each_in(self, groups: Iterable[int], action: Callable[[Replica], None]) -> None:
        """Call `action` with the replicas of these groups, and process the output of the groups."""


class ProposedChanges:
    """The membership changes that a shard has proposed as the leader: one at a time in a group."""

    def __init__(self) -> None:
        # By group: term and index of the last one.
        self._last: dict[int, tuple[int, int]] = {}

    def may_propose(self, replica: Replica) -> bool:
        """Whether the replica leads its group, and has applied all membership changes."""
        node = replica.node
        term, index = self._last.get(replica.group, (0, 0))
        is_changing = node.membership.is_joint or (term == node.term and node.applied < index)
        return replica.is_leader and not is_changing

    def propose(self, replica: Replica, change: ConfChange) -> None:
        """Propose a change, if the group currently accepts one."""
        index = propose_change(replica, change)
        if index is not None:
            self._last[replica.group] = (replica.node.term, index)


def propose_member_change(
    replica: Replica, kind: ChangeKind, node: int, context: bytes = b""
) -> int | None:
    """Propose the change of one member, by its id in raft; see `propose_change`."""
    return propose_change(replica, ConfChange((Change(kind, node),), context=context))


def propose_change(replica: Replica, change: ConfChange) -> int | None:
    """Propose a change, and return its index; None if the group currently accepts none."""
    group = replica.group
    text = ", ".join(f"{kind.name} {node_of(member)}" for kind, member in change.changes)
    try:
        index = replica.node.propose_conf_change(change)
    except ProposalDropped as error:
        logger.debug(LogEvent("membership change put off", group=group, change=text, reason=error))
        return None
    logger.info(LogEvent("membership change proposed", group=group, change=text, index=index))
    return index


def has_caught_up(replica: Replica, node: int) -> bool:
    """Return whether a learner has nearly all entries; `node` is its id in raft."""
    progress = replica.node.status().progress.get(node)
    if progress is None or progress.mode is not ProgressMode.REPLICATE:
        return False
    missing = replica.node.last_index - progress.match
    return progress.recent_active and missing <= LAG_ENTRIES_MAX
