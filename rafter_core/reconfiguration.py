"""Changes of the membership: the leader checks them, and they take effect when applied.

A change takes effect when its entry is applied, not when it is appended (etcd; thesis 4 differs).
There is never more than one at a time: the leader appends a change only when everything up to the
last one is applied. A refused change is replaced by an empty entry, so that the other entries of a
batch keep their indexes.
"""

from __future__ import annotations

from typing import Final

from rafter_core.changer import change_membership
from rafter_core.conf_change import ConfChange, decode
from rafter_core.entries import NO_NODE, EntryKind
from rafter_core.errors import ConfChangeError, DecodeError, InvariantError
from rafter_core.membership import Membership
from rafter_core.raft import Raft
from rafter_core.reads import release_held_reads
from rafter_core.replication import maybe_commit
from rafter_core.roles import LEADER
from rafter_core.sending import broadcast_append, send_append
from rafter_core.transfer import abort_transfer

_NO_OP: Final = (EntryKind.NORMAL, b"")


def admit_changes(
    raft: Raft, items: list[tuple[EntryKind, bytes]]
) -> tuple[list[tuple[EntryKind, bytes]], int]:
    """Return the proposals, with an empty entry in place of each change that is refused.

    The second value is the index that the last change will have; without one it is
    `pending_change_index`.
    """
    admitted: list[tuple[EntryKind, bytes]] = []
    pending = raft.pending_change_index
    for index, (kind, payload) in enumerate(items, raft.log.last_index + 1):
        if kind is EntryKind.NORMAL:
            admitted.append((kind, payload))
            continue
        refusal = _refusal_reason(raft, kind, payload, pending)
        if refusal is None:
            pending = index
            admitted.append((kind, payload))
        else:
            raft.trace_event("conf_change_refused", refusal)
            admitted.append(_NO_OP)
    return admitted, pending


def apply_change(raft: Raft, change: ConfChange) -> Membership:
    """Apply a committed change; return the membership that it leads to.

    Entries that are applied while a snapshot waits to be stored are older than the snapshot. Then
    the result is returned, and the membership of the snapshot stays in force (etcd#11510).

    Raises InvariantError for a change that the membership does not allow. The leader should have
    refused it, and the replicas must not disagree about it.
    """
    is_overtaken = raft.log.unstable.snapshot is not None
    membership = raft.applied_membership if is_overtaken else raft.tracker.membership
    try:
        result = change_membership(membership, change)
    except ConfChangeError as error:
        raise InvariantError(f"{change} cannot be applied to {membership}: {error}") from error
    if is_overtaken:
        raft.applied_membership = result.membership
        return result.membership
    raft.tracker.switch(result, raft.log.last_index)
    _after_switch(raft)
    return raft.tracker.membership


def _refusal_reason(raft: Raft, kind: EntryKind, payload: bytes, pending: int) -> str | None:
    """Return why a change cannot be proposed now, None if it can."""
    try:
        change = decode(kind, payload)
    except DecodeError as error:
        # No node could apply it.
        return str(error)
    if not raft.config.validate_conf_changes:
        return None
    if pending > raft.log.applied:
        return f"one may be unapplied at {pending}, applied is {raft.log.applied}"
    membership = raft.tracker.membership
    if membership.is_joint and change.changes:
        return "the configuration is joint and must be left first"
    if not membership.is_joint and not change.changes:
        return "the configuration is not joint, there is nothing to leave"
    try:
        voters = change_membership(membership, change).membership.voters
    except ConfChangeError as reason:
        return str(reason)
    if membership.witnesses and raft.node_id not in voters:
        # It may be the only node with the payloads of entries that witnesses helped to commit.
        return "with witnesses a leader is not removed, leadership has to be handed over first"
    return None


def _after_switch(raft: Raft) -> None:
    """As the leader: act on a membership that has just taken effect."""
    if raft.role is not LEADER:
        return
    raft.reads.forget_quickest()
    membership = raft.tracker.membership
    if raft.node_id not in raft.tracker.progress or raft.node_id in membership.learners:
        # It goes on as leader, without a vote of its own, unless it is configured to step down.
        if raft.config.step_down_on_removal:
            raft.trace_event("stepped_down", "this node was removed or demoted")
            if not raft.config.eager_commit:
                # Otherwise no follower would learn from it that the change is committed.
                broadcast_append(raft)
            raft.become_follower(raft.term, NO_NODE)
        return
    # The lease was confirmed by a quorum of the old membership, which may be none of the new one.
    raft.reads.void_lease()
    if maybe_commit(raft):
        # The quorum became smaller, so more entries are committed.
        release_held_reads(raft)
        broadcast_append(raft)
    else:
        # So new nodes need not wait for a heartbeat or the next proposal.
        for progress in raft.tracker.peers:
            send_append(raft, progress, is_empty_allowed=False)
    if raft.transferee != NO_NODE and not membership.is_voter(raft.transferee):
        abort_transfer(raft, "it is no longer a voter")
