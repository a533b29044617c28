"""One group's replica on this node: raft node, state machine, and the proposals in flight.

Raft says which entries are committed. This module applies them, and tells the *listener*, the
service that speaks to clients, when its writes and reads are done.

- A *proposal* is the callbacks for an entry that this leader has appended. It belongs to an index
  and a term, and is *lost* if the leadership ends or another entry takes that index.
- A *confirmed read* has an index from Raft, and is answered once that is applied.
- A *slow read* is work that only reads the state, but takes several iterations of the event loop.

Usually `take_ready` applies the committed entries at once. But all groups of a shard share one
event loop, so long work must pause. The replica becomes *busy* if the entries have more than
`APPLIED_BYTES_MAX`, if the machine stops within an entry, if a slow read begins, or if a follower
should first store new entries (`defers`). The engine then runs `continue_work` in slices, while
Raft goes on. It takes the first of these that exists, until none is left:

1. The slow reads, unless an entry is partly applied.
2. The rest of the list of committed entries that was begun.
3. The actions of `call_between_entries`.
4. The next list of committed entries.
5. The confirmed reads.

Invariants:

- Entries are applied once and in order. No read sees an entry partly applied, and no entry changes
  the state under a slow read.
- Each proposal gets exactly one of `applied` and `lost`.
- Raft learns of progress only when a whole list is applied. While busy, the machine may be ahead of
  `applied`, so a snapshot must wait for `call_between_entries`.

Example: a Ready commits the entries 11 to 13, and 12 has a long SUNIONSTORE. `take_ready` applies
11, and the machine stops within 12. The list now waits in `_unapplied`, with `_applied_count` 1 and
`_is_begun`. A later Ready commits 14 and confirms a read at index 13; both queue up.
`continue_work` finishes 12, applies 13, reports 13 to Raft, applies 14, and answers the read.
"""

import logging
from collections import deque
from collections.abc import Callable
from typing import Any, Final, NamedTuple, Protocol

from mypy_extensions import mypyc_attr

from rafter_core import (
    Entry,
    EntryKind,
    HardState,
    InvariantError,
    ProposalDropped,
    RawNode,
    ReadState,
    Ready,
    StateMachine,
)
from rafter_core.conf_change import decode
from rafter_core.entries import new_tuple, payloads_bytes
from rafter_core.log_event import LogEvent
from rafter_core.newer_data import is_newer_data
from rafter_core.slices import STEPS_PER_SLICE, WAITING, Incremental, Work
from rafter_core.state_machine import Update
from rafter_storage.errors import CorruptionError
from rafterd.multiraft.counters import GroupCounter, GroupState
from rafterd.multiraft.engine.snapshot_history import SnapshotHistory
from rafterd.multiraft.placement import node_of, nodes_of, pack_nodes, replica_on

logger = logging.getLogger(f"rafter.{__name__}")


class LeaderListener(Protocol):
    """Called when the leader or the term of a group has changed; a method of `Groups`."""

    def __call__(self, group: int, leader: int, term: int, /) -> None:
        """Record the leader, 0 while there is none, and the term."""


