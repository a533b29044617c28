"""The service of a Redis group: the way of a request through its leader.

Apart from Raft itself, a request can wait in six places, which it passes in this order:

1. The level gate (`LevelGate`). A script, and what its router sends after it, waits until this
   leader has learned the feature level.
2. The write checks (`WriteChecks`). Requests wait while a long write is checked against the limits.
3. The key locks (`LockedKeys`). A request waits for the transactions that have locked its keys.
4. Lingering (`KvService`). A FINISH that nobody awaits waits briefly to share the next entry.
5. The queue (`KvQueue`). A request waits for the next entry or read round. On entering, it is
   refused if slots have moved since it was routed.
6. The read barrier (`ReadBarrier`). A read of a key that has just expired waits for an entry that
   makes the expiration final.

A `DirectRequest` leaves this way after the second place, though an OPEN waits for its locks, and
READ_INDEX and CLOSE join the queue as reads. AWAITED, KILL, LEASE and RENEW wait nowhere.

- A request is proposed only after it has passed the locks. Those that arrive before the entries of
  earlier leaders are applied wait in the queue, and pass the locks then, in order.
- A write that meets moved slots, a changed watched key or a lock timeout is refused in the log,
  since only its session knows whether an earlier attempt was executed.
- Losing the leadership empties all six places, and ends locks, blocked clients and workspaces.
"""

from collections.abc import Callable
from typing import Any, Final

from mypy_extensions import mypyc_attr

