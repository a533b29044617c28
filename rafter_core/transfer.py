"""The transfer of leadership to another node (thesis 3.10).

During a transfer the leader drops proposals. It ends with the term, or after one election timeout
(`election.check_leadership`), so that a transfer that fails cannot block the leader.
"""

from __future__ import annotations

from rafter_core.entries import NO_NODE
from rafter_core.errors import NotLeader, TransferRefused
from rafter_core.messages import TRANSFER_LEADER, Message
from rafter_core.progress import Progress
from rafter_core.raft import Raft
from rafter_core.roles import FOLLOWER, LEADER
from rafter_core.sending import send_append, send_timeout_now


def request_transfer(raft: Raft, to: int) -> None:
    """Start a transfer to the node `to`; a follower forwards the request to the leader.

    Raises NotLeader if no leader is known, and on the leader TransferRefused if the node cannot
    lead.
    """
    if raft.role is LEADER:
        if not _can_lead(raft, to):
            raise TransferRefused(f"node {to} is not a voter that can lead")
        _start_transfer(raft, to)
    elif raft.role is FOLLOWER and raft.leader != NO_NODE:
        forward_transfer(raft, Message(kind=TRANSFER_LEADER, sender=to))
    else:
        raise NotLeader(f"node {raft.node_id} knows no leader of term {raft.term}")


def forward_transfer(raft: Raft, message: Message) -> None:
    """As a follower, forward the request to the leader. Its sender is the transfer target."""
    if raft.leader == NO_NODE:
        raft.trace_event("transfer_dropped", "no leader is known")
        return
    raft.messages.append(
        Message(kind=TRANSFER_LEADER, to=raft.leader, sender=message.sender, term=raft.term)
    )


def handle_transfer(raft: Raft, message: Message) -> None:
    """As the leader: start a transfer that a follower forwarded, if that node can lead."""
    if _can_lead(raft, message.sender):
        _start_transfer(raft, message.sender)


def continue_transfer(raft: Raft, progress: Progress) -> None:
    """Let the transferee start its election once it has the whole log."""
    if progress.match == raft.log.last_index:
        send_timeout_now(raft, progress.node)


def abort_transfer(raft: Raft, why: str) -> None:
    """End the transfer. From now on proposals are appended again."""
    raft.trace_event("transfer_aborted", f"to node {raft.transferee}: {why}")
    raft.transferee = NO_NODE


def _can_lead(raft: Raft, node: int) -> bool:
    membership = raft.tracker.membership
    return membership.is_voter(node) and node not in membership.witnesses


def _start_transfer(raft: Raft, to: int) -> None:
    """Start a transfer, replacing any transfer to another node.

    A second request for the same node changes nothing, not even the deadline. A request for this
    node ends the transfer that is in flight.
    """
    if raft.transferee == to:
        return
    if raft.transferee != NO_NODE:
        abort_transfer(raft, "another one is asked for")
    if to == raft.node_id:
        return
    # The deadline is one election timeout from now.
    raft.election_elapsed = 0
    raft.transferee = to
    raft.trace_event("transfer_started", f"to node {to}")
    progress = raft.tracker.progress[to]
    if progress.match == raft.log.last_index:
        send_timeout_now(raft, to)
    else:
        send_append(raft, progress, is_empty_allowed=True)