@mypyc_attr(allow_interpreted_subclasses=True)
class Proposal:
    """The callbacks that a service attaches to a proposed entry.

    Called by `Replica`. Implemented for entries of commands by
    `rafterd.multiraft.routing.group_service.ProposedEntry`.
    """

    __slots__ = ()

    @property
    def context(self) -> object:
        """Handed to the state machine with the entry (`Update.context`)."""
        raise NotImplementedError

    def before_apply(self) -> None:
        """Run right before the entry is applied here."""
        raise NotImplementedError

    def accompany(self, work: Incremental[Any]) -> Incremental[Any]:
        """Do the work of applying the entry, if that runs incrementally, and return its result."""
        return work

    def applied(self, result: Any) -> None:  # noqa: ANN401 - the state machine's own type
        """Run right after; `result` is the state machine's."""
        raise NotImplementedError

    def lost(self) -> None:
        """Leadership was lost, or another entry took the index: the outcome is unknown here."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class ReplicaListener:
    """The service on a replica: proposes entries, answers reads. Called by `Replica`, on the loop.

    For commands it is `rafterd.multiraft.routing.group_service.GroupService`.
    """

    __slots__ = ()

    def advance(self) -> None:
        """Propose pending requests; called in each round in which the replica was marked."""
        raise NotImplementedError

    def read_confirmed(self, context: bytes) -> None:
        """Answer the reads that `read_index(context)` was asked for; the state is new enough."""
        raise NotImplementedError

    def term_applied(self) -> None:
        """Record that this leader has applied all entries of the leaders before it."""

    def advance_time(self) -> bool:
        """As the leader, let idle sessions expire; return whether entries are on their way."""
        return False

    def leadership_lost(self) -> None:
        """Forget reads and proposals that wait: they will not be confirmed here."""
        raise NotImplementedError


class LogPosition(NamedTuple):
    """A position in a group's log, and the index of the configuration in force there."""

    index: int = 0  # type: ignore[assignment]  # shadows tuple.index on purpose
    term: int = 0
    membership_index: int = 0


LOG_START: Final = LogPosition()
CHANGES_REMEMBERED: Final = 64
APPLIED_BYTES_MAX: Final = 32 << 10
"""Payload bytes that are applied at once; further entries are applied incrementally."""
DEFERRED_BYTES_MIN: Final = 2 << 10
"""A follower starts storing new entries before it applies this many payload bytes."""


