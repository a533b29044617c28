"""Sleep of idle groups: no ticks and no heartbeats until a message or a request wakes them.

A leader falls asleep when nothing has happened for `quiesce_after_ticks` ticks, and every follower
has the whole log and was heard from recently. A follower that the driver reports as silent is not
waited for, if the others are a quorum. With QUIESCE the leader tells its followers, which fall
asleep too if their logs end at the same entry. No time passes for a sleeping node: it neither
starts elections nor checks its quorum. A lease ends with the sleep.

Every message wakes a sleeping node, except for late responses to the last heartbeats. A follower
that wakes sends its leader a heartbeat response with `reject`, which wakes the leader. A leader
that wakes sends heartbeats at once, which wake the other followers. If the leader is gone, the
election timeout of the follower runs out as usual.

Sleeping nodes do not notice that their leader has died. So a driver must watch the nodes as a
whole, for all groups at once, and report those that are silent (`report_silence`) and those that
are back (`report_return`). The idea is that of dragonboat's quiesce, CockroachDB's quiescence and
TiKV's hibernated regions.
"""

from __future__ import annotations

from rafter_core.entries import NO_NODE
from rafter_core.following import recognize_leader
from rafter_core.messages import HEARTBEAT_RESPONSE, QUIESCE, Message
from rafter_core.progress import REPLICATE
from rafter_core.raft import Raft
from rafter_core.replication import send_periodic_heartbeat
from rafter_core.roles import LEADER


def count_idle_tick(raft: Raft) -> None:
    """As the leader: count a tick without work, and fall asleep after enough of them."""
    if not _is_idle(raft):
        raft.idle_ticks = 0
        return
    raft.idle_ticks += 1
    if raft.idle_ticks < raft.config.quiesce_after_ticks:
        return
    if not all(progress.recent_active or progress.is_absent for progress in raft.tracker.peers):
        return
    if not raft.tracker.is_quorum_active():
        return
    log = raft.log
    for progress in raft.tracker.peers:
        raft.messages.append(
            Message(
                kind=QUIESCE,
                to=progress.node,
                sender=raft.node_id,
                term=raft.term,
                index=log.last_index,
                log_term=log.last_term,
                commit=log.committed,
            )
        )
    _fall_asleep(raft)


def handle_quiesce(raft: Raft, message: Message) -> None:
    """As a follower: fall asleep with the leader, or wake it because there is still work.

    A node that is configured never to sleep wakes the leader too.
    """
    recognize_leader(raft, message)
    log = raft.log
    if (
        raft.config.quiesce_after_ticks
        and message.commit == log.last_index == message.index
        and log.last_term == message.log_term
    ):
        log.commit_to(message.commit)
        _fall_asleep(raft)
        return
    _wake_leader(raft)


def handle_quiesce_as_candidate(raft: Raft, message: Message) -> None:
    """As a candidate: another node leads this term. Follow it, and fall asleep with it."""
    raft.become_follower(message.term, message.sender)
    handle_quiesce(raft, message)


def wake(raft: Raft, sender: int = NO_NODE) -> None:
    """End the sleep, because of a message of `sender` or, with NO_NODE, a request of the driver."""
    raft.is_quiesced = False
    raft.idle_ticks = 0
    raft.election_elapsed = 0
    raft.trace_event("awake", f"by node {sender}" if sender else "by a request")
    if raft.role is LEADER:
        raft.heartbeat_elapsed = 0
        send_periodic_heartbeat(raft)
    elif raft.leader not in (NO_NODE, sender):
        _wake_leader(raft)


def report_silence(raft: Raft, node: int, ticks: int) -> None:
    """Handle a report that a node has been silent in all groups for this many ticks.

    A follower of that node wakes, and counts these ticks as time without its leader. So it starts
    an election when it would have without the sleep. A sleeping leader wakes if no quorum is left,
    and steps down unless it hears from one again. All other nodes sleep on.
    """
    if raft.role is LEADER:
        progress = raft.tracker.progress.get(node)
        if progress is None or progress is raft.tracker.own:
            return
        progress.is_absent = True
        if raft.is_quiesced:
            progress.recent_active = False
            if not raft.tracker.is_quorum_active():
                wake(raft)
    elif raft.leader == node:
        if raft.is_quiesced:
            wake(raft)
        raft.election_elapsed = max(raft.election_elapsed, ticks)
        # The time in which this node must not vote has passed too while it slept.
        patience_ticks = max(0, raft.config.election_timeout_ticks - ticks)
        raft.no_vote_until_tick = min(raft.no_vote_until_tick, raft.ticks + patience_ticks)


def report_return(raft: Raft, node: int) -> None:
    """Act on a driver's report that a node is back: as its leader, wake to bring it up to date."""
    progress = raft.tracker.progress.get(node)
    if raft.role is LEADER and progress is not None and progress is not raft.tracker.own:
        progress.is_absent = False
        if raft.is_quiesced:
            wake(raft)


def wake_up_messages(raft: Raft) -> list[Message]:
    """Return a message for each peer that has no other effect than to wake it."""
    return [_wake_up_message(raft, progress.node) for progress in raft.tracker.peers]


def is_late_heartbeat_response(raft: Raft, message: Message) -> bool:
    """Return whether a message answers a heartbeat from before the sleep, and so wakes no node."""
    return (
        message.kind is HEARTBEAT_RESPONSE
        and message.term == raft.term
        and not message.reject
        and raft.role is LEADER
    )


def _is_idle(raft: Raft) -> bool:
    """Return whether all work is done, and every follower that is not absent has the whole log."""
    log = raft.log
    last_index = log.last_index
    if log.applied != last_index or raft.transferee != NO_NODE or not raft.reads.is_empty:
        return False
    if raft.tracker.membership.is_joint:
        return False
    return all(
        progress.is_absent or (progress.match == last_index and progress.mode is REPLICATE)
        for progress in raft.tracker.peers
    )


def _fall_asleep(raft: Raft) -> None:
    raft.is_quiesced = True
    raft.reads.void_lease()
    raft.trace_event("asleep", f"leader {raft.leader}")


def _wake_leader(raft: Raft) -> None:
    raft.messages.append(_wake_up_message(raft, raft.leader))


def _wake_up_message(raft: Raft, to: int) -> Message:
    return Message(kind=HEARTBEAT_RESPONSE, to=to, sender=raft.node_id, term=raft.term, reject=True)
