"""One migration in one term of the source's leader: copy, hand over, clean up.

It keeps nothing that the next leader would need. That leader learns from the two logs whether the
handover has committed, and otherwise starts the copy again.
"""

from __future__ import annotations

import logging
from collections import deque
from typing import TYPE_CHECKING, Any, Final

from rafter_core.log_event import LogEvent
from rafter_kv.data.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import (
    TOGETHER,
    TOO_LATE,
    TRY_AGAIN,
    Ending,
    FinishStep,
    MigrateStep,
    ResolveStep,
)
from rafter_kv.data.slot_transfer.commands import (
    COPY,
    DISTURBED,
    ENDED,
    EXPIRE,
    EXPORT,
    HANDOVER,
    IMPORT,
    LAST_ATTEMPT,
    SUPERSEDED,
    SWEEP,
    prepared_handover,
)
from rafter_kv.data.slot_transfer.export import CHUNK_BYTES, Export
from rafter_kv.data.slot_transfer.sent_state import Handover, records_ahead
from rafter_kv.data.state.table.hashing import BUCKET_COUNT
from rafter_kv.results import is_error
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.server.transactions.commit import Answer, Commit, Lane
from rafter_kv.slot_table import MigrationReport
from rafter_kv.slots import SLOT_COUNT
from rafterd.kv_service.router_errors import DISK_FULL
from rafterd.multiraft.routing.clock import LEAP_MILLISECONDS_MIN

if TYPE_CHECKING:
    from rafter_kv.server.front_end.in_flight.transaction_lanes import TransactionLanes
    from rafter_kv.slot_table import Migration
    from rafterd.kv_service.kv_host import KvHost

logger = logging.getLogger(f"rafter.{__name__}")

ATTEMPTS_MAX: Final = 16
"""A leader aborts the migration after this many failed copies."""
ROUNDS_MAX: Final = 64
"""It also aborts if one copy reaches no handover within this many rounds."""
CHUNKS_IN_FLIGHT_MAX: Final = 3
_CLOCK_GAP_MS: Final = 2 * LEAP_MILLISECONDS_MIN
_FINAL_ERRORS: Final = {
    TRANSACTION_WITHOUT_MEMORY: "a node of the target has reached node.maxmemory; free some memory",
    DISK_FULL: "the disk of a leader is full; free some space",
    ENDED: "an earlier leader of the source has aborted it; see the log of that node",
}


class _Abort(Exception):
    """Ends the migration without a handover. The argument is the reason."""


