"""Linearizable reads without a log entry (ReadIndex, thesis 6.4).

A read takes the commit index as it is when the leader receives it, and a number of its own.
Heartbeats carry the newest number; once a quorum has echoed a number, the leader was still the
leader after every read up to it arrived, and those reads may be served. A node never uses a number
twice, so a late echo confirms no read that came after its heartbeat (etcd#20418).

Until the leader has committed an entry of its own term it may not know the commit index, so reads
are held back. When leadership is lost they are dropped without an answer. A follower forwards reads
to the leader. The response may get lost, so the requester must ask again after a while.

Any quorum will do. So with `thrifty_reads` the followers that were first to echo a heartbeat to all
are the only ones asked for the next reads. All are asked again with each periodic heartbeat, when a
read arrives while another waits or from a follower, and when a read is late (`poll_reads`).

A follower can confirm in advance: it sends its term along with reads that have already begun. That
says as much as the echo of a heartbeat would. If it is a quorum together with the leader, as in a
group of three, these reads need no round (`has_quorum_with`).

In the lease mode every heartbeat carries a number. A node that echoes it heard from the leader
after the heartbeat was *sent*, and votes for nobody for an election timeout after that
(`Raft.guards_leader`). So once a quorum has echoed it, no other node can become leader in that
time, and for four fifths of it the leader answers reads at once. This assumes two things:

- The ticks of any two nodes differ by less than a tenth in speed. Where ticks are late, or several
  come at once, leases have to be shorter (`Config.lease_ticks_max`).
- No time passes on the leader without ticks. A process that was stopped and goes on must tick for
  the time it missed before it reads, or void its leases (`RawNode.void_lease`).

A transfer of leadership voids the lease for the rest of the term, since nodes vote for the new
leader at once. Sleep and a change of the membership void it until the next heartbeat is echoed.
"""

from __future__ import annotations

from rafter_core.config import ReadMode
from rafter_core.entries import NO_NODE, new_tuple
from rafter_core.errors import ReadDropped, StepError
from rafter_core.messages import READ_INDEX, READ_INDEX_RESPONSE, Message
from rafter_core.progress import Progress
from rafter_core.quorum import VoteResult, quorum_vote
from rafter_core.raft import Raft
from rafter_core.read_queue import PendingRead
from rafter_core.ready import ReadState
from rafter_core.roles import FOLLOWER, LEADER
from rafter_core.sending import READ_CONTEXT_BYTES, send_heartbeats


def request_read(raft: Raft, context: bytes) -> None:
    """Start a read of this node, or forward it to the leader. Raises ReadDropped."""
    if raft.role is LEADER:
        if raft.reads.is_full:
            raise ReadDropped(f"{raft.config.pending_reads_max} reads wait for confirmation")
        _start_read(raft, context, raft.node_id)
    elif raft.role is FOLLOWER and raft.leader != NO_NODE:
        forward_read(raft, Message(kind=READ_INDEX, sender=raft.node_id, context=context))
    else:
        raise ReadDropped(f"node {raft.node_id} knows no leader of term {raft.term}")


def has_quorum_with(raft: Raft, follower: int, term: int) -> bool:
    """Return whether this node leads `term`, knows its commit index, and needs only `follower`."""
    if raft.role is not LEADER or raft.term != term or raft.log.committed < raft.term_start_index:
        return False
    votes = {raft.node_id: True, follower: True}
    return quorum_vote(raft.tracker.membership.halves, votes) is VoteResult.WON


def answer_at_once(raft: Raft, context: bytes) -> None:
    """As the leader: answer a read of this node that a quorum has confirmed in advance."""
    raft.idle_ticks = 0
    _answer(raft, raft.log.committed, context, raft.node_id)


def forward_read(raft: Raft, message: Message) -> None:
    """As a follower: forward a read to the leader, with the requester as sender."""
    if raft.leader == NO_NODE:
        raft.trace_event("read_dropped", f"of node {message.sender}: no leader is known")
        return
    raft.messages.append(
        Message(kind=READ_INDEX, to=raft.leader, sender=message.sender, context=message.context)
    )


def handle_read_request(raft: Raft, message: Message) -> None:
    """As the leader: start a read that a follower forwarded."""
    if raft.reads.is_full:
        raft.trace_event("read_dropped", f"of node {message.sender}: too many wait")
        return
    _start_read(raft, message.context, message.sender)


def handle_read_response(raft: Raft, message: Message) -> None:
    """As a follower: handle the leader's response to a forwarded read."""
    raft.read_states.append(ReadState(message.index, message.context))


