"""What a leader sends to its followers: appends as far as flow control allows, and heartbeats."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from rafter_core.entries import Entry, EntryKind, payloads_bytes
from rafter_core.errors import Compacted, SnapshotUnavailable
from rafter_core.messages import APPEND, ENTRIES_MAX, HEARTBEAT, SNAPSHOT, TIMEOUT_NOW, Message
from rafter_core.progress import REPLICATE, Progress
from rafter_core.raft import Raft

READ_CONTEXT_BYTES: Final = 8
NO_ENTRIES: Final[list[Entry]] = []


def broadcast_append(raft: Raft) -> None:
    """Send an append, empty if there is nothing new, to every follower that is not paused."""
    for progress in raft.tracker.peers:
        send_append(raft, progress, is_empty_allowed=True)


def send_append(raft: Raft, progress: Progress, *, is_empty_allowed: bool) -> bool:
    """Send the next entries to one follower, within the limits. Return whether anything was sent.

    While the window is full only an empty append is sent: if all messages of the window were lost,
    the follower has something to answer. If the entries are compacted, a snapshot is sent instead.
    """
    if progress.is_paused:
        return False
    log = raft.log
    next_index = progress.next
    last_index = log.last_index
    is_witness = progress.node in raft.tracker.membership.witnesses
    if is_witness and last_index >= next_index > log.stable_index:
        # If a witness had an entry that no node with payloads has on disk, the group could block.
        return False
    if next_index < raft.replay_index:
        return _send_snapshot(raft, progress)
    entries = NO_ENTRIES
    try:
        previous_term = log.term(next_index - 1)
        if is_witness:
            last_index = min(last_index, log.stable_index)
        if next_index <= last_index and not (
            progress.mode is REPLICATE and progress.inflights.is_full
        ):
            end = min(last_index + 1, next_index + ENTRIES_MAX)
            entries = log.slice(next_index, end, raft.config.message_bytes_max)
    except Compacted:
        return _send_snapshot(raft, progress)
    if not entries and not is_empty_allowed:
        return False
    if is_witness:
        entries = [_strip(entry) for entry in entries]
    raft.messages.append(
        Message(
            kind=APPEND,
            to=progress.node,
            sender=raft.node_id,
            term=raft.term,
            index=next_index - 1,
            log_term=previous_term,
            entries=entries,
            commit=log.committed,
        )
    )
    progress.sent(len(entries), payloads_bytes(entries), log.committed)
    return True


def send_heartbeats(raft: Raft, peers: Sequence[Progress], read_counter: int) -> None:
    """Send some followers a heartbeat, with the number of the newest unconfirmed read (0: none).

    Its commit index is at most `match` of the follower: nothing in a heartbeat shows whether later
    entries are the same there.
    """
    context = read_counter.to_bytes(READ_CONTEXT_BYTES, "little") if read_counter else b""
    committed = raft.log.committed
    for progress in peers:
        commit = min(progress.match, committed)
        raft.messages.append(
            Message(
                kind=HEARTBEAT,
                to=progress.node,
                sender=raft.node_id,
                term=raft.term,
                commit=commit,
                context=context,
            )
        )
        progress.sent_commit = commit


def send_timeout_now(raft: Raft, to: int) -> None:
    """Tell a follower that has the whole log to start an election at once.

    Other nodes vote in it even if they promised this leader a lease. The message may arrive late,
    so there is no lease for the rest of the term.
    """
    raft.trace_event("timeout_now_sent", f"to node {to}")
    raft.reads.void_lease_for_term()
    raft.messages.append(Message(kind=TIMEOUT_NOW, to=to, sender=raft.node_id, term=raft.term))


def _send_snapshot(raft: Raft, progress: Progress) -> bool:
    """Send the newest snapshot to a recently active follower; return whether it was sent."""
    if not progress.recent_active:
        raft.trace_event("snapshot_not_sent", f"node {progress.node} is not active: {progress!r}")
        return False
    try:
        snapshot = raft.log.snapshot()
    except SnapshotUnavailable as error:
        raft.trace_event("snapshot_not_sent", f"to node {progress.node}: {error}")
        return False
    if progress.node in raft.tracker.membership.witnesses:
        snapshot = snapshot._replace(data=b"")
    progress.become_snapshot(snapshot.index)
    raft.trace_event("snapshot_sent", f"{snapshot!r} to node {progress.node}: {progress!r}")
    raft.messages.append(
        Message(
            kind=SNAPSHOT,
            to=progress.node,
            sender=raft.node_id,
            term=raft.term,
            snapshot=snapshot,
        )
    )
    return True


def _strip(entry: Entry) -> Entry:
    """Return an entry as a witness gets it: without payload, unless it changes the membership."""
    if entry.kind is not EntryKind.NORMAL or not entry.payload:
        return entry
    return Entry(entry.term, entry.index, EntryKind.STRIPPED, b"")
