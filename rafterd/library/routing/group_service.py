"""The key-value service of one group on one node: turns request batches into entries and reads.

Order. Requests of one route take effect in the order of their arrival. Every batch with a write
becomes part of an entry; the state machine evaluates its reads between its writes. A batch of reads
alone never enters the log:

- if an entry is *forming*, the reads are evaluated right before that entry is applied here, or
  right after it when the same router has a write in it. The entry was not sent when the reads
  arrived, so its commit proves that this replica still led the group after that: no other round
  is needed.
- otherwise one ReadIndex round serves all reads that have gathered (Raft thesis, 6.4). It confirms
  the present commit index; a read behind a write of its own router that is still in flight waits
  for that entry, too. Reads that a follower has confirmed in advance get their index at once, if
  leader and follower are a quorum (`rafter_core.reads`).

An entry that was *already sent* when a read arrived proves nothing: its acknowledgements may have
been under way before a newer leader was elected, and acknowledged a write that this replica does
not have. So reads never use entries that are in flight.

At most ENTRIES_IN_FLIGHT_MAX entries of a group are unapplied; requests that arrive meanwhile
become the next, larger entry. If raft drops a proposal while an entry is in flight, since too many
bytes are uncommitted, its requests keep their place in the queue: if a large batch were refused,
smaller batches would take its room again and again. A batch that is longer than an entry stays at
the head of the queue while its pieces are proposed, one in each round.

A batch with scripts waits until no entry is in flight, and is evaluated first: see `ScriptHooks`.
"""

from collections import deque
from collections.abc import Callable, Generator, Iterable
from typing import Any, Final, NamedTuple

from mypy_extensions import mypyc_attr

from rafter_core import ReadDropped
from rafter_kv.machine.admission import needs_check
from rafter_kv.machine.batch import (
    Batch,
    pack_behind_pieces,
    pack_payload,
    with_expiry,
    without_growth,
)
from rafter_kv.machine.served_machine import ServedMachine
from rafter_kv.machine.steps import DECIDE, HOLD, TOGETHER, step_of
from rafter_kv.machine.wall_times import with_group_times
from rafter_kv.results import CHANGED
from rafter_kv.script_requests import (
    DIRECT_REQUESTS,
    EFFECTS_LEVEL,
    LEASE,
    PREPARED,
    RECALL,
    has_scripts,
)
from rafter_kv.slot_table import MOVED
from rafter_kv.state.transactions import Outcome
from rafterd.kv_service.entry_keys import EntryKeys
from rafterd.kv_service.lock_reports import LockReports
from rafterd.kv_service.locked_keys import HeldKeys
from rafterd.kv_service.script_hooks import ScriptHooks
from rafterd.kv_service.waiting_list import CallWaiter, WaiterId, WaitingList
from rafterd.library.counters import Counter, GroupWord
from rafterd.library.engine.environment import Buggify, never
from rafterd.library.engine.interfaces import RoundScheduler
from rafterd.library.engine.replica import Proposal, Replica
from rafterd.library.routing.clock import Clock
from rafterd.library.routing.entry_pieces import (
    ENTRY_PIECE_BYTES,
    PIECES_IN_FLIGHT_MAX,
    EntryPieces,
)
from rafterd.library.routing.group_answers import GroupAnswers
from rafterd.library.routing.requests import ReplyStatus, ReplyWriter, Request

ENTRIES_IN_FLIGHT_MAX: Final = 2
SHARED_COMMANDS_MIN: Final = 8
"""An entry with so many commands shows load: the next waits for it, unless that one is large.

Otherwise each router's batch would be an entry, and an entry costs as much as dozens of commands.
"""
LARGE_COMMANDS_MIN: Final = 128
READ_ROUNDS_IN_FLIGHT_MAX: Final = 2
ENTRY_BYTES_MAX = 1 << 20
LINGER_SECONDS: Final = 0.002
"""How long the end of a transaction, if nobody waits for it, may wait for others to share an entry:
mostly the next command of the same client."""

Origin = tuple[int, int] | None


def _call_nobody(_waiter: WaiterId, _is_called: bool) -> None:
    """Do nothing: no client of this process waits for keys."""