class Driver:
    """Starts at once, in a fiber. The shard must lead the source."""

    def __init__(self, host: KvHost, migration: Migration) -> None:
        self._host = host
        self._migration = migration
        self._source, self._target = migration.source, migration.target
        self._is_target_empty = migration.target not in migration.before.groups
        self._service = host.services[self._source]
        self._replica = host.engine.replicas[self._source]
        machine = self._replica.machine
        assert isinstance(machine, KeyValueMachine), "only data groups have slots"
        self._machine = machine
        self._term = self._replica.node.term
        self._attempt = self._term * ATTEMPTS_MAX
        self._chunks = self._polls = 0
        self._in_flight: deque[Answer] = deque()
        self._is_cancelled = migration.is_cancelled
        self.report = MigrationReport(migration.number)
        self._fiber = Fiber(host.engine.slices)
        self._steps = StepSender(host.lanes, self._fiber)
        self._fiber.start_soon(self._run)

    @property
    def is_leader(self) -> bool:
        """Whether this shard has led the source without a break since the start."""
        is_open = self._host.services.get(self._source) is self._service
        return is_open and self._service.is_settled and self._replica.node.term == self._term

    def poll(self, is_cancelled: bool) -> None:
        """Let time pass."""
        self._is_cancelled = is_cancelled
        self._polls += 1
        self._fiber.wake()

    def close(self) -> None:
        """Stop wherever it is."""
        self._fiber.cancel()
        self._steps.lane.close()

    def _sleep(self, polls: int) -> None:
        end = self._polls + polls
        while self._polls < end:
            self._fiber.wait()

    def _run(self) -> None:
        host, number, reason = self._host, self._migration.number, ""
        while host.rerouter.table.epoch < self._migration.before.epoch or not (
            host.router.has_group(self._target) and self._steps.open()
        ):
            self._sleep(1)
        try:
            self._migrate()
        except _Abort as abort:
            reason = str(abort)
        is_committed = self._clean_up() == number
        self.report = self.report._replace(
            is_committed=is_committed, is_over=True, error="" if is_committed else reason
        )

    def _migrate(self) -> None:
        """Return when the handover has committed. Raises _Abort."""
        for failures in range(ATTEMPTS_MAX):
            self._attempt += 1
            try:
                self._resolve_handover()
                if self._machine.epoch > self._migration.number:
                    # The map here is outdated, and this migration may have been aborted.
                    raise _Abort("a later migration has committed")
                if self._machine.epoch < self._migration.number:
                    self._copy_and_hand_over()
            except StepError as error:
                if error.line in _FINAL_ERRORS:
                    raise _Abort(_FINAL_ERRORS[error.line]) from None
                self._note(error)
                self._sleep(failures)
            else:
                self._host.router.learn(self._migration.after)
                self.report = self.report._replace(percent=100, is_committed=True, error="")
                return
        raise _Abort(f"{ATTEMPTS_MAX} attempts have failed, the last with: {self.report.error}")

    def _note(self, error: StepError) -> None:
        if str(error) != self.report.error:
            logger.warning(LogEvent("migration delayed", number=self.report.number, error=error))
        self.report = self.report._replace(error=str(error))

    def _clean_up(self) -> int:
        """End the migration in both groups, however long it takes; return the source's epoch."""
        self._attempt = LAST_ATTEMPT
        while True:
            try:
                self._resolve_handover()
                epoch = self._sweep(self._source)
                self._sweep(self._target)
            except StepError as error:
                self._note(error)
                self._sleep(4)
            else:
                return epoch

    def _submit(self, group: int, name: bytes, *arguments: int | bytes) -> Answer:
        number = self._migration.number
        command = words(name, number, self._attempt, *arguments)
        return self._steps.send(group, MigrateStep.encode(number), command)

    def _execute(self, group: int, name: bytes, *arguments: int | bytes) -> list[Any]:
        result: list[Any] = self._steps.wait(self._submit(group, name, *arguments))
        return result

    def _sweep(self, group: int) -> int:
        left, epoch = 1, 0
        while left:
            left, epoch = self._execute(group, SWEEP)
        return epoch

    # The copy ---------------------------------------------------------------------------------

    def _copy_and_hand_over(self) -> None:
        before, after = self._migration.before, self._migration.after
        if self._is_cancelled:
            raise _Abort("cancelled")
        if self._sweep(self._source) == after.epoch:
            return
        self._sweep(self._target)
        mask = bytes(map(int.__ne__, before.group_by_slot, after.group_by_slot))
        self._begin_import(mask)
        while self._execute(self._source, EXPORT, mask)[0]:
            self._check_source()
        self._check_source()
        for record in [*records_ahead(self._machine.databases, self._handover())]:
            self._send(record, 0)
        self._check_source()
        export = Export(self._machine.databases, self._host.buggify("migration.follow_all"))
        try:
            for rounds in range(ROUNDS_MAX):
                # The pause may grow when clients write nearly as fast as the copy goes.
                chunks_max = 1 << (rounds // 16)
                if self._send_round(export) <= chunks_max:
                    if self._hand_over(export, chunks_max):
                        return
                    self._sleep(4)  # back off, since clients were blocked
        finally:
            export.close()
        raise _Abort("the keys are written or locked too much to hand them over; retry later")

    def _handover(self) -> Handover:
        is_emptied = self._source not in self._migration.after.groups
        return Handover(self._machine.feature_level(), self._is_target_empty, is_emptied)

    def _begin_import(self, mask: bytes) -> None:
        """Prepare the target. Deadlines are points in group time, so the clocks have to agree."""
        self._chunks, earliest_ms = 0, self._service.now_ms()
        self._in_flight.clear()
        (target_ms,) = self._execute(self._target, IMPORT, mask)
        behind_ms = 0 if self._is_target_empty else earliest_ms - target_ms
        gap_ms = max(behind_ms, target_ms - self._service.now_ms())
        if gap_ms > _CLOCK_GAP_MS:
            raise _Abort(
                f"the clocks of groups {self._source} and {self._target} differ by {gap_ms} ms, so "
                "keys would expire early; correct the nodes' clocks, and wait for the groups"
            )

    def _check_source(self) -> None:
        """Wait until the source is between entries, and check that this attempt may continue."""
        while self._machine.is_mid_entry and self.is_leader:
            self._fiber.pause()
        state = self._machine.migration
        if self._is_cancelled:
            raise _Abort("cancelled")
        if not self.is_leader or state.attempt != self._attempt:
            raise StepError(self._source, SUPERSEDED)
        if state.moving is None or state.moving.is_disturbed:
            raise StepError(self._source, DISTURBED)

    def _send_round(self, export: Export) -> int:
        """Send the rest of a round, or the next round; return the number of chunks."""
        first = self._chunks
        if export.is_round_over:
            export.begin_round()
        while not export.is_round_over:
            self._check_source()
            self._send(self._next_chunk(export), 0)
            self.report = self.report._replace(percent=99 * export.walked // BUCKET_COUNT, error="")
        self._wait_for_chunks(0)
        return self._chunks - first

    def _next_chunk(self, export: Export) -> bytes:
        is_small = self._host.buggify("migration.small_chunk")
        return export.next_chunk(CHUNK_BYTES // 256 if is_small else CHUNK_BYTES)

    def _send(self, chunk: bytes, time_ms: int) -> None:
        self._in_flight.append(self._submit(self._target, COPY, self._chunks, time_ms, chunk))
        self._chunks += 1
        self.report = self.report._replace(copied_bytes=self.report.copied_bytes + len(chunk))
        self._wait_for_chunks(CHUNKS_IN_FLIGHT_MAX - 1)

    def _wait_for_chunks(self, left: int) -> None:
        while len(self._in_flight) > left:
            self._steps.wait(self._in_flight.popleft())

    # The handover -----------------------------------------------------------------------------

    def _hand_over(self, export: Export, chunks_max: int) -> bool:
        """Lock both groups, send the last changes, and commit; False to continue copying.

        Groups are locked in ascending order, as by all transactions. An empty one has no others.
        """
        source, target, after = self._source, self._target, self._migration.after
        commit = Commit(self._steps.lane, self._host.lanes.new_number(), target)
        try:
            for group in (target, source) if self._is_target_empty else sorted((source, target)):
                command = words(HANDOVER, after.epoch, self._attempt, group, after.pack())
                self._steps.wait(commit.prepare(group, [command], may_wait=True))
            if not self._send_last_changes(export, 2 * chunks_max):
                return False
            self._steps.wait(commit.decide([]))
        except StepError as error:
            if error.line in (TOO_LATE, TRY_AGAIN) and not export.has_begun_rest:
                return False
            raise
        finally:
            commit.abort()
        self._steps.wait(commit.finish({}, is_awaited=True)[0])
        return True

    def _send_last_changes(self, export: Export, chunks_max: int) -> bool:
        """Complete the copy while both groups are locked, unless that takes too many chunks."""
        self._check_source()
        # For feeds, each key must expire in exactly one group: up to this time in the source.
        expiry_ms = 0
        if self._machine.databases.feeds.feeds:
            (target_ms,) = self._execute(self._target, IMPORT, bytes(SLOT_COUNT))
            expiry_ms = max(target_ms, self._service.now_ms())
            if self._execute(self._source, EXPIRE, expiry_ms)[0]:
                return False
            self._check_source()
        export.begin_round()
        chunk = self._next_chunk(export)
        while not export.is_round_over:
            self._send(chunk, 0)
            chunks_max -= 1
            if not chunks_max:
                return False
            self._check_source()
            chunk = self._next_chunk(export)
        export.begin_rest(self._handover())
        self._send(chunk + export.next_chunk(), self._service.now_ms())
        if not export.is_round_over:
            self._send_round(export)
        self._wait_for_chunks(0)
        while expiry_ms and self._execute(self._target, EXPIRE, expiry_ms)[0]:
            self._check_source()
        return True

    def _resolve_handover(self) -> None:
        """End a handover that the source has prepared, as the target has decided or decides now."""
        number = prepared_handover(self._machine.holds)
        if number:
            report = self._steps.call(self._target, ResolveStep.encode(number, self._source))
            ending = Ending.AWAITED if report[0] else Ending.ABORTED
            if ending is Ending.ABORTED:
                self._steps.send(self._target, FinishStep.encode(number, ending))
            self._steps.call(self._source, FinishStep.encode(number, ending))


class StepError(Exception):
    """A group has answered with the error `line`. After -TIMEOUT the step may yet be executed."""

    def __init__(self, group: int, line: str) -> None:
        super().__init__(f"group {group}: {line[1:].removeprefix('RAFTER.')}")
        self.line = line


def words(*arguments: int | bytes) -> list[bytes]:
    """Return a command with its numbers as text."""
    return [b"%d" % each if isinstance(each, int) else each for each in arguments]


class StepSender:
    """Sends steps on a lane of its own. Steps to one group are executed in order."""

    def __init__(self, lanes: TransactionLanes, fiber: Fiber) -> None:
        self.lane = Lane(lanes, False)
        self._fiber = fiber

    def open(self) -> bool:
        """Acquire a lane; return False if none is free."""
        return self.lane.open(lambda _answer: self._fiber.wake())

    def send(self, group: int, *commands: list[bytes]) -> Answer:
        """Send a step and the commands after it, without waiting."""
        return self.lane.log(group, [[TOGETHER], *commands])

    def call(self, group: int, *commands: list[bytes]) -> Any:  # noqa: ANN401 - by command
        """Like `send`, but suspend the fiber and return the last result. Raises StepError."""
        return self.wait(self.send(group, *commands))

    def wait(self, results: Answer) -> Any:  # noqa: ANN401 - by command
        """Wait in the fiber for a step that was sent; return its last result. Raises StepError."""
        while results.waiting:
            self._fiber.wait()
        if is_error(results.replies[-1]):
            raise StepError(results.group, str(results.replies[-1]))
        return results.replies[-1]
