"""Replication on the leader: it appends, counts acknowledgements and commits."""

from __future__ import annotations

from rafter_core.entries import Entry, EntryKind, new_tuple
from rafter_core.errors import StepError
from rafter_core.messages import APPEND_RESPONSE, Message
from rafter_core.progress import PROBE, REPLICATE, Progress
from rafter_core.raft import Raft
from rafter_core.reads import (
    ask_all,
    confirm_reads,
    echoed_counter,
    heartbeat_counter,
    release_held_reads,
)
from rafter_core.roles import LEADER
from rafter_core.sending import broadcast_append, send_append
from rafter_core.transfer import continue_transfer


def append_entries(raft: Raft, items: list[tuple[EntryKind, bytes]]) -> int:
    """Append entries of the present term; return the last index.

    Once they are durable, an acknowledgement to itself makes them count for this node.
    """
    entries: list[Entry] = []
    last_index = raft.log.last_index
    for kind, payload in items:
        last_index += 1
        entries.append(new_tuple(Entry, (raft.term, last_index, kind, payload)))
    raft.log.append(entries)
    raft.send_after_sync(APPEND_RESPONSE, raft.node_id, index=last_index)
    return last_index


def send_periodic_heartbeat(raft: Raft) -> None:
    """Send the periodic heartbeat. It repeats the newest unconfirmed read, in case one was lost."""
    ask_all(raft, heartbeat_counter(raft))


def handle_append_response(raft: Raft, message: Message) -> None:
    """Advance the follower's progress, commit, and send the entries that now fit the window.

    The leader's acknowledgement to itself is handled here too; nothing is sent in return.
    """
    sender = message.sender
    progress = raft.tracker.progress.get(sender)
    if progress is None:
        # The sender is this leader, which was removed from the group.
        return
    if message.index > raft.log.last_index:
        raise StepError(f"answers for entries that were never sent: {message!r}")
    progress.recent_active = True
    if message.reject:
        _handle_rejection(raft, progress, message)
        return
    index = message.index
    # In PROBE a response ends the search even if `match` was known before.
    if not progress.acknowledge(index) and not (progress.match == index and progress.mode is PROBE):
        return
    if progress.mode is REPLICATE:
        progress.inflights.free_to(index)
    else:
        _resume(raft, progress)
    is_peer = sender != raft.node_id
    if maybe_commit(raft):
        release_held_reads(raft)
        if raft.config.eager_commit:
            broadcast_append(raft)
    elif is_peer and raft.config.eager_commit and progress.lacks_commit(raft.log.committed):
        send_append(raft, progress, is_empty_allowed=True)
    if not is_peer:
        return
    # There is space in the window again: fill it, with several messages if necessary.
    while progress.next <= raft.log.last_index and send_append(
        raft, progress, is_empty_allowed=False
    ):
        pass
    if raft.transferee == sender:
        continue_transfer(raft, progress)


def send_to_witnesses(raft: Raft) -> None:
    """Send newly durable entries to the witnesses, which never get unsynced entries."""
    witnesses = raft.tracker.membership.witnesses
    if witnesses:
        for progress in raft.tracker.peers:
            if progress.node in witnesses:
                send_append(raft, progress, is_empty_allowed=False)


def handle_heartbeat_response(raft: Raft, message: Message) -> None:
    """Resume sending to the follower, send again what it may have lost, and confirm reads."""
    progress = raft.tracker.progress[message.sender]
    counter = echoed_counter(raft, message)
    progress.recent_active = True
    progress.is_absent = False
    progress.flow_paused = False
    # A follower in PROBE that has the whole log gets an empty append: its response ends the search.
    if progress.match < raft.log.last_index or progress.mode is PROBE:
        send_append(raft, progress, is_empty_allowed=True)
    if counter:
        confirm_reads(raft, progress, counter)


def report_unreachable(raft: Raft, node: int) -> None:
    """Act on a driver's report that messages to a node were lost: probe before sending more."""
    progress = raft.tracker.progress.get(node)
    if raft.role is not LEADER or progress is None or progress is raft.tracker.own:
        return
    if progress.mode is REPLICATE:
        progress.become_probe()
        raft.trace_event("unreachable", f"node {node}: {progress!r}")


def maybe_commit(raft: Raft) -> bool:
    """Commit the quorum's index if it is in this term (paper 5.4.2); return whether it did."""
    index = raft.tracker.committed_index()
    if index <= raft.log.committed or index < raft.term_start_index:
        return False
    raft.log.commit_to(index)
    return True


def _resume(raft: Raft, progress: Progress) -> None:
    """Send optimistically from now on, if the log reaches back to what the follower holds."""
    if progress.mode is PROBE:
        progress.become_replicate()
    elif progress.match + 1 >= max(raft.log.first_index, raft.replay_index):
        # It may have got another snapshot than the one sent last, perhaps from another node.
        raft.trace_event("snapshot_acknowledged", f"by node {progress.node}: {progress!r}")
        progress.become_probe()
        progress.become_replicate()


def _handle_rejection(raft: Raft, progress: Progress, message: Message) -> None:
    hint = message.reject_hint
    if message.log_term > 0:
        # The follower has skipped a whole term of its log. Skip one here as well, so that there is
        # at most one rejection for each term.
        hint, _ = raft.log.find_conflict_by_term(min(hint, message.index), message.log_term)
    if progress.reject(message.index, hint):
        if progress.mode is REPLICATE:
            progress.become_probe()
        if raft.trace is not None:
            raft.trace_event("append_rejected", f"{message!r}: {progress!r}")
        send_append(raft, progress, is_empty_allowed=True)