def _do_nothing() -> None:
    """Stand for what cancels a timer, while none runs."""


def _commands(requests: Iterable[Request]) -> int:
    return sum(len(request.batch.commands) for request in requests)


class ProposedEntry(Proposal):
    """One entry of commands, and the requests that wait for it.

    Reads `before` are evaluated right before the entry is applied, reads `after` behind it.
    """

    __slots__ = (
        "after",
        "batches",
        "before",
        "expiry_ms",
        "is_open",
        "rounds",
        "service",
        "writers",
        "writes",
    )

    def __init__(
        self,
        service: "GroupService",
        rounds: tuple[int, ...],
        before: list[Request],
        writes: list[Request],
        after: list[Request],
        writers: set[Origin],
    ) -> None:
        self.service = service
        self.rounds = rounds
        self.before = before
        self.writes = writes
        self.after = after
        self.writers = writers
        self.is_open = True
        self.expiry_ms = 0
        """The entry removes keys that expired by this time."""
        self.batches: list[Batch] = [request.batch for request in writes]

    @property
    def context(self) -> object:
        """The batches, so that the state machine need not unpack them."""
        return self.batches

    def before_apply(self) -> None:
        """Answer the reads that the commit of this entry proves to be new enough."""
        for number in self.rounds:
            self.service.finish_round(number)
        before = self.before
        if before:
            # May be called again, after a read that took long.
            self.before = []
            self.service.read(before)

    def accompany(self, work: Generator[int, None, Any]) -> Generator[int, None, Any]:
        """Let the routers know that their writes are being executed."""
        return self.service.with_signs(work, self.writes)

    def applied(self, result: Any) -> None:  # noqa: ANN401 - the state machine's own type
        """Answer the writes, and then the reads of routers that have a write in this entry."""
        service = self.service
        self._end()
        service.answer_writes(self.writes, result)
        if self.after:
            service.read(self.after)
        else:
            service.count_keys()
        service.entry_applied(self.writes)

    def lost(self) -> None:
        """Turn the reads away; whether the writes are executed is for the next leader to say."""
        service = self.service
        self._end()
        for request in self.before:
            service.answer(request, ReplyStatus.NOT_LEADER)
        for request in self.writes:
            service.answer(request, ReplyStatus.LOST)
        for request in self.after:
            service.answer(request, ReplyStatus.NOT_LEADER)

    def _end(self) -> None:
        self.is_open = False
        self.service.in_flight.remove(self)


class _ReadRound(NamedTuple):
    """One ReadIndex round: its reads, and the entries that were in flight when it started."""

    requests: list[Request]
    entries: tuple[ProposedEntry, ...]


