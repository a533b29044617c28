"""The inputs that drive the algorithm: ticks of the clock, and messages.

Every message passes `check_step`, which refuses what no correct peer sends, and then `step`, which
compares terms and calls the handler that `dispatch` names.
"""

from __future__ import annotations

from typing import Final

from rafter_core.completions import snapshot_stored
from rafter_core.dispatch import HANDLERS
from rafter_core.election import check_leadership, start_election
from rafter_core.entries import NO_NODE
from rafter_core.errors import LocalMessage, PeerNotFound, StepError
from rafter_core.messages import (
    APPEND,
    APPEND_RESPONSE,
    APPEND_THREAD,
    APPLY_THREAD,
    CAMPAIGN_TRANSFER,
    HEARTBEAT,
    PRE_VOTE,
    PRE_VOTE_RESPONSE,
    PROPOSE,
    QUIESCE,
    REMOTE_KINDS,
    RESPONSE_KINDS,
    SNAPSHOT,
    STORAGE_APPEND_RESPONSE,
    STORAGE_APPLY_RESPONSE,
    TERMLESS_KINDS,
    TRANSFER_LEADER,
    VOTE,
    Message,
)
from rafter_core.quiesce import count_idle_tick
from rafter_core.raft import Raft
from rafter_core.replication import send_periodic_heartbeat
from rafter_core.roles import LEADER

_FROM_LEADER: Final = frozenset((APPEND, HEARTBEAT, SNAPSHOT, QUIESCE))
_FORWARDED: Final = TERMLESS_KINDS | {TRANSFER_LEADER}
_TURN_TICKS: Final = 2


def tick(raft: Raft) -> None:
    """Let one tick pass. Must not be called on a quiesced replica: no time passes for it."""
    raft.ticks += 1
    raft.election_elapsed += 1
    if raft.role is LEADER:
        raft.heartbeat_elapsed += 1
        if raft.election_elapsed >= raft.config.election_timeout_ticks:
            raft.election_elapsed = 0
            check_leadership(raft)
        if raft.role is LEADER and raft.heartbeat_elapsed >= raft.config.heartbeat_ticks:
            raft.heartbeat_elapsed = 0
            send_periodic_heartbeat(raft)
        if raft.config.quiesce_after_ticks and raft.role is LEADER:
            count_idle_tick(raft)
    elif raft.election_elapsed >= raft.election_timeout and raft.is_promotable():
        raft.election_elapsed = 0
        start_election(raft)


def leader_has_ended(raft: Raft, turn: int) -> None:
    """As a follower whose leader's process has ended: vote for others, and campaign in this turn.

    Turn 0 campaigns now, and again with the next tick. Later turns are for when that node is down
    too, or cannot win. A node that noticed the end sooner may have asked for a pre-vote already,
    and gets its answer now. To Raft all this is an early timeout and a delayed message.
    """
    raft.trace_event("leader_ended", f"node {raft.leader}")
    raft.leader = NO_NODE
    raft.has_leader_ended = True
    wait_ticks = 1 + _TURN_TICKS * turn
    raft.election_elapsed = max(raft.election_elapsed, raft.election_timeout - wait_ticks)
    request, raft.ignored_pre_vote = raft.ignored_pre_vote, None
    if request is not None and raft.ticks <= raft.ignored_tick + _TURN_TICKS:
        step(raft, request)
    if not turn and raft.has_leader_ended:
        start_election(raft)


def check_step(raft: Raft, message: Message) -> None:
    """Raise StepError unless a message may come from outside of the core.

    Allowed are peer messages, the node's own messages once they are durable, and responses from its
    storage threads.
    """
    kind = message.kind
    sender = message.sender
    if kind not in REMOTE_KINDS:
        is_stored = kind is STORAGE_APPEND_RESPONSE and sender == APPEND_THREAD
        is_applied = kind is STORAGE_APPLY_RESPONSE and sender == APPLY_THREAD
        if not (is_stored or is_applied):
            raise LocalMessage(f"this kind of message never leaves its node: {message!r}")
        return
    if kind in RESPONSE_KINDS and sender not in raft.tracker.progress:
        raise PeerNotFound(f"response from {sender}, which is no member: {message!r}")
    if (
        message.to != raft.node_id
        or sender < 1
        or (message.term < 1) is not (kind in TERMLESS_KINDS)
        or (sender == raft.node_id and kind not in RESPONSE_KINDS and kind not in _FORWARDED)
    ):
        raise StepError(f"message is not from a peer to node {raft.node_id}: {message!r}")
    if kind is PROPOSE and not message.entries:
        raise StepError(f"proposes nothing: {message!r}")
    if kind is SNAPSHOT:
        snapshot = message.snapshot
        fault = "there is none" if snapshot is None else snapshot.membership.fault()
        if fault is not None:
            raise StepError(f"not a snapshot to restore: {fault}: {message!r}")
    entries = message.entries
    if entries and kind is APPEND:
        # The ends are enough here: the decoder has checked that indexes are contiguous and
        # terms never fall in between.
        first, last = entries[0], entries[-1]
        if (
            first.index != message.index + 1
            or last.index != message.index + len(entries)
            or not message.log_term <= first.term <= last.term <= message.term
        ):
            raise StepError(
                f"entries do not continue {message.log_term}/{message.index}: {message!r}"
            )


def step(raft: Raft, message: Message) -> None:
    """Process a message that passed `check_step`: compare terms, then dispatch it."""
    if message.term != raft.term and message.term and not _admit(raft, message):
        return
    handler = HANDLERS[raft.role][message.kind]
    if handler is not None:
        handler(raft, message)


def _admit(raft: Raft, message: Message) -> bool:
    """Compare terms, and adopt a higher one. Return whether to handle the message."""
    kind = message.kind
    if message.term < raft.term:
        _answer_lower_term(raft, message)
        return False
    is_request = kind is VOTE or kind is PRE_VOTE
    if is_request and message.context != CAMPAIGN_TRANSFER and raft.guards_leader():
        raft.trace_event("vote_ignored", f"{kind.name} of {message.sender}: leader is alive")
        if kind is PRE_VOTE:
            raft.ignored_pre_vote, raft.ignored_tick = message, raft.ticks
        return False
    if kind is PRE_VOTE or (kind is PRE_VOTE_RESPONSE and not message.reject):
        # A pre-vote is about a future term. No node enters that term because of it.
        return True
    raft.trace_event("higher_term", f"{message!r}")
    raft.become_follower(message.term, message.sender if kind in _FROM_LEADER else NO_NODE)
    return True


def _answer_lower_term(raft: Raft, message: Message) -> None:
    kind = message.kind
    if kind is APPEND or kind is HEARTBEAT or kind is QUIESCE:
        if raft.config.check_quorum or raft.config.pre_vote:
            # Either the sender is a deposed leader, or this node raised its term while it was
            # isolated, and its requests for votes are ignored. Our term in the response makes the
            # sender step down, so that this node can rejoin (etcd's "free stuck candidate").
            raft.send_after_sync(APPEND_RESPONSE, message.sender)
    elif kind is PRE_VOTE:
        # Without a response, nodes whose terms lag behind can block each other (etcd#8501).
        raft.send_after_sync(PRE_VOTE_RESPONSE, message.sender, reject=True)
    elif kind is STORAGE_APPEND_RESPONSE:
        # Its entries may have been replaced since, perhaps twice and back to the same term and
        # index (A-B-A), so they do not count: a newer response covers them. Its snapshot counts,
        # since nothing older ever replaces a snapshot.
        snapshot_stored(raft, message.snapshot)
