"""Handles the driver's reports that entries were stored or applied."""

from __future__ import annotations

from rafter_core.messages import Message
from rafter_core.proposals import leave_joint_automatically
from rafter_core.raft import Raft
from rafter_core.replication import send_to_witnesses
from rafter_core.roles import LEADER
from rafter_core.snapshot import Snapshot


def storage_done(raft: Raft, term: int, index: int, snapshot: Snapshot | None) -> None:
    """Record that entries up to (term, index) are durable, and the snapshot if there is one.

    Index 0 stands for no entries. Entries may only be named in the term in which they were handed
    out: so none of them was replaced since.
    """
    if index and raft.log.unstable.stable_to(term, index) and raft.role is LEADER:
        send_to_witnesses(raft)
    snapshot_stored(raft, snapshot)


def apply_done(raft: Raft, index: int) -> None:
    """Record that entries up to `index` are applied."""
    freed = raft.log.applied_to(index)
    leave_joint_automatically(raft)
    if raft.uncommitted_bytes:
        # Entries of earlier terms are freed and were never counted, so this may reach 0 early.
        raft.uncommitted_bytes = max(0, raft.uncommitted_bytes - freed)


def snapshot_stored(raft: Raft, snapshot: Snapshot | None) -> None:
    """Record that a snapshot, if there is one, is durable and the state machine has it."""
    if snapshot is not None:
        raft.log.snapshot_stored(snapshot.index)
        leave_joint_automatically(raft)


def handle_storage_append_response(raft: Raft, message: Message) -> None:
    """Record that a STORAGE_APPEND of the current term is durable."""
    storage_done(raft, message.log_term, message.index, message.snapshot)


def handle_storage_apply_response(raft: Raft, message: Message) -> None:
    """Record that the entries of a STORAGE_APPLY are applied."""
    if message.entries:
        apply_done(raft, message.entries[-1].index)
