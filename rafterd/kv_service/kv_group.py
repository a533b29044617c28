"""The service of a Redis group: key locks, scripts, WATCH and expiry around a `GroupService`.

A batch with scripts waits until no entry is in flight, and is evaluated first: see `ScriptHooks`.
So is a batch that may need more memory than is free: see `MemoryClaims`.

This module owns the order in which a request passes its gates: the feature level, the checks of a
write, the key locks, the epoch of its slot table, and the queue. It also writes entries' trailers.

- While a long write is checked, later requests wait behind it, except KILL, LEASE and RENEW.
- A request is proposed only after it has passed the locks. Those that arrive before the entries of
  earlier leaders are applied pass them then, in order.
- A write that meets moved slots, a changed watched key or a lock timeout is refused in the log,
  since only its session knows whether an earlier attempt was executed.
- An evaluated request has a timestamp, which its entry gets. No later attempt replaces it, and it
  is never given back as late.
- Locks, blocked clients and workspaces do not outlive the leadership.
"""

from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import mypyc_attr

from rafter_core.features import EFFECTS_LEVEL, ENTRY_RULES_LEVEL, PROGRESS_LEVEL
from rafter_core.sessions.batch import Batch, with_trailer
from rafter_core.slices import Work
from rafter_kv.data.machine.admission import (
    has_full_feed,
    needs_check,
    within_feed_limits,
    without_writes,
)
from rafter_kv.data.machine.batch_rules import without_growth
from rafter_kv.data.machine.direct_requests import (
    DIRECT_TYPES,
    Awaited,
    DirectRequest,
    Lease,
    ReadIndex,
    Recall,
)
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import (
    NOT_STARTED,
    TOGETHER,
    CommitStep,
    DecideStep,
    HoldStep,
    Unit,
    decode_unit,
)
from rafter_kv.data.machine.wall_times import with_group_times, with_wall_times
from rafter_kv.data.script_requests import (
    AWAITED,
    KILL,
    LEASE,
    PREPARED,
    RENEW,
    RUN,
    has_scripts,
)
from rafter_kv.data.slot_transfer.commands import prepared_handover
from rafter_kv.data.state.databases import count_names
from rafter_kv.data.state.string_limit import STRING_BYTES_DEFAULT
from rafter_kv.data.state.transactions import CommittedTransaction, hold_seconds
from rafter_kv.results import CHANGED
from rafter_kv.slot_table import MOVED
from rafter_transport.payload import pack_item
from rafterd.counters import Counter
from rafterd.kv_service import long_answers
from rafterd.kv_service.blocked_at_leader import CallWaiter, WaiterId, WaitingList
from rafterd.kv_service.bystanders import ReportedWait
from rafterd.kv_service.entry_keys import EntryKeys
from rafterd.kv_service.expiry_pace import ExpiryPace
from rafterd.kv_service.feed_pauses import FeedPauses
from rafterd.kv_service.level_gate import LevelGate
from rafterd.kv_service.lock_admission import LockedKeys, refuse
from rafterd.kv_service.lock_reports import LockReports
from rafterd.kv_service.memory_claims import MemoryClaims
from rafterd.kv_service.read_barrier import WAITING_MAX, ReadBarrier
from rafterd.kv_service.read_index import touch_reported
from rafterd.kv_service.script_hooks import ScriptHooks
from rafterd.kv_service.write_checks import WriteChecks
from rafterd.multiraft.counters import GroupCounter
from rafterd.multiraft.engine.interfaces import Buggify, RoundScheduler, never
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.batch_forming import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.group_service import STATUS_OF_OUTCOME, GroupService, ProposedEntry
from rafterd.multiraft.routing.requests import LATE_SHARE, ReplyStatus, ReplyWriter, Request

LINGER_SECONDS: Final = 0.002
"""How long a commit that nobody awaits may wait to share an entry, usually with the same
client's next command."""
_URGENT: Final = frozenset((AWAITED, KILL, LEASE, RENEW))
"""The requests that wait neither for the feature level nor for the check of a long write."""


def _call_nobody(_waiter: WaiterId, _is_called: bool) -> None:
    """Do nothing: no client of this process waits for keys."""


def _do_nothing() -> None:
    """Stand in for a callback that is not set."""


