"""Proposals: a leader appends them, a follower forwards them, other nodes refuse them."""

from __future__ import annotations

from typing import NoReturn

from rafter_core.entries import NO_NODE, Entry, EntryKind
from rafter_core.errors import ProposalDropped
from rafter_core.messages import PROPOSE, Message
from rafter_core.raft import Raft
from rafter_core.reconfiguration import admit_changes
from rafter_core.replication import append_entries
from rafter_core.roles import FOLLOWER, LEADER
from rafter_core.sending import broadcast_append


def propose(raft: Raft, items: list[tuple[EntryKind, bytes]]) -> int:
    """Append and send proposals, all or none; return the index of the last one.

    A follower forwards them and returns 0: whether they succeeded shows when entries are applied.
    Raises ProposalDropped, with nothing changed.
    """
    if not items:
        raise ProposalDropped("nothing was proposed")
    if raft.role is LEADER:
        return _propose_as_leader(raft, items)
    message = Message(
        kind=PROPOSE,
        to=raft.node_id,
        sender=raft.node_id,
        entries=[Entry(0, 0, kind, payload) for kind, payload in items],
    )
    if raft.role is FOLLOWER:
        forward_proposal(raft, message)
    else:
        refuse_proposal(raft, message)
    return 0


def leave_joint_automatically(raft: Raft) -> None:
    """As the leader: propose to leave a joint configuration, if its `auto_leave` says so.

    Called whenever something was applied. So a proposal that is refused now, because leadership is
    being transferred, is repeated after the next entry, or by the next leader.
    """
    if (
        raft.role is not LEADER
        or not raft.tracker.membership.auto_leave
        or raft.log.applied < raft.pending_change_index
    ):
        return
    try:
        propose(raft, [(EntryKind.CONFIG_CHANGE_V2, b"")])
    except ProposalDropped as error:
        raft.trace_event("auto_leave_postponed", str(error))


def handle_proposal(raft: Raft, message: Message) -> None:
    """As the leader: append what a follower forwarded."""
    _propose_as_leader(raft, [(entry.kind, entry.payload) for entry in message.entries])


def forward_proposal(raft: Raft, message: Message) -> None:
    """As a follower: forward proposals to the leader, with the node that made them as sender."""
    if raft.leader == NO_NODE:
        refuse_proposal(raft, message)
    if not raft.config.forward_proposals:
        raise ProposalDropped(
            f"node {raft.leader} leads term {raft.term}, and nothing is forwarded"
        )
    raft.messages.append(
        Message(
            kind=PROPOSE,
            to=raft.leader,
            sender=message.sender,
            entries=message.entries,
        )
    )


def refuse_proposal(raft: Raft, message: Message) -> NoReturn:
    """Refuse proposals because no leader is known."""
    raise ProposalDropped(
        f"node {raft.node_id} knows no leader of term {raft.term}: {len(message.entries)} dropped"
    )


def _propose_as_leader(raft: Raft, items: list[tuple[EntryKind, bytes]]) -> int:
    if raft.node_id not in raft.tracker.progress:
        raise ProposalDropped(f"node {raft.node_id} was removed from the group")
    if raft.transferee:
        raise ProposalDropped(f"leadership is being transferred to node {raft.transferee}")
    pending_change_index = raft.pending_change_index
    if any(kind for kind, _ in items):
        items, pending_change_index = admit_changes(raft, items)
    size_bytes = 0
    for _, payload in items:
        size_bytes += len(payload)
    uncommitted = raft.uncommitted_bytes
    limit = raft.config.uncommitted_bytes_max
    # While nothing is uncommitted any proposal passes: one that is larger than the limit could
    # never be made otherwise. So do empty payloads, without which no joint configuration could be
    # left.
    if size_bytes and uncommitted and uncommitted + size_bytes > limit:
        raise ProposalDropped(f"{uncommitted} bytes are uncommitted, the limit is {limit}")
    raft.pending_change_index = pending_change_index
    raft.uncommitted_bytes = uncommitted + size_bytes
    raft.idle_ticks = 0
    index = append_entries(raft, items)
    broadcast_append(raft)
    return index