def heartbeat_counter(raft: Raft) -> int:
    """Return the read number that the next periodic heartbeat carries, 0 for none."""
    queue = raft.reads
    if raft.config.read_mode is ReadMode.LEASE:
        _advance_counter(raft)
        queue.open_lease_round(raft.ticks, raft.config.election_timeout_ticks)
        _answer_confirmed(raft)
        return queue.counter
    return queue.newest_pending


def ask_all(raft: Raft, counter: int) -> None:
    """Send every follower a heartbeat with a read number, and choose the quickest anew."""
    raft.reads.forget_quickest()
    send_heartbeats(raft, raft.tracker.peers, counter)


def poll_reads(raft: Raft) -> None:
    """Ask all followers if a read has waited for a few of them since the previous call."""
    queue = raft.reads
    if queue.awaits_few and queue.newest_pending <= queue.polled_counter:
        ask_all(raft, queue.newest_pending)
    queue.polled_counter = queue.counter


def release_held_reads(raft: Raft) -> None:
    """Start the reads that waited for the first commit of the term, with one heartbeat for all."""
    queue = raft.reads
    if not queue.held:
        return
    while queue.held:
        _enqueue(raft, *queue.held.popleft())
    _request_confirmation(raft)


def echoed_counter(raft: Raft, message: Message) -> int:
    """Return the read number that a heartbeat response echoes, 0 for none. Raises StepError."""
    context = message.context
    if not context:
        return 0
    counter = int.from_bytes(context, "little")
    if len(context) != READ_CONTEXT_BYTES or counter > raft.reads.counter:
        raise StepError(f"confirms a read that was never asked for: {message!r}")
    return counter


def confirm_reads(raft: Raft, progress: Progress, counter: int) -> None:
    """Count a node's confirmation of every read up to `counter`."""
    if counter > progress.read_acknowledged:
        progress.read_acknowledged = counter
        queue = raft.reads
        is_open = raft.config.thrifty_reads and counter == queue.newest_pending
        _answer_confirmed(raft)
        if is_open and not (queue.pending or queue.quickest):
            peers = raft.tracker.peers
            queue.quickest = [peer for peer in peers if peer.read_acknowledged >= counter]


def _start_read(raft: Raft, context: bytes, requester: int) -> None:
    raft.idle_ticks = 0
    queue = raft.reads
    if raft.log.committed < raft.term_start_index:
        queue.held.append((context, requester))
        return
    if raft.config.read_mode is ReadMode.LEASE and raft.transferee == NO_NODE:
        # Four fifths are safe for a leader that ticks a tenth too slowly and followers that tick a
        # tenth too fast.
        length_ticks = min(raft.config.election_timeout_ticks * 4 // 5, raft.config.lease_ticks_max)
        if queue.has_lease(raft.ticks, length_ticks):
            _answer(raft, raft.log.committed, context, requester)
            return
    if requester != raft.node_id:
        queue.forget_quickest()  # the requester needs the commit index of a heartbeat
    _enqueue(raft, context, requester)
    _request_confirmation(raft)


def _enqueue(raft: Raft, context: bytes, requester: int) -> None:
    _advance_counter(raft)
    queue = raft.reads
    queue.pending.append(PendingRead(queue.counter, raft.log.committed, context, requester))


def _advance_counter(raft: Raft) -> None:
    raft.reads.counter += 1
    raft.tracker.own.read_acknowledged = raft.reads.counter


def _request_confirmation(raft: Raft) -> None:
    """Send heartbeats to confirm the reads that wait. A single voter needs none: it is a quorum."""
    _answer_confirmed(raft)
    queue = raft.reads
    if queue.quickest and len(queue.pending) == 1:
        send_heartbeats(raft, queue.quickest, queue.newest_pending)
    elif queue.pending:
        ask_all(raft, queue.newest_pending)


def _answer_confirmed(raft: Raft) -> None:
    queue = raft.reads
    counter = raft.tracker.confirmed_read()
    queue.confirm_lease_to(counter)
    pending = queue.pending
    while pending and pending[0].counter <= counter:
        read = pending.popleft()
        _answer(raft, read.read_index, read.context, read.requester)


def _answer(raft: Raft, read_index: int, context: bytes, requester: int) -> None:
    if requester == raft.node_id:
        raft.read_states.append(new_tuple(ReadState, (read_index, context)))
        return
    raft.messages.append(
        Message(
            kind=READ_INDEX_RESPONSE,
            to=requester,
            sender=raft.node_id,
            term=raft.term,
            index=read_index,
            context=context,
        )
    )