from rafter_core.features import EFFECTS_LEVEL, ENTRY_RULES_LEVEL, PROGRESS_LEVEL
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
from rafter_kv.data.machine.steps import TOGETHER, CommitStep, decode_unit
from rafter_kv.data.machine.wall_times import with_wall_times
from rafter_kv.data.script_requests import AWAITED, KILL, LEASE, RENEW, RUN, has_scripts
from rafter_kv.data.state.databases import count_names
from rafterd.counters import Counter
from rafterd.kv_service import long_answers
from rafterd.kv_service.leader.blocked_at_leader import CallWaiter, WaiterId, WaitingList
from rafterd.kv_service.leader.kv_queue import KvQueue
from rafterd.kv_service.leader.level_gate import LevelGate
from rafterd.kv_service.leader.lock_reports import LockReports
from rafterd.kv_service.leader.memory_claims import MemoryClaims
from rafterd.kv_service.leader.script_hooks import ScriptHooks
from rafterd.kv_service.leader.write_checks import WriteChecks
from rafterd.kv_service.router.bystanders import ReportedWait
from rafterd.multiraft.counters import GroupCounter
from rafterd.multiraft.engine.interfaces import Buggify, RoundScheduler, never
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.routing.batch_forming import BATCH_BYTES_MAX, BATCH_COMMANDS_MAX
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.group_service import STATUS_OF_OUTCOME
from rafterd.multiraft.routing.requests import ReplyStatus, ReplyWriter, Request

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
class KvService(KvQueue):
    """Faces the routers: takes their requests as far as the queue, and shapes the replies."""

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
        super().__init__(
            replica, machine, clock, counters, scheduler, replies, request_timeout_seconds, buggify
        )
        self._lock_reports: LockReports | None = None
        self._reported_wait = ReportedWait()
        # Requests that wait to join the next one, and the handle of the timer that flushes them.
        self._lingering: list[Request] = []
        self._cancel_linger: Callable[[], object] = _do_nothing
        self.may_grow = True
        """Whether all nodes of the group have memory left."""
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
        return (
            self.machine.feature_level() >= ENTRY_RULES_LEVEL and self.entries.expiry_pace.hurry()
        )

    def longest_wait_ms(self) -> int:
        """Return the longest wait behind locks, a script or a long read; 0 if nothing waits.

        Batches of the script's own session may be from its own client, so only their router can
        tell who waits: see `ReportedWait`.
        """
        now_ms, elapsed_ms = self.now_ms(), self._clock.elapsed_ms()
        waits = [now_ms - request.waits_since_ms for request in self.locked_keys.waiting()]
        waits += self._reported_wait.waits_ms(now_ms)
        behind: list[Request] = []
        session = self._long_session
        if self.scripts is not None and self.scripts.is_evaluating:
            behind = [*self._queue]
            session = next((each.batch.session for each in behind if not each.is_read), 0)
            if not self.locked_keys.is_idle:  # a workspace waits for the script
                waits.append(0)
        elif self.replica.is_busy:
            behind = self.pending_requests()
            behind += [each for round_ in self._read_rounds.values() for each in round_.requests]
        for request in behind:
            if request.batch.session == session:
                continue
            if request.is_read:
                waits.append(now_ms - request.admitted_ms)
            else:
                left_ms = self._start_by_ms(request) - elapsed_ms
                waits.append((request.left_ms or self._timeout_ms) - left_ms)
        return max([1, *waits]) if waits else 0

    def free_bytes(self) -> int:
        """Return how much memory the group may still add: see `MemoryClaims`."""
        return self.claims.free_bytes(self.pending_writes())

    # From arrival to the queue ------------------------------------------------------------------

    def submit(self, request: Request) -> None:
        """Like `GroupService.submit`. Decodes the head of the batch into `request.step`."""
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
            step = request.step
            if step is not None and isinstance(step, CommitStep) and step.token is not None:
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

    def _admit(self, request: Request) -> list[Request]:
        admitted = self.locked_keys.admit(request, self.now_ms())
        if not admitted and self.has_leases:
            self._reports().wait_began(request)
        return admitted

    def _reports(self) -> LockReports:
        if self._lock_reports is None:
            self._lock_reports = LockReports(self, self.locked_keys, self._scheduler, self.enqueue)
        return self._lock_reports

    def _end_lingering(self) -> None:
        self._cancel_linger()  # it would wake the process for nothing
        self._cancel_linger = _do_nothing
        lingering, self._lingering = self._lingering, []
        self.enqueue(lingering)

    # Events of the replica ----------------------------------------------------------------------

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

    def keep_time(self) -> None:
        """Keep the group's time; several times a second."""
        if self.replica.is_leader:
            self.time.approach(self.machine.timestamp_ms)
            if not self.locked_keys.is_idle:
                self.enqueue(self.locked_keys.end_waits(self.now_ms()))
            self._poll_feeds()
            if self._checks.is_delayed and self.machine.feature_level() >= PROGRESS_LEVEL:
                self._checks.report_delay(self)
            self._poll_queue()
        else:
            self.time.follow(self.machine.timestamp_ms)

    def entry_applied(self, writes: list[Request]) -> None:
        """Also wake blocked clients and feeds."""
        self.waiting.poll()
        if self.machine.databases.feeds.feeds:
            self._poll_feeds()
            self.trim_feeds()
        super().entry_applied(writes)

    def _poll_feeds(self) -> None:
        if self.machine.databases.feeds.used_bytes:
            self._scheduler.mark(self.replica)
            self.deliver_feeds()

    def leadership_lost(self) -> None:
        """Refuse all waiting requests, and forget locks, overlays and blocked clients."""
        self.waiting.clear()
        self._checks.refuse_all(self)
        self._level_gate.refuse_all(self)
        self._lock_reports = None  # it refers to this object
        if self.scripts is not None:
            self.scripts.leadership_lost()
        self._queue.extend(self._lingering)
        self._lingering = []
        super().leadership_lost()

    def close(self) -> None:
        """Stop the scripts and checks of the group."""
        self._checks.refuse_all(self)
        self._level_gate.refuse_all(self)
        if self.scripts is not None:
            self.scripts.leadership_lost()
            self.scripts = None  # they refer to each other

    # Replies ------------------------------------------------------------------------------------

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

    def _in_wall_time(self, request: Request, results: list[Any], start: int, /) -> list[Any]:
        if not self.time.ahead_ms:
            return results
        commands = request.batch.commands[start : start + len(results)]
        return with_wall_times(commands, results, self.time.ahead_ms)

    def _newer_table(self, request: Request) -> bytes:
        return self.machine.packed_table() if request.epoch < self.machine.epoch else b""

    def count_keys(self) -> None:
        """Add the hits and misses of reads, and expired keys, to the shard's counters."""
        hits, misses, expired = self.machine.take_counts()
        if hits:
            self._counters[Counter.KEYSPACE_HITS_TOTAL] += hits
        if misses:
            self._counters[Counter.KEYSPACE_MISSES_TOTAL] += misses
        if expired:
            self._counters[Counter.EXPIRED_KEYS_TOTAL] += expired
