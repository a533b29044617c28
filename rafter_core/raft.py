"""The state of one replica, and how it changes from role to role.

The algorithm is in other modules, as functions that take this state. Each module has one subject:

- `stepping`: the inputs, ticks and messages. `dispatch` has the table of their handlers.
- `election`, `transfer`: who leads.
- `proposals`, `replication`, `sending`, `following`, `snapshots`: how the log gets to all replicas.
- `completions`: what follows when something was stored or applied.
- `reconfiguration`, `reads`, `quiesce`: changes of the membership, reads, and sleep when idle.

They import this module, and it imports none of them. State changes only inside one of RawNode's
inputs.
"""

from __future__ import annotations

import random

from rafter_core.config import Config, ReadMode
from rafter_core.entries import NO_NODE, HardState
from rafter_core.errors import InvariantError
from rafter_core.log import RaftLog
from rafter_core.messages import Message, MessageKind
from rafter_core.progress import REPLICATE
from rafter_core.read_queue import ReadQueue
from rafter_core.ready import ReadState
from rafter_core.roles import CANDIDATE, FOLLOWER, LEADER, PRE_CANDIDATE, Role
from rafter_core.storage import LogStorage
from rafter_core.trace import TraceEvent, TraceSink
from rafter_core.tracker import ProgressTracker


