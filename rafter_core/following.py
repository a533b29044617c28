"""Follower handlers for appends, heartbeats and leadership transfers."""

from __future__ import annotations

from rafter_core.config import ReadMode
from rafter_core.election import start_transfer_election
from rafter_core.entries import NO_NODE
from rafter_core.errors import StepError
from rafter_core.messages import APPEND_RESPONSE, HEARTBEAT_RESPONSE, Message
from rafter_core.raft import Raft


def handle_append(raft: Raft, message: Message) -> None:
    """As a follower: handle the leader's append."""
    recognize_leader(raft, message)
    _append(raft, message)


def handle_heartbeat(raft: Raft, message: Message) -> None:
    """As a follower: handle the leader's heartbeat."""
    recognize_leader(raft, message)
    _answer_heartbeat(raft, message)


def handle_append_as_candidate(raft: Raft, message: Message) -> None:
    """As a candidate: another node leads this term. Follow it, then handle the append."""
    raft.become_follower(message.term, message.sender)
    _append(raft, message)


def handle_heartbeat_as_candidate(raft: Raft, message: Message) -> None:
    """As a candidate: another node leads this term. Follow it, then handle the heartbeat."""
    raft.become_follower(message.term, message.sender)
    _answer_heartbeat(raft, message)


def _append(raft: Raft, message: Message) -> None:
    """Append the entries, or answer where the logs may agree.

    The response leaves once the entries are durable.
    """
    log = raft.log
    index = message.index
    if index < log.committed:
        # Committed entries are the same in all logs.
        raft.send_after_sync(APPEND_RESPONSE, message.sender, index=log.committed)
        return
    matched = log.maybe_append(message.log_term, index, message.entries, message.commit)
    if matched is not None:
        raft.send_after_sync(APPEND_RESPONSE, message.sender, index=matched)
        return
    hint, hint_term = log.find_conflict_by_term(min(index, log.last_index), message.log_term)
    raft.send_after_sync(
        APPEND_RESPONSE,
        message.sender,
        index=index,
        log_term=hint_term,
        reject=True,
        reject_hint=hint,
    )
    raft.trace_event("append_refused", f"{message!r}: hint {hint_term}/{hint}")


def _answer_heartbeat(raft: Raft, message: Message) -> None:
    """Advance the commit index, and echo the context, which confirms reads."""
    raft.log.commit_to(message.commit)
    if message.context and raft.config.read_mode is ReadMode.LEASE:
        # The response may give the leader a lease, so this node must not vote for a while.
        raft.no_vote_until_tick = raft.ticks + raft.config.election_timeout_ticks
    raft.messages.append(
        Message(
            kind=HEARTBEAT_RESPONSE,
            to=message.sender,
            sender=raft.node_id,
            term=raft.term,
            context=message.context,
        )
    )


def handle_timeout_now(raft: Raft, message: Message) -> None:
    """Start an election at once, because the leader hands over to this node."""
    raft.trace_event("timeout_now_received", f"from node {message.sender}")
    start_transfer_election(raft)


def refuse_second_leader(raft: Raft, message: Message) -> None:
    """As the leader: no other node can lead this term (paper, election safety)."""
    raise StepError(f"node {raft.node_id} leads term {raft.term} itself: {message!r}")


def recognize_leader(raft: Raft, message: Message) -> None:
    """Record contact with the leader of this term.

    Raises StepError if another node leads this term.
    """
    if raft.leader != message.sender:
        if raft.leader != NO_NODE:
            raise StepError(f"node {raft.leader} leads term {raft.term}: {message!r}")
        raft.leader = message.sender
        raft.trace_event("leader_known", f"node {message.sender}")
    raft.election_elapsed = 0