@mypyc_attr(allow_interpreted_subclasses=True)
class KvService(GroupService):
    """Serves a group of the key-value store where its replica leads."""

    def __init__(
        self,
        replica: Replica,
        machine: KeyValueMachine,
        clock: Clock,
        counters: memoryview,
        scheduler: RoundScheduler,
        replies: ReplyWriter,
        call_waiter: CallWaiter = _call_nobody,
        request_timeout_seconds: float = 4.0,
        buggify: Buggify = never,
    ) -> None:
        super().__init__(replica, machine, clock, counters, scheduler, replies, buggify)
        self.machine = machine
        self._timeout_ms = int(1000 * request_timeout_seconds)
        self.locked_keys = LockedKeys(machine, request_timeout_seconds)
        self._lock_reports: LockReports | None = None
        self._reported_wait = ReportedWait()
        self._may_expire_more = False
        self._expiry_pace = ExpiryPace(machine)
        self._barrier = ReadBarrier(machine)
        self._entry_keys: EntryKeys | None = None
        # Requests that wait to join the next one, and the handle of the timer that flushes them.
        self._lingering: list[Request] = []
        self._cancel_linger: Callable[[], object] = _do_nothing
        self.scripts: ScriptHooks | None = None
        self.may_grow = True
        """Whether all nodes of the group have memory left."""
        self.feed_pauses = FeedPauses(machine, self.locked_keys)
        self.deliver_feeds: Callable[[], None] = _do_nothing
        """Set by the host: sends the outboxes of feeds to other groups."""
        self.trim_feeds: Callable[[], None] = _do_nothing
        """Set by the host: trims the streams of feeds that are too large."""
        self.claims = MemoryClaims(machine)
        self._level_gate = LevelGate(machine, scheduler, clock, self._timeout_ms)
        self._checks = WriteChecks(scheduler, clock)
        self.waiting = WaitingList(machine, call_waiter, self.locked_keys.holder_of)

    @property
    def has_leases(self) -> bool:
        """Whether all routers renew leases and take detours: from feature level 2 on."""
        return self.scripts is not None and self.scripts.feature_level() >= EFFECTS_LEVEL

    def is_full(self) -> bool:
        """Return whether commands that add data must be refused."""
        return not (self.may_grow or self.frees_expired_data())

    def frees_expired_data(self) -> bool:
        """Remove expired data with priority; return whether there is any that makes space."""
        return self.machine.feature_level() >= ENTRY_RULES_LEVEL and self._expiry_pace.hurry()

    def submit(self, request: Request) -> None:
        """Like `GroupService.submit`, with memory limits, key locks and scripts."""
        commands = request.batch.commands
        name = commands[0][0]
        if name == TOGETHER:
            request.step = decode_unit(commands)
        elif name in DIRECT_TYPES:
            request.step = DIRECT_TYPES[name](commands[0])
        may_wait = name not in _URGENT
        if may_wait and self._level_gate.holds(self, request):
            return
        if may_wait and self._checks.is_busy:
            request.start_by_ms = 0 if request.is_read else self._start_by_ms(request)
            self._checks.waiting.append(request)
        else:
            self._receive(request)

    def _receive(self, request: Request) -> None:
        scripts, step = self.scripts, request.step
        if step is not None and scripts is not None and isinstance(step, DirectRequest):
            self._receive_direct(request, step, scripts)
            return
        if not self.replica.is_leader:
            self.answer(request, ReplyStatus.NOT_LEADER)
            return
        if self._lingering:
            self._end_lingering()
        self._count(request.batch)
        if request.is_read:
            self._accept(request, False)
            return
        if step is None and len(self.waiting):
            request.batch = self.waiting.without_overtaking(request.batch)
        batch = request.batch
        is_limited = self.is_full() or has_full_feed(self.machine.databases.feeds)
        is_large = len(batch.commands) > BATCH_COMMANDS_MAX or len(batch.blob) > BATCH_BYTES_MAX
        if is_limited or is_large or needs_check(batch):
            self._checks.run(self, request, self._check(request), self._receive)
            if self._checks.current is request:
                request.start_by_ms = self._start_by_ms(request)
        else:
            self._accept(request, scripts is not None and has_scripts(batch.writes()))

    def _check(self, request: Request) -> Work:
        """Refuse the commands of a write that exceed a limit, and accept the request."""
        batch = request.batch
        if self.is_full():
            batch = yield from without_growth(batch)
        if len(batch.blob) > BATCH_BYTES_MAX and not self.claims.fits(batch):
            batch = yield from without_writes(batch)
        batch = yield from within_feed_limits(batch, self.machine.databases.feeds)
        request.replace(batch)
        needs_evaluation = False
        if needs_check(request.batch):
            pending = self.pending_writes()
            yield from self.claims.admit(request, pending)
            needs_evaluation = yield from self.claims.needs_dry_run(
                request, pending, self.locked_keys
            )
        if not needs_evaluation:
            names = yield from count_names(request.batch.writes())
            needs_evaluation = RUN in names
        self._accept(request, needs_evaluation)

    def _start_by_ms(self, request: Request) -> int:
        left_ms = request.left_ms or self._timeout_ms
        return request.start_by_ms or self._clock.elapsed_ms() + left_ms

    def _accept(self, request: Request, needs_evaluation: bool) -> None:
        scripts = self.scripts
        may_be_known = (
            request.attempt > 1
            or not self._is_settled  # or two attempts could come to wait for a lock together
            or self.locked_keys.find(request) is not None
        )
        if may_be_known and self._join_earlier_attempt(request):
            return
        if not (request.is_read or self._accept_write(request)):
            return
        if scripts is not None and not request.is_read:
            request.start_by_ms = self._start_by_ms(request)
            if request.batch.commands[-1][0] == PREPARED:
                scripts.prepare(request)
            else:
                request.has_scripts = needs_evaluation
        if self._is_settled and self.locked_keys.concerns(request):
            admitted = self._admit(request)
            if not self._queue and self.locked_keys.may_linger(request):
                self._lingering = admitted
                self._cancel_linger = self._scheduler.call_later(
                    LINGER_SECONDS, self._end_lingering
                )
                return
            self.enqueue(admitted)
            return
        self._check_epoch(request)
        self._push(request)

    def _push(self, request: Request) -> None:
        if request.is_read and self._is_settled:  # otherwise it is queued again later
            request.admitted_ms = self.now_ms()
        super()._push(request)

    def _receive_direct(self, request: Request, step: DirectRequest, scripts: ScriptHooks) -> None:
        if isinstance(step, Recall):
            if self.is_settled:
                self._reports().recall(request, step.attempt)
        elif isinstance(step, Awaited):
            self._reported_wait.note(request, self.now_ms())
        elif not self.is_settled:
            self.answer(request, ReplyStatus.NOT_LEADER)
        elif isinstance(step, ReadIndex):
            count = min(step.count, BATCH_COMMANDS_MAX)
            self.replica.words[GroupCounter.COMMANDS_TOTAL] += count
            self._push(request)
        elif isinstance(step, Lease):
            self._reports().renew(request, step.numbers)
        else:
            if self._lingering:
                self._end_lingering()
            self._count(request.batch)
            scripts.receive(request)

    def _admit(self, request: Request) -> list[Request]:
        admitted = self.locked_keys.admit(request, self.now_ms())
        if not admitted and self.has_leases:
            self._reports().wait_began(request)
        return admitted

    def _reports(self) -> LockReports:
        if self._lock_reports is None:
            self._lock_reports = LockReports(self, self.locked_keys, self._scheduler, self.enqueue)
        return self._lock_reports

    def pending_writes(self) -> list[Request]:
        """Return the batches with writes that have passed the locks and are not applied yet."""
        pending = [request for entry in self.in_flight for request in entry.writes]
        return pending + [request for request in self._queue if not request.is_read]

    def pending_requests(self) -> list[Request]:
        """Return the pending writes, and the reads that may still run at the time of one."""
        return [request for entry in self.in_flight for request in entry.writes] + [*self._queue]

    def longest_wait_ms(self) -> int:
        """Return the longest wait behind locks, a script or a long read; 0 if nothing waits."""
        now_ms, elapsed_ms = self.now_ms(), self._clock.elapsed_ms()
        waits = [now_ms - request.waits_since_ms for request in self.locked_keys.waiting()]
        waits += self._reported_wait.waits_ms(now_ms)
        behind: list[Request] = []
        if self.scripts is not None and self.scripts.is_evaluating:
            behind = [*self._queue][1:]
            if not self.locked_keys.is_idle:  # a workspace waits for the script
                waits.append(0)
        elif self.replica.is_busy:
            behind = self.pending_requests()
            behind += [each for round_ in self._read_rounds.values() for each in round_.requests]
        for request in behind:
            if request.is_read:
                waits.append(now_ms - request.admitted_ms)
            else:
                left_ms = self._start_by_ms(request) - elapsed_ms
                waits.append((request.left_ms or self._timeout_ms) - left_ms)
        return max([1, *waits]) if waits else 0

    def free_bytes(self) -> int:
        """Return how much memory the group may still add: see `MemoryClaims`."""
        return self.claims.free_bytes(self.pending_writes())

    def is_late(self, request: Request) -> bool:
        """Return whether a write has missed its deadline. Steps that hold locks have none."""
        return self._is_late_at(request, self._clock.elapsed_ms())

    def _is_late_at(self, request: Request, elapsed_ms: int) -> bool:
        if not 0 < request.start_by_ms < elapsed_ms or request.refusal:
            return False
        step = request.step
        if isinstance(step, DecideStep):
            return not self.locked_keys.is_held(step.number)
        return not isinstance(step, CommitStep)

    def report_waiting(self, request: Request) -> None:
        """See `GroupService`. Newer routers can tell this from progress."""
        has_level = self.machine.feature_level() >= PROGRESS_LEVEL
        start = len(request.batch.commands) if has_level else 0
        self.answer(request, ReplyStatus.DONE, [], start, is_last=False)

    def _report_progress(self, requests: list[Request], start: int) -> None:
        machine = self.machine
        if not machine.is_mid_entry:
            super()._report_progress(requests, start)
            return
        for at, request in enumerate(requests):
            if at == machine.running_batch:
                request.running = machine.running_command
                self.keep_alive(request)
            else:
                self.report_waiting(request)

    def report_queue(self, running: Request | None) -> None:
        """Send keepalives behind long work, and give back the writes that it is making late.

        Their routers then know before the deadline that nothing was executed.
        """
        has_level = self.machine.feature_level() >= PROGRESS_LEVEL
        late_ms = self._clock.elapsed_ms() + self._timeout_ms // LATE_SHARE
        # A router fails the earlier batches of a session together with a late one.
        sessions = {request.batch.session for entry in self.in_flight for request in entry.writes}
        for request in [*self._barrier.waiting, *self._queue]:
            is_free = not (request.timestamp_ms or request.batch.session in sessions)
            has_chunks = self._chunks is not None and self._chunks.asked is request.batch
            if request is running or has_chunks:
                self.keep_alive(request)
            elif has_level and is_free and self._is_late_at(request, late_ms):
                self._withdraw(request)
                self.report_waiting(request)
                self.answer(request, ReplyStatus.LATE)
                self._writes_ended([request])
            else:
                self.report_waiting(request)
            if not request.is_read:
                sessions.add(request.batch.session)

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
                self._push(request)
        for request in requests:
            if request.opens and self.scripts is not None:
                self.scripts.lock_wait_ended(request)

    def _check_epoch(self, request: Request) -> None:
        """Refuse a request for keys that has passed the locks, if slots have moved since its table.

        They cannot move before it is executed, since a handover locks all keys. Writes are refused
        in the log, where the session knows whether an earlier attempt was executed.
        """
        if request.epoch < self.machine.epoch:
            step = request.step
            if isinstance(step, (HoldStep, DecideStep)) or not isinstance(step, CommitStep):
                refuse(request, MOVED)

    def _join_earlier_attempt(self, request: Request) -> bool:
        """Let one reply answer a waiting attempt and this one; return whether the first stays.

        It does if it is a step of a transaction. Otherwise this one takes its own place: its router
        has sent again what comes before it, which may have been refused in between. An evaluated
        attempt stays as well, since later ones depend on it; this one then becomes a duplicate.
        """
        waiting = self.locked_keys.find(request)
        earlier = waiting or self._queued_attempt(request)
        if earlier is None:
            return False
        if request.attempt < earlier.attempt:  # delayed on a link that has broken since
            return True
        if isinstance(request.step, CommitStep):
            earlier.join(request)
            return True
        if waiting is None:
            self._withdraw(earlier)
        else:
            withdrawn, ready = self.locked_keys.withdraw(earlier, self.now_ms())
            if self.has_leases:  # so that the router need not reckon with these attempts
                self._reports().hand_back(withdrawn)
            self.enqueue(ready)
        return False

    def keep_time(self) -> None:
        """Keep the group's time; several times a second."""
        if self.replica.is_leader:
            self.time.approach(self.machine.timestamp_ms)
            if not self.locked_keys.is_idle:
                self.enqueue(self.locked_keys.end_waits(self.now_ms()))
            self._poll_feeds()
            if self._checks.is_delayed and self.machine.feature_level() >= PROGRESS_LEVEL:
                self._checks.report_delay(self)
            if self._queue or self._barrier.waiting:
                self._scheduler.mark(self.replica)  # one may wait for a change of members
                is_evaluating = self.scripts is not None and self.scripts.is_evaluating
                has_level = self.machine.feature_level() >= PROGRESS_LEVEL
                if has_level and self.replica.is_busy and not is_evaluating:
                    self.report_queue(None)
        else:
            self.time.follow(self.machine.timestamp_ms)

    def expire_due_keys(self) -> None:
        """Propose an empty entry if keys have expired and no other entry advances the clock."""
        replica = self.replica
        if not self.is_settled or self._queued_writes or replica.proposals_count:
            return
        deadline_ms = self.machine.next_deadline_ms
        if (
            deadline_ms is not None
            and deadline_ms <= self._expiry_ms(self.now_ms())
            and not self._scheduler.is_disk_full
        ):
            self._propose([], [], [], set(), self.now_ms())

    @property
    def has_transactions(self) -> bool:
        """Whether this node leads, and knows of cross-group transactions."""
        return self._is_settled and bool(self.machine.holds or self.machine.outcomes)

    @property
    def locking_count(self) -> int:
        """The number of transactions that lock keys."""
        return len(self.machine.holds)

    @property
    def waiting_count(self) -> int:
        """The number of batches that wait for locked keys."""
        return self.locked_keys.waiting_count

    def expired_locks(self) -> list[tuple[int, int]]:
        """Return number and coordinator group of the transactions whose leases have expired."""
        return self.locked_keys.expired(self.now_ms())

    def old_outcomes(self, age_ms: int) -> list[tuple[int, CommittedTransaction]]:
        """Return the transactions that were decided longer ago than that, and than their lease."""
        now_ms = self.now_ms()
        return [
            (number, known)
            for number, known in self.machine.outcomes.items()
            if known.timestamp_ms + max(age_ms, 1000 * hold_seconds(number)) < now_ms
        ]

    def due_ms(self) -> int | None:
        """Return the clock's elapsed time at which the next key is due; None for never."""
        deadline_ms = self.machine.next_deadline_ms
        return None if deadline_ms is None else self.time.elapsed_ms_at(deadline_ms)

    def term_applied(self) -> None:
        """Begin to serve: the entries of the leaders before are applied, which may lock keys."""
        self._is_settled = True
        self.locked_keys.begin(self.now_ms())
        self._poll_feeds()
        waiting = [*self._queue]
        self._queue.clear()
        self._queued_writes = 0
        for request in waiting:
            if self.locked_keys.concerns(request):
                self.enqueue(self._admit(request))
            else:
                self.enqueue([request])

    def advance(self) -> None:
        """Do as `GroupService.advance`, and propose the entries that expiration needs."""
        if not self.in_flight:
            self.append_feed_backlog()
        if self._may_expire_more:
            self._may_expire_more = False
            self.expire_due_keys()
        if (
            self._barrier.waiting
            and self.is_settled
            and not (self._queued_writes or self.in_flight)
        ):
            if self._scheduler.is_disk_full:
                self._queue.extendleft(reversed(self._barrier.take()))
            else:
                self._propose([], [], [], set(), self.now_ms())
        super().advance()

    def append_feed_backlog(self) -> None:
        """Propose an empty entry if changes wait for a stream that is no longer paused."""
        if not (self.machine.databases.feeds.feeds and self.is_settled) or self._has_evaluated():
            return
        may_propose = self._chunks is None and not self._scheduler.is_disk_full
        if may_propose and self.feed_pauses.has_backlog(self.machine.timestamp_ms):
            self._propose([], [], [], set(), self.now_ms())

    def _has_evaluated(self) -> bool:
        return any(request.timestamp_ms for request in self._queue)

    def _poll_feeds(self) -> None:
        if self.machine.databases.feeds.used_bytes:
            self._scheduler.mark(self.replica)
            self.deliver_feeds()

    def _start_reads(self) -> None:
        super()._start_reads()
        if self.scripts is not None and not self.locked_keys.is_idle:
            self.scripts.requests_ended()

    def leadership_lost(self) -> None:
        """Refuse all waiting requests, and forget locks, overlays and blocked clients."""
        self.waiting.clear()
        self._checks.refuse_all(self)
        self._level_gate.refuse_all(self)
        self._lock_reports = None  # it refers to this object
        if self.scripts is not None:
            self.scripts.leadership_lost()
        self._refuse_delayed_reads()
        self._queue.extend([*self._lingering, *self.locked_keys.clear()])
        self._lingering = []
        super().leadership_lost()

    def entry_applied(self, writes: list[Request]) -> None:
        """Wake blocked clients, and schedule the requests that waited for the entry."""
        self.waiting.poll()
        if self.machine.databases.feeds.feeds:
            self._poll_feeds()
            self.trim_feeds()
        self._expiry_pace.entry_applied()
        self._may_expire_more = self.machine.has_expired_data or not writes
        if self._may_expire_more or self._barrier.waiting:
            self._scheduler.mark(self.replica)
        super().entry_applied(writes)

    def entry_committed(self, timestamp_ms: int) -> None:
        """Run the reads that have waited for this time."""
        self._barrier.committed_ms = timestamp_ms
        if self._barrier.waiting:
            self.read(self._barrier.take())

    def close(self) -> None:
        """Stop the scripts and checks of the group."""
        self._checks.refuse_all(self)
        self._level_gate.refuse_all(self)
        if self.scripts is not None:
            self.scripts.leadership_lost()
            self.scripts = None  # they refer to each other

    def read(self, requests: list[Request]) -> None:
        """Evaluate reads, long ones incrementally, or delay them: see `ReadBarrier`."""
        rest: list[Request] = []
        for request in requests:
            step = request.step
            if step is not None and isinstance(step, ReadIndex):
                self._answer_index(request, step)
            elif rest or not self._try_read(request):
                rest.append(request)
        last_writes = self.pending_writes() if self._scheduler.is_disk_full else None
        long_answers.read(self, self.machine, self._barrier.admit(rest, last_writes))
        if len(self._barrier.waiting) > WAITING_MAX:
            self._refuse_delayed_reads()

    def _answer_index(self, request: Request, step: ReadIndex) -> None:
        touch_reported(self.machine.databases, step.used)
        self.answer(request, ReplyStatus.DONE, [[self.replica.node.commit, request.admitted_ms]])

    def _try_read(self, request: Request) -> bool:
        """Try to answer a read whose keys the barrier would otherwise look up first."""
        if not self._barrier.is_due(request) or self.replica.slow_reads or self.machine.is_late():
            return False
        self.count_keys()
        results = self._barrier.try_read(request)
        if results:
            long_answers.limit_results(request, results, 0)
            self.answer(request, ReplyStatus.DONE, results)
        return bool(results)

    def _refuse_delayed_reads(self) -> None:
        for request in self._barrier.take():
            self.answer(request, ReplyStatus.NOT_LEADER)

    def answer_writes(self, requests: list[Request], outcomes: list[Any]) -> None:
        """Answer the requests of an entry that was just applied; long results page by page."""
        for at, request in enumerate(requests):
            long_answers.limit_results(request, outcomes[at].results, 0)
        has_many = any(len(each.batch.commands) > BATCH_COMMANDS_MAX for each in requests)
        if not (long_answers.take_long_results(self.machine) or has_many):
            super().answer_writes(requests, outcomes)
            return
        for request, outcome in zip(requests, outcomes, strict=True):
            status = STATUS_OF_OUTCOME[outcome.status]
            self.replica.add_slow_read(
                long_answers.answer_in_pages(
                    self, self.machine, request, outcome.results, status=status
                )
            )

    def _may_propose(self) -> bool:
        return self._is_settled and (self.scripts is None or not self.scripts.is_evaluating)

    def _begin_entry(self, first: Request) -> bool:
        self._entry_keys = None
        self._refuse_late(first)
        return not first.has_scripts or self._evaluate(first)

    def _refuse_late(self, first: Request) -> None:
        """Refuse all overdue writes together. With one commit each, a backlog would never drain."""
        elapsed_ms = self._clock.elapsed_ms()
        for request in self._queue:
            if 0 < request.start_by_ms < elapsed_ms and not request.timestamp_ms:
                has_begun = request is first and self._chunks is not None
                if not has_begun and self.is_late(request):
                    refuse(request, NOT_STARTED)

    def _evaluate(self, first: Request) -> bool:
        """Have the scripts at the head of the queue evaluated; return whether that is done."""
        scripts, now_ms = self.scripts, self.now_ms()
        assert scripts is not None, "otherwise no request has scripts"
        if self.in_flight or not self._may_enter(first, [], now_ms):
            return False
        if first.has_scripts:  # unless a watched key has changed
            scripts.evaluate(self._queue, now_ms)
        return not scripts.is_evaluating

    def _writes_ended(self, requests: list[Request]) -> None:
        if not self.locked_keys.is_idle:
            self.enqueue(self.locked_keys.applied(requests, self.now_ms()))
            if self.scripts is not None:
                self.scripts.requests_ended()

    def _may_enter(self, request: Request, writes: list[Request], now_ms: int, /) -> bool:
        """Return whether a batch may follow `writes` in the entry that is forming.

        If the client of a transaction watches keys, all earlier entries have to be applied, and the
        writes must not touch these keys: only then is it known whether they have changed. If they
        have, it is refused in the log, since an earlier attempt may have been executed. `now_ms`
        will be the timestamp of the entry. For the streams of feeds, see `FeedPauses`.
        """
        unit, node = request.step, self.replica.node
        if unit is None or not isinstance(unit, Unit) or request.timestamp_ms:
            return True
        if unit.watched and not self.machine.are_unchanged(unit.watched, now_ms):
            refuse(request, CHANGED)
            return True
        if self.machine.databases.feeds.feeds:
            is_next = node.applied == node.last_index and not writes
            if not self.feed_pauses.admit(request, unit, is_next):
                return False
        if not unit.watched:
            return True
        keys = self._entry_keys = self._entry_keys or EntryKeys()
        return node.applied == node.last_index and not keys.touch(writes, unit.watched_keys)

    def _expiry_ms(self, now_ms: int) -> int:
        if self.machine.holds and prepared_handover(self.machine.holds):
            return 0  # the migration decides in which group a key expires
        return now_ms if self.scripts is None else self.scripts.expiry_ms(now_ms)

    def count_keys(self) -> None:
        """Add the hits and misses of reads, and expired keys, to the shard's counters."""
        hits, misses, expired = self.machine.take_counts()
        if hits:
            self._counters[Counter.KEYSPACE_HITS_TOTAL] += hits
        if misses:
            self._counters[Counter.KEYSPACE_MISSES_TOTAL] += misses
        if expired:
            self._counters[Counter.EXPIRED_KEYS_TOTAL] += expired

    def _append(self, payload: bytes, entry: ProposedEntry, now_ms: int) -> bool:
        entry.expiry_ms = self._expiry_ms(now_ms)
        paused: list[bytes] = []
        resumed: list[bytes] = []
        if self.machine.databases.feeds.feeds:
            paused, resumed = self.feed_pauses.of_entry(entry.writes, self._has_evaluated())
        level = self.machine.feature_level()
        if level >= ENTRY_RULES_LEVEL:
            removals = self._expiry_pace.removals(len(payload))
            trailer: list[object] = [entry.expiry_ms, paused, level, removals]
            if self.machine.value_bytes_max > STRING_BYTES_DEFAULT:
                trailer += (resumed, self.machine.value_bytes_max)
            elif resumed:
                trailer.append(resumed)
            payload = with_trailer(payload, trailer, pack_item)
        elif paused:
            payload = with_trailer(payload, [entry.expiry_ms, paused])
        elif entry.expiry_ms < now_ms:
            payload = with_trailer(payload, [entry.expiry_ms])
        is_proposed = super()._append(payload, entry, now_ms)
        if paused and is_proposed and not self._has_evaluated():
            self.feed_pauses.end_unlocked()
        return is_proposed

    def _in_group_time(self, request: Request) -> Batch:
        # Evaluation converts the times.
        ahead_ms = 0 if request.timestamp_ms else self.time.ahead_ms
        return with_group_times(request.batch, ahead_ms) if ahead_ms else request.batch

    def _in_wall_time(self, request: Request, results: list[Any], start: int, /) -> list[Any]:
        if not self.time.ahead_ms:
            return results
        commands = request.batch.commands[start : start + len(results)]
        return with_wall_times(commands, results, self.time.ahead_ms)

    def _newer_table(self, request: Request) -> bytes:
        return self.machine.packed_table() if request.epoch < self.machine.epoch else b""