class Replica:
    """Drives one RawNode and one state machine; owned by the shard's engine and its thread.

    Nothing here blocks: the engine writes the Ready that `take_ready` returned, and then calls
    `node.storage_done`. While `is_installing`, another thread replaces the machine's state by a
    leader's snapshot: nothing is applied, and messages that rest on the new log are held. While
    `is_busy`, the engine runs `continue_work`.
    """

    __slots__ = (
        "_applied_count",
        "_applied_term",
        "_is_begun",
        "_is_incremental",
        "_leader_term",
        "_machine_index",
        "_membership_index",
        "_proposals",
        "_published_membership",
        "_reads",
        "_route",
        "_settled",
        "_unapplied",
        "admitted",
        "changes",
        "group",
        "hard_state",
        "history",
        "installing_index",
        "is_active",
        "is_busy",
        "is_condemned",
        "is_dirty",
        "is_reading",
        "listener",
        "logged_bytes",
        "machine",
        "node",
        "now_seconds",
        "on_leader",
        "own_reads",
        "readies_in_storage",
        "replay_seconds",
        "slow_reads",
        "snapshot_index",
        "words",
    )

    def __init__(
        self,
        group: int,
        node: RawNode,
        machine: StateMachine,
        hard_state: HardState,
        words: memoryview,
        on_leader: LeaderListener,
        start: LogPosition = LOG_START,
        machine_index: int = 0,
    ) -> None:
        """Begin with the hard state of the log, and a machine that has recovered at `start`.

        Entries up to `machine_index` are not given to the machine, which has them on disk.
        """
        self._machine_index = machine_index
        self.group = group
        self.node = node
        self.machine = machine
        # The server's data groups. They get entries one by one, so that a failure has an index.
        self._is_incremental = hasattr(machine, "update_incrementally")
        # A snapshot has committed entries only, though a crash may have lost the record of that.
        self.hard_state = hard_state._replace(commit=max(hard_state.commit, start.index))
        self.listener: ReplicaListener | None = None
        self.on_leader = on_leader
        self.admitted: set[int] | None = None
        """The IDs in raft whose messages count, None for all. Without its own, it is passive."""
        self.is_dirty = False
        self.is_active = False
        self.is_condemned = False
        self.installing_index = 0
        self.readies_in_storage = 0
        # The contexts of the last changes of the configuration that were applied here.
        self.changes: deque[bytes] = deque(maxlen=CHANGES_REMEMBERED)
        self.snapshot_index = start.index
        self.logged_bytes = 0
        self.replay_seconds = 0.0
        """How long it took to apply the entries after the snapshot."""
        self.now_seconds: Callable[[], float] = float
        self.history = _history_from(start.index, machine)
        self._applied_term = start.term
        self._membership_index = start.membership_index
        self._proposals: list[tuple[int, int, Proposal]] = []
        self._reads: deque[ReadState] = deque()
        self.own_reads: dict[bytes, Callable[[int], None]] = {}
        """By context, for reads that the listener has not started: who gets the read's index, when
        that arrives and again when it is applied."""
        self._published_membership: object = None
        self._leader_term = 0
        self._route = (0, 0)
        self.words = words
        self.is_busy = False
        self.is_reading = False
        """Whether one of `slow_reads` is in progress."""
        # Reads in flight that go before the next entry.
        self.slow_reads: deque[Work] = deque()
        # Committed entries that wait, and how many of the first list are applied.
        self._unapplied: deque[list[Entry]] = deque()
        self._applied_count = 0
        # Whether the machine has stopped within the next of them.
        self._is_begun = False
        self._settled: deque[Callable[[], None]] = deque()

    @property
    def is_leader(self) -> bool:
        """Whether this replica leads its group, as far as it knows."""
        return self.node.is_leader

    @property
    def members(self) -> tuple[int, ...]:
        """All nodes with a replica of the group, in the current configuration."""
        return nodes_of(self.node.membership.nodes)

    @property
    def voters(self) -> tuple[int, ...]:
        """The voting members."""
        return nodes_of(self.node.membership.all_voters)

    @property
    def leader(self) -> int:
        """The node that leads the group, as far as this replica knows; 0 without one."""
        return node_of(self.node.leader)

    def admits(self, member: int) -> bool:
        """Tell whether a replica, by its ID in raft, may take part in the group."""
        return self.admitted is None or member in self.admitted

    @property
    def is_dormant(self) -> bool:
        """Whether ticks have no effect: it is not admitted, or is empty and waits to be added."""
        admitted, node = self.admitted, self.node
        if admitted is None:
            return False
        own_id = node.node_id
        return own_id not in admitted or not (node.last_index or own_id in node.membership.voters)

    def id_on(self, node: int) -> int:
        """Return the Raft ID of the group's replica on a node, or else the node's initial ID.

        See `rafterd.multiraft.placement`.
        """
        return replica_on(self.node.membership.nodes, node) or node

    @property
    def is_installing(self) -> bool:
        """Whether the state machine is not yet where the log begins: at `installing_index`."""
        return self.installing_index != 0

    @property
    def applied(self) -> LogPosition:
        """The position up to which the state machine has applied the log."""
        return LogPosition(self.node.applied, self._applied_term, self._membership_index)

    def snapshot_taken(self, index: int, bytes_covered: int, seconds_covered: float = 0.0) -> None:
        """Count the log from a durable snapshot of this state machine on.

        It covers what `logged_bytes` and `replay_seconds` were at its index.
        """
        self.snapshot_index = index
        self.logged_bytes -= bytes_covered
        self.replay_seconds -= seconds_covered

    def snapshot_installed(self, position: LogPosition) -> None:
        """Resume after a snapshot has replaced the state."""
        self.installing_index = 0
        self._applied_term = position.term
        self._membership_index = position.membership_index
        self.snapshot_taken(position.index, self.logged_bytes, self.replay_seconds)
        self.history = _history_from(position.index, self.machine)

    @property
    def proposals_count(self) -> int:
        """Entries proposed here and not applied yet."""
        return len(self._proposals)

    def propose(self, payload: bytes, proposal: Proposal) -> bool:
        """Append one entry as the leader; False if the core dropped it (nothing was appended).

        On True exactly one of `proposal.applied` and `proposal.lost` is called later.
        """
        node = self.node
        try:
            index = node.propose(payload)
        except ProposalDropped:
            return False
        self._leader_term = node.term
        self._proposals.append((index, node.term, proposal))
        return True

    def advance(self) -> None:
        """Notice a change of leadership, then let the service propose."""
        node = self.node
        if self._leader_term and not (node.is_leader and node.term == self._leader_term):
            self._lose_leadership()
        if node.is_leader:
            self._leader_term = node.term
        if self.listener is not None:
            self.listener.advance()

    def _lose_leadership(self) -> None:
        self._leader_term = 0
        self._reads.clear()
        lost = self._proposals
        self._proposals = []
        for _, _, proposal in lost:
            proposal.lost()
        if self.listener is not None:
            self.listener.leadership_lost()

    def release(self) -> None:
        """Stop serving. The log stays valid, and a new replica may open it."""
        self.condemn()
        self.words[GroupCounter.STATE] = GroupState.ABSENT
        self.listener = None  # break the reference cycle

    def condemn(self) -> None:
        """Stop permanently, because the log is damaged.

        The replica answers no messages from now on, so it breaks no promise that the log has lost.
        """
        self.is_condemned = True
        self.words[GroupCounter.STATE] = GroupState.DAMAGED
        self._lose_leadership()
        # It hears of no later leader. Routers have to ask the other members.
        self.publish_route()

    def take_ready(self) -> Ready:
        """Take the node's next Ready, apply what it commits and answer the reads it confirms."""
        ready = self.node.ready()
        if ready.hard_state is not None:
            self.hard_state = ready.hard_state
        if ready.snapshot is not None:
            self.installing_index = ready.snapshot.index
        committed = ready.committed
        if committed:
            if self.is_busy or self.defers(ready):
                self._unapplied.append(committed)
                self.is_busy = True
            else:
                started_seconds = self.now_seconds()
                count = self._apply(committed)
                self.replay_seconds += self.now_seconds() - started_seconds
                if count == len(committed):
                    self._all_applied(committed)
                else:
                    self._unapplied.append(committed)
                    self._applied_count = count
                    self.is_busy = True
        if ready.read_states:
            self._reads.extend(ready.read_states)
            if self.own_reads:
                for state in ready.read_states:
                    if state.context in self.own_reads:
                        self.own_reads[state.context](state.index)
        if self._reads and not self.is_busy:
            self._confirm_reads()
        return ready

    def defers(self, ready: Ready) -> bool:
        """Return whether applying would delay an acknowledgement for which the leader waits.

        A follower learns of a commit with the next entries. If it stores these first, it applies
        while the leader answers its clients.
        """
        if self.is_leader or not ready.entries or ready.snapshot is not None:
            return False
        return payloads_bytes(ready.committed) >= DEFERRED_BYTES_MIN

    def _all_applied(self, committed: list[Entry]) -> None:
        last = committed[-1]
        if last.term != self._applied_term:
            self._applied_term = last.term
            if self.is_leader and last.term == self.node.term and self.listener is not None:
                self.listener.term_applied()
        self.logged_bytes += payloads_bytes(committed)
        self.node.apply_done(last.index)

    def _apply(self, committed: list[Entry], first: int = 0) -> int:
        """Apply committed entries from position `first` on, and return the position reached.

        Entries without a proposal go to the machine together. One with a proposal goes alone,
        because its callbacks read the state right before and after it. This stops early if the work
        is long, if a slow read must precede the next entry, or if the machine has stopped within
        that entry.
        """
        updates: list[Update] = []
        proposals = self._proposals
        bytes_left = APPLIED_BYTES_MAX
        for position in range(first, len(committed)):
            entry = committed[position]
            bytes_left -= len(entry.payload)
            if bytes_left < 0:
                return self._update(updates, committed, position)
            proposal = None
            if proposals and proposals[0][0] <= entry.index:
                index, term, proposal = proposals[0]
                if index != entry.index or term != entry.term:
                    del proposals[0]
                    proposal.lost()
                    proposal = None
            if proposal is None:
                if entry.kind is not EntryKind.NORMAL:
                    done = self._update(updates, committed, position)
                    if done < position:
                        return done
                    updates = []
                    self._change_membership(entry)
                elif entry.payload and entry.index > self._machine_index:
                    updates.append(new_tuple(Update, (entry.index, entry.payload, None)))
                continue
            if updates:
                done = self._update(updates, committed, position)
                if done < position:
                    return done
                updates = []
            proposal.before_apply()
            if self.slow_reads:
                return position
            results = self._update_one(
                new_tuple(Update, (entry.index, entry.payload, proposal.context))
            )
            if not results:
                self._is_begun = True
                return position
            del proposals[0]  # cheaper than `pop(0)` when it empties the list
            proposal.applied(results[0])
            if self.slow_reads:
                return position + 1
        return self._update(updates, committed, len(committed))

    def _update(self, updates: list[Update], committed: list[Entry], end: int) -> int:
        """Have the machine apply the entries before position `end` that are not applied yet.

        Returns `end`, or the position of the entry within which the machine has stopped.
        """
        count = 0
        if self._is_incremental:
            while count < len(updates) and self._update_one(updates[count]):
                count += 1
        elif updates:
            count = len(self.machine.update(updates))
        if count < len(updates):
            self._is_begun = True
            return updates[count].index - committed[0].index
        return end

    def _update_one(self, update: Update) -> list[object]:
        try:
            return self.machine.update([update])
        except Exception as error:
            self._log_failure(update.index, error)
            raise

    def _log_failure(self, index: int, error: Exception) -> None:
        if self._is_incremental and not is_newer_data(error):
            command = f"rafterd wal skip --group {self.group} --index {index}"
            advice = f"if every replica fails here, stop them all and run on each: {command}"
            logger.critical(
                LogEvent("entry not applied", group=self.group, index=index, advice=advice)
            )

    # Incremental work -------------------------------------------------------------------------

    def add_slow_read(self, reading: Work) -> None:
        """Run a long read between entries: after one that has begun, and before the next."""
        self.slow_reads.append(reading)
        self.is_busy = True

    def call_between_entries(self, action: Callable[[], None]) -> None:
        """Call `action` as soon as no entry is partly applied."""
        if self.is_busy:
            self._settled.append(action)
        else:
            action()

    def continue_work(self) -> Work:
        """Do the work that is too long for one loop iteration, and what has queued behind it."""
        while True:
            if self.slow_reads and not self._is_begun:
                yield from self._read_slowly()
            elif self.is_condemned and self._unapplied:
                self._unapplied.clear()
                self._applied_count = 0
                self._is_begun = False
            elif self._applied_count or self._is_begun:
                yield from self._apply_more(self._unapplied[0])
            elif self._settled:
                self._settled.popleft()()
            elif self._unapplied:
                yield from self._apply_more(self._unapplied[0])
            elif self._reads:
                self._confirm_reads()
                if not self.slow_reads:
                    break
            else:
                break
        self.is_busy = False

    def _read_slowly(self) -> Work:
        self.is_reading = True
        while self.slow_reads:
            yield from self.slow_reads.popleft()
        self.is_reading = False

    def abandon_work(self) -> None:
        """Release all waiters after `continue_work` has failed."""
        self.is_busy = self.is_reading = False
        while self._settled:
            self._settled.popleft()()

    def _apply_more(self, committed: list[Entry]) -> Work:
        """Apply the next of the entries that wait, as many as go at once, or a large one."""
        first = self._applied_count
        payload = committed[first].payload
        if self._is_begun or len(payload) > APPLIED_BYTES_MAX:
            yield from self._timed(self._apply_large(committed[first]))
            self._applied_count += 1
        else:
            started_seconds = self.now_seconds()
            self._applied_count = self._apply(committed, first)
            self.replay_seconds += self.now_seconds() - started_seconds
            yield STEPS_PER_SLICE
        if self._applied_count == len(committed):
            self._applied_count = 0
            self._unapplied.popleft()
            self._all_applied(committed)

    def _timed(self, work: Work) -> Work:
        """Add the slices of some work, and its waits for a thread, to `replay_seconds`."""
        started_seconds = self.now_seconds()
        for steps in work:
            if steps == WAITING:
                yield steps
                continue
            self.replay_seconds += self.now_seconds() - started_seconds
            yield steps
            started_seconds = self.now_seconds()
        self.replay_seconds += self.now_seconds() - started_seconds

    def _apply_large(self, entry: Entry) -> Work:
        """Apply one entry in slices: a large one, or the rest of one that the machine has begun."""
        if entry.index <= self._machine_index:
            return
        proposal = None
        if self._proposals and self._proposals[0][0] <= entry.index:
            index, term, proposal = self._proposals[0]
            if index != entry.index or term != entry.term:
                self._proposals.pop(0)
                proposal.lost()
                proposal = None
        is_begun, self._is_begun = self._is_begun, False
        if proposal is not None:
            if not is_begun:
                proposal.before_apply()
                yield from self._read_slowly()
            # Leadership may have been lost meanwhile, and the proposal with it.
            if self._proposals and self._proposals[0][2] is proposal:
                self._proposals.pop(0)
            else:
                proposal = None
        context = None if proposal is None else proposal.context
        update = Update(entry.index, entry.payload, context)
        # An optional method of state machines: like `update`, but it yields after each slice. It
        # also applies the rest of an entry within which `update` has stopped: that has returned
        # fewer results than there were entries.
        update_incrementally: Callable[[Update], Incremental[object]] | None
        update_incrementally = getattr(self.machine, "update_incrementally", None)
        if update_incrementally is None:
            result = self.machine.update([update])[0]
        else:
            work = update_incrementally(update)
            try:
                result = yield from (work if proposal is None else proposal.accompany(work))
            except CorruptionError:
                if proposal is not None:
                    proposal.lost()
                raise
            except Exception as error:
                self._log_failure(entry.index, error)
                raise
        if proposal is not None:
            proposal.applied(result)

    def _change_membership(self, entry: Entry) -> None:
        """Apply a configuration change. The state machine does not see it."""
        if entry.kind is EntryKind.STRIPPED:
            raise InvariantError(
                f"group {self.group}: the payload of entry {entry.index} was withheld from a "
                "witness, and this node is to apply it"
            )
        if self.is_installing:
            return  # a snapshot has overtaken it, and brings its own
        change = decode(entry.kind, entry.payload)
        self.node.apply_conf_change(change)
        self.node.sync_commit(entry.index)
        self._membership_index = entry.index
        self._publish_voters()
        if change.context:
            self.changes.append(change.context)

    def _confirm_reads(self) -> None:
        """Answer confirmed reads whose index has been applied.

        A read never waits for entries after its index, so the reads that stay are in order.
        """
        applied = self.node.applied
        reads = self._reads
        while reads and reads[0].index <= applied and not self.slow_reads:
            context = reads.popleft().context
            if self.own_reads and context in self.own_reads:
                self.own_reads[context](applied)
            elif self.listener is not None:
                self.listener.read_confirmed(context)

    def publish(self) -> None:
        """Store the group's counters in `words`. Called several times a second."""
        node = self.node
        words = self.words
        words[GroupCounter.TERM] = node.term
        words[GroupCounter.COMMIT] = node.commit
        words[GroupCounter.APPLIED] = node.applied
        words[GroupCounter.LAST_INDEX] = node.last_index
        words[GroupCounter.STATE] = GroupState.SERVING
        if node.membership is not self._published_membership:
            self._publish_voters()
        self.publish_route()

    def _publish_voters(self) -> None:
        self._published_membership = self.node.membership
        words = self.words
        words[GroupCounter.VOTERS], words[GroupCounter.MORE_VOTERS] = pack_nodes(self.voters)

    def publish_route(self) -> None:
        """Tell `on_leader` if the leader or the term has changed. Called with each Ready."""
        route = (0 if self.is_condemned else self.leader, self.node.term)
        if route != self._route:
            self._route = route
            self.on_leader(self.group, *route)


def _history_from(index: int, machine: StateMachine) -> SnapshotHistory:
    return SnapshotHistory(index, index, used_bytes=getattr(machine, "used_bytes", None))
