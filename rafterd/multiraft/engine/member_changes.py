"""Connects `rafterd.multiraft.reconciler` to the leader of a group. For its event loop."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable, Iterable, Sequence
from typing import Protocol

from rafter_core import NotLeader, ProposalDropped, TransferRefused
from rafter_core.conf_change import Change, ChangeKind, ConfChange
from rafter_core.log_event import LogEvent
from rafter_core.progress import ProgressMode
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import node_of
from rafterd.multiraft.reconciler import Step, View

logger = logging.getLogger(f"rafter.{__name__}")

LAG_ENTRIES_MAX = 64
"""A learner is promoted once it lags by at most this many entries."""

ChooseSuccessor = Callable[[Replica, Sequence[int]], int]
"""Takes a leader and the Raft IDs of its possible successors. Returns one, or 0 to wait."""


class Replicas(Protocol):
    """The part of the engine that changes the members of groups."""

    def for_each_in(self, groups: Iterable[int], action: Callable[[Replica], None]) -> None:
        """Call `action` with the replicas of these groups, and process the output of the groups."""


def view_of(replica: Replica) -> View | None:
    """Return the state of a group; None unless the replica leads, and no change is in flight."""
    if not replica.is_leader:
        return None
    status = replica.node.status()
    if status.membership.is_joint or status.applied < status.pending_change_index:
        return None
    ready = {
        member
        for member, progress in status.progress.items()
        if progress.mode is ProgressMode.REPLICATE
        and progress.recent_active
        and status.last_index - progress.match <= LAG_ENTRIES_MAX
    }
    return View(status.membership, status.node_id, ready | {status.node_id})


def transfer(replica: Replica, successor: int) -> None:
    """Start a transfer of leadership to a Raft ID, unless that is 0 or the group refuses."""
    if successor:
        with contextlib.suppress(TransferRefused, NotLeader):
            replica.node.transfer_leadership(successor)


def take_step(replica: Replica, step: Step | None, mark: bytes = b"") -> None:
    """Propose the change of a step, if the group currently accepts it.

    Once the change is applied, `mark` is in `Replica.changes`.
    """
    if step is not None and step.changes:
        text = ", ".join(f"{kind.name} {node_of(member)}" for kind, member in step.changes)
        fields = {"group": replica.group, "change": text}
        try:
            index = replica.node.propose_conf_change(ConfChange(step.changes, context=mark))
        except ProposalDropped as error:
            logger.debug(LogEvent("membership change put off", **fields, reason=error))
        else:
            logger.info(LogEvent("membership change proposed", **fields, index=index))


def confirm(replica: Replica, member: int, mark: bytes) -> bool:
    """Return whether the replica has applied a mark. If not, propose it in an empty change.

    A deposed leader cannot commit the mark, so it never reports an outdated membership.
    """
    if mark in replica.changes:
        return True
    take_step(replica, Step((Change(ChangeKind.UPDATE_NODE, member),)), mark)
    return False