@mypyc_attr(allow_interpreted_subclasses=True)
class GroupService(GroupAnswers):
    """Serves one group where its replica leads; elsewhere it refuses, and names the leader."""

    __slots__ = (
        "_buggify",
        "_cancel_linger",
        "_is_settled",
        "_lingering",
        "_lock_reports",
        "_may_expire_more",
        "_pieces",
        "_queue",
        "_queued_writes",
        "_read_rounds",
        "_round_number",
        "_scheduler",
        "held_keys",
        "in_flight",
        "may_grow",
        "scripts",
        "waiting",
    )

    def __init__(
        self,
        replica: Replica,
        machine: ServedMachine,
        clock: Clock,
        counters: memoryview,
        scheduler: RoundScheduler,
        replies: ReplyWriter,
        call_waiter: CallWaiter = _call_nobody,
        request_timeout_seconds: float = 4.0,
        buggify: Buggify = never,
    ) -> None:
        super().__init__(replica, machine, clock, counters, replies)
        self._buggify = buggify
        self.held_keys = HeldKeys(machine, request_timeout_seconds)
        self._lock_reports: LockReports | None = None
        self._may_expire_more = False
        self._is_settled = False
        self._scheduler = scheduler
        self._queue: deque[Request] = deque()
        self._queued_writes = 0
        # Of the first write in the queue, if the last entries have pieces of it.
        self._pieces: EntryPieces | None = None
        # Requests that the next one takes along, and what cancels the timer that does so as well.
        self._lingering: list[Request] = []
        self._cancel_linger: Callable[[], object] = _do_nothing
        self._read_rounds: dict[int, _ReadRound] = {}
        self._round_number = 0
        self.in_flight: deque[ProposedEntry] = deque()
        self.scripts: ScriptHooks | None = None
        self.may_grow = True
        """Whether all nodes of the group have memory left."""
        self.waiting = WaitingList(machine, call_waiter, self.held_keys.holder_of)

    @property
    def is_settled(self) -> bool:
        """Whether this node leads, and has applied the entries of the leaders before."""
        return self._is_settled and self._replica.is_leader

    @property
    def has_leases(self) -> bool:
        """Whether all routers renew leases and take detours: from feature level 2 on."""
        return self.scripts is not None and self.scripts.feature_level() >= EFFECTS_LEVEL

    # Input ------------------------------------------------------------------------------------

    def submit(self, request: Request) -> None:
        """Take one request; exactly one reply follows, unless this process ends.

        If an attempt of the same batch still waits here, one reply answers both, with the number of
        the newer. So the queue is bounded: each router has only few batches of a group outstanding.
        """
        scripts = self.scripts
        if scripts is not None and request.batch.commands[0][0] in DIRECT_REQUESTS:
            self._receive_direct(request, scripts)
            return
        if not self._replica.is_leader:
            self.answer(request, ReplyStatus.NOT_LEADER)
            return
        if self._lingering:
            self._end_lingering()
        self._count(request.batch)
        if not (self.may_grow or request.is_read):
            request.batch = without_growth(request.batch)
        if not request.is_read and needs_check(request.batch):
            pending = [earlier.batch for earlier in self.pending_writes()]
            request.replace(self._machine.admit(request.batch, pending))
        may_be_known = request.attempt > 1 or self.held_keys.find(request) is not None
        if may_be_known and self._join_earlier_attempt(request):
            return
        if not (request.is_read or self._accept_write(request)):
            return
        if self._is_settled and self.held_keys.concerns(request):
            admitted = self._admit(request)
            if not self._queue and self.held_keys.may_linger(request):
                self._lingering = admitted
                self._cancel_linger = self._scheduler.call_later(
                    LINGER_SECONDS, self._end_lingering
                )
                return
            self.enqueue(admitted)
            return
        self._check_epoch(request)
        self._queue.append(request)
        if not request.is_read:
            self._queued_writes += 1
        self._scheduler.mark(self._replica)

    def _receive_direct(self, request: Request, scripts: ScriptHooks) -> None:
        name = request.batch.commands[0][0]
        if name == RECALL:
            if self.is_settled:
                self._reports().recall(request)
        elif not self.is_settled:
            self.answer(request, ReplyStatus.NOT_LEADER)
        elif name == LEASE:
            self._reports().renew(request)
        else:
            if self._lingering:
                self._end_lingering()
            self._count(request.batch)
            scripts.receive(request)

    def _admit(self, request: Request) -> list[Request]:
        admitted = self.held_keys.admit(request, self.now_ms())
        if not admitted and self.has_leases:
            self._reports().wait_began(request)
        return admitted

    def _reports(self) -> LockReports:
        if self._lock_reports is None:
            self._lock_reports = LockReports(self, self.held_keys, self._scheduler, self.enqueue)
        return self._lock_reports

    def _accept_write(self, request: Request) -> bool:
        """Get a batch with writes ready for the queue, or answer it and return False."""
        batch = request.batch
        if self._scheduler.is_disk_full:
            self.answer(request, ReplyStatus.DISK_FULL)
            return False
        if batch.sequence == 1 and self._machine.forgets(batch.session, self.now_ms()):
            # An expired session: this repetition would run as the first batch of a new one.
            self.answer(request, ReplyStatus.EXPIRED)
            return False
        if self.scripts is not None:
            if batch.commands[-1][0] == PREPARED:
                self.scripts.prepare(request)
            else:
                request.has_scripts = has_scripts(batch.writes())
        return True

    def pending_writes(self) -> list[Request]:
        """Return the batches with writes that have passed the locks and are not applied yet."""
        pending = [request for entry in self.in_flight for request in entry.writes]
        return pending + [request for request in self._queue if not request.is_read]

    def keep_waiting_alive(self) -> None:
        """Send a keepalive for each request that waits, as it may behind a long script."""
        self.held_keys.long_script_ms = self.now_ms()
        for request in [*self._queue, *self.held_keys.waiting()]:
            self.keep_alive(request)

    def _count(self, batch: Batch) -> None:
        """Count the commands of the group, by which its load is known."""
        words, count = self._replica.words, len(batch.commands)
        words[GroupWord.COMMANDS_TOTAL] += count
        positions = batch.write_positions
        words[GroupWord.WRITES_TOTAL] += count if positions is None else len(positions)

    def _end_lingering(self) -> None:
        self._cancel_linger()  # it would wake the process for nothing
        self._cancel_linger = _do_nothing
        lingering, self._lingering = self._lingering, []
        self.enqueue(lingering)

    def enqueue(self, requests: list[Request]) -> None:
        """Put requests that need not wait for keys into the queue; answer an OPEN instead."""
        for request in requests:
            self._check_epoch(request)
            if not request.opens:
                self._queue.append(request)
                self._queued_writes += not request.is_read
        for request in requests:
            if request.opens and self.scripts is not None:
                self.scripts.lock_wait_ended(request)
        if requests and self._queue:
            self._scheduler.mark(self._replica)

    def _check_epoch(self, request: Request) -> None:
        """Refuse a request for keys that has passed the locks, if slots have moved since its table.

        They cannot move before it is executed, since a handover locks all keys. Writes are refused
        in the log, where the session knows whether an earlier attempt was executed.
        """
        is_outdated = request.epoch < self._machine.epoch
        if is_outdated and step_of(request.batch.commands)[0] in (b"", HOLD, DECIDE):
            request.refuse(MOVED)

    def _join_earlier_attempt(self, request: Request) -> bool:
        """Let one reply answer an attempt that waits here and this one; tell if the first stays.

        It does if it is a step of a transaction. Otherwise this one takes its own place: its router
        has sent again what comes before it, which may have been refused in between. An evaluated
        attempt stays as well, since later ones depend on it; this one then becomes a duplicate.
        """
        earlier = self.held_keys.find(request)
        is_queued = False
        for waiting in self._queue:
            is_same = waiting.ticket == request.ticket and waiting.origin == request.origin
            if is_same and not waiting.stamp_ms:
                earlier, is_queued = waiting, True
                break
        if earlier is None:
            return False
        if request.attempt < earlier.attempt:  # delayed on a link that has broken since
            return True
        if step_of(request.batch.commands)[0]:
            earlier.join(request)
            return True
        if is_queued:
            self._queue.remove(earlier)
            self._queued_writes -= not earlier.is_read
        else:
            withdrawn, ready = self.held_keys.withdraw(earlier, self.now_ms())
            if self.has_leases:  # so that the router need not reckon with these attempts
                self._reports().hand_back(withdrawn)
            self.enqueue(ready)
        return False

    def keep_time(self) -> None:
        """Keep the group's time; several times a second."""
        if self._replica.is_leader:
            self.time.approach(self._machine.stamp_ms)
            if not self.held_keys.is_idle:
                self.enqueue(self.held_keys.end_waits(self.now_ms()))
            if self._queue:
                self._scheduler.mark(self._replica)  # one may wait for a change of members
        else:
            self.time.follow(self._machine.stamp_ms)

    def expire_due_keys(self) -> None:
        """Propose an entry without commands if keys are due and no other entry brings the time."""
        replica = self._replica
        if not self.is_settled or self._queued_writes or replica.proposals_count:
            return
        deadline_ms = self._machine.next_deadline_ms
        if (
            deadline_ms is not None
            and deadline_ms <= self._expiry_ms(self.now_ms())
            and not self._scheduler.is_disk_full
        ):
            self._propose([], [], [], set(), self.now_ms())

    @property
    def has_transactions(self) -> bool:
        """Whether this node leads, and knows of transactions over several groups."""
        return self._is_settled and bool(self._machine.holds or self._machine.outcomes)

    @property
    def holding_count(self) -> int:
        """The number of transactions that hold keys."""
        return len(self._machine.holds)

    @property
    def waiting_count(self) -> int:
        """The number of batches that wait for held keys."""
        return self.held_keys.waiting_count

    def old_holds(self) -> list[tuple[int, int]]:
        """Return number and home of the transactions whose leases have expired."""
        return self.held_keys.expired(self.now_ms())

    def old_outcomes(self, age_ms: int) -> list[tuple[int, Outcome]]:
        """Return the transactions that were decided before that."""
        before_ms = self.now_ms() - age_ms
        outcomes = self._machine.outcomes.items()
        return [(number, known) for number, known in outcomes if known.stamp_ms < before_ms]

    def due_ms(self) -> int | None:
        """Return the clock's elapsed time at which the next key is due; None for never."""
        deadline_ms = self._machine.next_deadline_ms
        return None if deadline_ms is None else self.time.elapsed_ms_at(deadline_ms)

    # The replica's listener -------------------------------------------------------------------

    def advance(self) -> None:
        """Form entries and start read rounds from the waiting requests."""
        if self._may_expire_more:
            self._may_expire_more = False
            self.expire_due_keys()
        if not self._queue:
            return
        replica = self._replica
        if not replica.is_leader:
            self.leadership_lost()
            return
        if not self._is_settled or (self.scripts is not None and self.scripts.is_evaluating):
            return
        while self._queued_writes and replica.proposals_count < self._entries_max():
            if not self._form_entry():
                return
        if self._queue and not self._queued_writes:
            self._start_reads()

    def term_applied(self) -> None:
        """Begin to serve: the entries of the leaders before are applied, which may hold keys."""
        self._is_settled = True
        self.held_keys.begin(self.now_ms())
        waiting = [*self._queue]
        self._queue.clear()
        self._queued_writes = 0
        for request in waiting:
            if self.held_keys.concerns(request):
                self.enqueue(self._admit(request))
            else:
                self.enqueue([request])

    def read_confirmed(self, context: bytes) -> None:
        """Answer the reads of one ReadIndex round."""
        self.finish_round(int.from_bytes(context, "little"))

    def leadership_lost(self) -> None:
        """Refuse all waiting requests; none of them was proposed."""
        self.waiting.clear()
        self._lock_reports = None  # it refers to this object
        if self.scripts is not None:
            self.scripts.leadership_lost()
        waiting = [request for round_ in self._read_rounds.values() for request in round_.requests]
        waiting.extend(self._queue)
        waiting.extend(self._lingering)
        waiting.extend(self.held_keys.clear())
        self._is_settled = False
        self._read_rounds.clear()
        self._queue.clear()
        self._lingering = []
        self._queued_writes = 0
        self._pieces = None
        for request in waiting:
            self.answer(request, ReplyStatus.NOT_LEADER)

    def entry_applied(self, writes: list[Request]) -> None:
        """Propose in the coming round what waited for an entry to be applied."""
        self.waiting.look()
        self._writes_ended(writes)
        self._may_expire_more = not writes  # an entry removes only so many keys
        if self._queue or not writes:
            self._scheduler.mark(self._replica)

    # Writes -----------------------------------------------------------------------------------

    def _entries_max(self) -> int:
        pieces = self._pieces
        if pieces is not None and not pieces.are_proposed:
            return PIECES_IN_FLIGHT_MAX
        is_loaded = (
            bool(self.in_flight) and _commands(self.in_flight[0].writes) >= SHARED_COMMANDS_MIN
        )
        if is_loaded and _commands(self._queue) < LARGE_COMMANDS_MIN:
            return 1
        return ENTRIES_IN_FLIGHT_MAX

    def _form_entry(self) -> bool:
        """Propose one entry from the head of the queue; return False if raft dropped it.

        Then its requests are back in the queue if an entry is in flight, at whose end they are
        tried again. Otherwise they are refused. Also returns False if the first write has to wait,
        and after a piece of it: the next follows in another round.
        """
        first = next(request for request in self._queue if not request.is_read)
        if first.has_scripts and not self._evaluate(first):
            return False
        now_ms, keys = first.stamp_ms or self.now_ms(), EntryKeys()
        taken: list[Request] = []
        before: list[Request] = []
        writes: list[Request] = []
        after: list[Request] = []
        writers: set[Origin] = set()
        readers_after: set[Origin] = set()
        size_bytes = 0
        queue = self._queue
        while queue:
            request = queue[0]
            if request.is_read:
                if request.origin in writers:
                    after.append(request)
                    readers_after.add(request.origin)
                else:
                    before.append(request)
            else:
                size_bytes += request.size_bytes
                if writes and (size_bytes > ENTRY_BYTES_MAX or self._pieces is not None):
                    break
                if request.has_scripts or request.stamp_ms != first.stamp_ms:
                    break
                if not writes:
                    pieces = self._pieces = self._pieces_of(request)
                    if pieces is not None and not pieces.are_proposed:
                        self._propose_piece(pieces, taken, now_ms)
                        return False
                if request.origin in readers_after:
                    break  # that read must not see this write
                if not self._may_enter(request, writes, keys, now_ms):
                    break
                writes.append(request)
                writers.add(request.origin)
            taken.append(queue.popleft())
        if not writes:
            queue.extendleft(reversed(taken))
            return False
        if self._propose(before, writes, after, writers, now_ms):
            self._queued_writes -= len(writes)
            return True
        self._dropped(taken)
        return False

    def _evaluate(self, first: Request) -> bool:
        """Have the scripts at the head of the queue evaluated; tell whether that is done."""
        scripts, now_ms = self.scripts, self.now_ms()
        assert scripts is not None, "otherwise no request has scripts"
        if self.in_flight or not self._may_enter(first, [], EntryKeys(), now_ms):
            return False
        if first.has_scripts:  # unless a watched key has changed
            scripts.evaluate(self._queue, now_ms)
        return not scripts.is_evaluating

    def _dropped(self, taken: list[Request]) -> None:
        """Put the requests of an entry that raft has dropped back, or refuse them."""
        if self.in_flight:
            self._queue.extendleft(reversed(taken))
            return
        self._pieces = None
        while any(request.stamp_ms for request in self._queue):  # they depend on the dropped ones
            taken.append(self._queue.popleft())
        self._counters[Counter.PROPOSALS_DROPPED_TOTAL] += 1
        for request in taken:
            self._queued_writes -= not request.is_read
            self.answer(request, ReplyStatus.NOT_LEADER)
        self._writes_ended(taken)

    def _writes_ended(self, requests: list[Request]) -> None:
        if not self.held_keys.is_idle:
            self.enqueue(self.held_keys.applied(requests, self.now_ms()))
            if self.scripts is not None:
                self.scripts.writes_ended()

    def _pieces_of(self, request: Request) -> EntryPieces | None:
        """Return the pieces of the batch that is to be proposed next; None if it goes whole."""
        pieces, batch = self._pieces, request.batch
        if pieces is not None and pieces.asked is batch:
            return pieces
        size_bytes = len(batch.blob)
        is_divided = size_bytes > ENTRY_BYTES_MAX or self._buggify("service.small_pieces")
        if not (is_divided and self._machine.takes_pieces()):
            return None
        ahead_ms = 0 if request.stamp_ms else self.time.ahead_ms
        moved = with_group_times(batch, ahead_ms) if ahead_ms else batch
        return EntryPieces(batch, moved, min(ENTRY_PIECE_BYTES, 1 + size_bytes // 2))

    def _propose_piece(self, pieces: EntryPieces, reads: list[Request], now_ms: int) -> None:
        """Propose a piece of the batch at the head of the queue; the reads stood before that."""
        entry = ProposedEntry(self, tuple(self._read_rounds), reads, [], [], set())
        if self._append(pieces.payload(now_ms), entry, now_ms):
            pieces.advance()
            self.keep_alive(self._queue[0])
        else:
            self._dropped([*reads, self._queue.popleft()])

    def _may_enter(
        self, request: Request, writes: list[Request], keys: EntryKeys, now_ms: int
    ) -> bool:
        """Tell whether a batch may follow `writes` in the entry that is forming.

        If the client of a transaction watches keys, all earlier entries have to be applied, and the
        writes must not touch these keys: only then can be told whether they have changed. If they
        have, it is refused in the log, since an earlier attempt may have been executed. `now_ms`
        will be the stamp of the entry.
        """
        header = request.batch.commands[0]
        if header[0] != TOGETHER or len(header) == 1 or request.stamp_ms:
            return True
        if not self._machine.are_unchanged(header[1:], now_ms):
            request.refuse(CHANGED)
            return True
        node = self._replica.node
        return node.applied == node.last_index and not keys.touch(writes, header[2::3])

    def _propose(
        self,
        before: list[Request],
        writes: list[Request],
        after: list[Request],
        writers: set[Origin],
        now_ms: int,
    ) -> bool:
        entry = ProposedEntry(self, tuple(self._read_rounds), before, writes, after, writers)
        pieces, ahead_ms = self._pieces, self.time.ahead_ms
        if pieces is not None and entry.batches == [pieces.asked]:
            entry.batches = [pieces.batch]
            payload = pack_behind_pieces(now_ms, pieces.batch)
        else:
            if ahead_ms and not (writes and writes[0].stamp_ms):  # evaluation converts the times
                entry.batches = [with_group_times(batch, ahead_ms) for batch in entry.batches]
            payload = pack_payload(now_ms, entry.batches)
        if not self._append(payload, entry, now_ms):
            return False
        self._pieces = None
        return True

    def _expiry_ms(self, now_ms: int) -> int:
        return now_ms if self.scripts is None else self.scripts.expiry_ms(now_ms)

    def _append(self, payload: bytes, entry: ProposedEntry, now_ms: int) -> bool:
        entry.expiry_ms = self._expiry_ms(now_ms)
        if entry.expiry_ms < now_ms:
            payload = with_expiry(payload, entry.expiry_ms)
        if not self._replica.propose(payload, entry):
            return False
        self._scheduler.mark(self._replica)
        self._counters[Counter.PROPOSALS_TOTAL] += 1
        self.in_flight.append(entry)
        return True

    # Reads ------------------------------------------------------------------------------------

    def confirm(self, leader: int) -> tuple[int, int] | None:
        """Return the id and the term of this replica, if it follows the node `leader` now."""
        replica = self._replica
        if replica.is_condemned or replica.leader != leader:
            return None
        return replica.node.node_id, replica.node.term

    def _start_reads(self) -> None:
        """Start the reads in the queue, which has no writes."""
        node, rounds = self._replica.node, len(self._read_rounds)
        if rounds > READ_ROUNDS_IN_FLIGHT_MAX:
            return
        confirmed: list[Request] = []
        others: list[Request] = []
        for request in self._queue:
            by = request.confirmation
            is_confirmed = by is not None and node.has_quorum_with(by[0], by[1])
            (confirmed if is_confirmed else others).append(request)
        self._queue.clear()
        if confirmed:
            node.read_at_once(self._add_round(confirmed))
        if rounds == READ_ROUNDS_IN_FLIGHT_MAX:
            self._queue.extend(others)
        elif others:
            self._start_read_round(others)

    def _add_round(self, requests: list[Request]) -> bytes:
        """Keep reads until `read_confirmed` is called with the result."""
        self._round_number += 1
        self._read_rounds[self._round_number] = _ReadRound(requests, tuple(self.in_flight))
        return self._round_number.to_bytes(8, "little")

    def _start_read_round(self, requests: list[Request]) -> None:
        try:
            self._replica.node.read_index(self._add_round(requests))
        except ReadDropped:
            del self._read_rounds[self._round_number]
            for request in requests:
                self.answer(request, ReplyStatus.NOT_LEADER)
            return
        self._counters[Counter.READ_INDEX_ROUNDS_TOTAL] += 1

    def finish_round(self, number: int) -> None:
        """Answer the reads of a round, unless an entry's commit has answered them before."""
        round_ = self._read_rounds.pop(number, None)
        if round_ is None:
            return
        self._scheduler.mark(self._replica)
        requests = round_.requests
        for entry in reversed(round_.entries):
            if entry.is_open and entry.writers:
                # This entry has a write that the router sent before these reads.
                entry.after += [r for r in requests if r.origin in entry.writers]
                requests = [r for r in requests if r.origin not in entry.writers]
            if entry.is_open and entry.before:
                # Nor may they overtake earlier reads of their router.
                readers = {r.origin for r in entry.before}
                entry.before += [r for r in requests if r.origin in readers]
                requests = [r for r in requests if r.origin not in readers]
        self.read(requests)