class Raft:
    """One replica.

    `messages` may leave at once. `messages_after_sync` wait until what they promise is durable;
    those that are addressed to this node itself are its own votes and acknowledgements.

    Only inputs make these lists longer, and each Ready empties them: so the driver bounds them.
    """

    __slots__ = (
        "applied_membership",
        "config",
        "election_elapsed",
        "election_timeout",
        "generator",
        "has_leader_ended",
        "heartbeat_elapsed",
        "idle_ticks",
        "ignored_pre_vote",
        "ignored_tick",
        "is_quiesced",
        "is_successor",
        "leader",
        "log",
        "messages",
        "messages_after_sync",
        "no_vote_until_tick",
        "node_id",
        "pending_change_index",
        "priority",
        "read_states",
        "reads",
        "replay_index",
        "role",
        "term",
        "term_start_index",
        "ticks",
        "trace",
        "tracker",
        "transferee",
        "uncommitted_bytes",
        "vote",
    )

    def __init__(
        self,
        config: Config,
        storage: LogStorage,
        generator: random.Random,
        trace: TraceSink | None,
    ) -> None:
        config.validate()
        hard_state, membership = storage.initial_state()
        self.config = config
        self.node_id = config.node_id
        self.priority = config.priority
        self.generator = generator
        self.trace = trace
        self.log = RaftLog(
            storage,
            hard_state.commit,
            config.applied,
            config.committed_bytes_per_ready_max,
            is_unstable_applied=not config.async_storage_writes,
        )
        self.tracker = ProgressTracker(
            config.node_id,
            membership,
            config.inflight_messages_max,
            config.inflight_bytes_max,
            self.log.last_index,
        )
        self.term = hard_state.term
        self.vote = hard_state.vote
        self.leader = NO_NODE
        self.role: Role = FOLLOWER
        self.ticks = 0
        self.election_elapsed = 0
        self.election_timeout = 0
        self.heartbeat_elapsed = 0
        self.idle_ticks = 0
        self.is_quiesced = False
        self.is_successor = False
        # Whether the driver has reported the leader's end, and this node has not reacted to a
        # pre-vote since.
        self.has_leader_ended = False
        # The last request for a pre-vote that was ignored for the leader's sake, and its arrival.
        self.ignored_pre_vote: Message | None = None
        self.ignored_tick = 0
        # Before this tick the node votes for nobody: the leader may hold a lease that relies on it.
        self.no_vote_until_tick = no_vote_ticks_after_start(config, hard_state)
        self.transferee = NO_NODE
        self.uncommitted_bytes = 0
        # A follower that lacks entries before this index gets a snapshot, even if the log has them.
        self.replay_index = 0
        # The index of this leader's no-op. All entries from there on are of its term.
        self.term_start_index = 0
        # Up to this index there may be a change of the membership. The next one is proposed only
        # when this index is applied.
        self.pending_change_index = 0
        # Used while a snapshot waits to be stored. The tracker has the membership of the snapshot
        # then, and this is the membership at the last applied entry.
        self.applied_membership = membership
        self.reads = ReadQueue(config.pending_reads_max)
        self.messages: list[Message] = []
        self.messages_after_sync: list[Message] = []
        self.read_states: list[ReadState] = []
        self.become_follower(self.term, NO_NODE)

    def is_promotable(self) -> bool:
        """Return whether this replica may become leader: a voter with a log of its own."""
        membership = self.tracker.membership
        return (
            membership.is_voter(self.node_id)
            and self.node_id not in membership.witnesses
            and self.log.unstable.snapshot is None
        )

    def guards_leader(self) -> bool:
        """Return whether to ignore vote requests (thesis 4.2.3).

        They are ignored for an election timeout after contact with the leader, or after granting a
        lease.
        """
        if self.ticks < self.no_vote_until_tick:
            return True
        return (
            self.config.check_quorum
            and self.leader != NO_NODE
            and self.election_elapsed < self.config.election_timeout_ticks
        )

    # -- messages out

    def send_after_sync(
        self,
        kind: MessageKind,
        to: int,
        *,
        index: int = 0,
        log_term: int = 0,
        reject: bool = False,
        reject_hint: int = 0,
    ) -> None:
        """Queue a response of the present term that leaves once the state is durable."""
        self.messages_after_sync.append(
            Message(
                kind=kind,
                to=to,
                sender=self.node_id,
                term=self.term,
                index=index,
                log_term=log_term,
                reject=reject,
                reject_hint=reject_hint,
            )
        )

    def trace_event(self, name: str, detail: str) -> None:
        """Give an event to the trace sink, if there is one.

        Hot paths check `trace` themselves before they format the detail.
        """
        if self.trace is not None:
            self.trace(TraceEvent(self.node_id, self.term, name, detail))

    # -- roles

    def become_follower(self, term: int, leader: int) -> None:
        """Follow `leader` (NO_NODE: not known yet) in `term`. A vote of the same term is kept."""
        self._reset(term)
        self.role = FOLLOWER
        self.leader = leader
        self.trace_event("became_follower", f"leader {leader}")

    def become_candidate(self) -> None:
        """Enter the next term and vote for this node."""
        self._forbid(LEADER, CANDIDATE)
        self._reset(self.term + 1)
        self.role = CANDIDATE
        self.vote = self.node_id
        self.trace_event("became_candidate", "")

    def become_pre_candidate(self) -> None:
        """Prepare for a pre-vote. Term, vote and timer stay as they are (thesis 9.6)."""
        self._forbid(LEADER, PRE_CANDIDATE)
        self.tracker.votes.clear()
        self.leader = NO_NODE
        self.role = PRE_CANDIDATE
        self.trace_event("became_pre_candidate", "")

    def become_leader(self) -> None:
        """Lead the present term.

        The caller must append the no-op of the term next: it stands at `term_start_index`.
        """
        self._forbid(FOLLOWER, LEADER)
        self._reset(self.term)
        self.role = LEADER
        self.leader = self.node_id
        own = self.tracker.own
        own.recent_active = True
        own.mode = REPLICATE
        # Unapplied entries may include a membership change.
        self.pending_change_index = self.log.last_index
        self.term_start_index = self.log.last_index + 1
        self.trace_event("became_leader", f"no-op at {self.term_start_index}")

    def _forbid(self, role: Role, target: Role) -> None:
        if self.role is role:
            raise InvariantError(f"a {role.name} cannot become a {target.name}")

    def _reset(self, term: int) -> None:
        if term != self.term:
            self.term = term
            self.vote = NO_NODE
        timeout = self.config.election_timeout_ticks
        self.leader = NO_NODE
        self.has_leader_ended = False
        self.election_elapsed = 0
        self.heartbeat_elapsed = 0
        self.idle_ticks = 0
        self.election_timeout = timeout + self.generator.randrange(timeout)
        self.transferee = NO_NODE
        self.uncommitted_bytes = 0
        self.pending_change_index = 0
        self.reads.clear()
        self.tracker.votes.clear()
        self.tracker.reset(self.log.last_index)


def no_vote_ticks_after_start(config: Config, hard_state: HardState) -> int:
    """Return for how many ticks after its start a node must not vote.

    It may have helped a leader to a lease just before it restarted, and has forgotten that. Only a
    node that has never been in a term is free at once.
    """
    if config.read_mode is ReadMode.LEASE and hard_state.term:
        return config.election_timeout_ticks
    return 0
