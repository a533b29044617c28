"""Keeps the commands of one connection in order when they go to several groups.

The plain data commands of one reply slot are a *run*. A run for the same single group as the one
before it is submitted at once, since a group keeps the order. Any other waits until the earlier
slots are answered. The runs that have gathered by then are executed as one transaction.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_core.sessions.completion import deliver
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.front_end.reply_slot import Replies, ReplySlot
from rafter_kv.front_end.transaction_lanes import StepResults
from rafter_kv.machine.steps import TRANSACTION
from rafter_kv.results import OK, Result
from rafter_kv.script_requests import EFFECTS_LEVEL
from rafter_kv.state.databases import split_database, with_database
from rafter_kv.transactions.coordinator import commits_of
from rafter_kv.transactions.group_commit import COMMIT_BYTES, size_of
from rafter_kv.transactions.two_phase_commit import GroupPart

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import ClientConnection

AFTER_FAILURE: Final = (
    "-CLUSTERDOWN An earlier command of this connection has failed; nothing was executed"
)
_OUTAGES: Final = ("-TIMEOUT", "-CLUSTERDOWN")

_Submission: TypeAlias = tuple[int, list[bytes], bool, Replies, int]
"""The arguments of `Groups.submit`."""


def is_ordered(connection: ClientConnection) -> bool:
    """Tell whether a connection's order has to hold across groups."""
    front_end = connection.front_end
    return (
        front_end.limits.orders_across_groups
        and not connection.answers_for_shard
        and front_end.feature_level >= EFFECTS_LEVEL
    )


def has_outage(replies: list[Result]) -> bool:
    """Tell whether a command has failed because its group was not available."""
    return any(isinstance(reply, str) and reply.startswith(_OUTAGES) for reply in replies)


class CommandOrder:
    """The runs of one connection. Its flow control bounds them; `slots` are its unsent replies."""

    def __init__(self, connection: ClientConnection, slots: deque[ReplySlot]) -> None:
        self._connection = connection
        self._slots = slots
        self._recorded: list[_Submission] = []
        self._waiting: deque[tuple[ReplySlot, int, list[_Submission]]] = deque()
        # Where the unanswered commands went, if to one group, and by which slot table.
        self._group = self._epoch = 0
        self._is_advancing = False

    @property
    def is_idle(self) -> bool:
        """Whether no run waits."""
        return not self._waiting

    def add(self, group: int, command: list[bytes], is_write: bool, slot: Replies, at: int) -> None:
        """Do as `Groups.submit` of the connection's database, for the current run."""
        marked = with_database(self._connection.database, command)
        self._recorded.append((group, marked, is_write, slot, at))

    def add_header(self, group: int, count: int, slot: Replies) -> None:
        """Have the next `count` commands executed all or none; the outcome comes last."""
        self._recorded.append((group, [TRANSACTION, b"%d" % count], True, slot, count))

    def fence(self) -> None:
        """Have the next run wait for all earlier slots: one has a command that is in no run."""
        self._group = 0

    def end_run(self, slot: ReplySlot) -> None:
        """Execute what was added for a slot, now or in its turn."""
        run = self._recorded
        if not run:
            return
        self._recorded = []
        epoch, group = self._connection.front_end.table.epoch, _only_group(run)
        is_same = group == self._group and epoch == self._epoch
        if group and not self._waiting and (is_same or self._slots[0] is slot):
            self._start(run, group, epoch, False)
        else:
            self._waiting.append((slot, epoch, run))
            self.advance()

    def refuse_waiting(self) -> None:
        """Refuse the waiting runs that write: a command before them may still be executed."""
        refused = [run for _, _, run in self._waiting if _writes(run)]
        self._waiting = deque([each for each in self._waiting if not _writes(each[2])])
        for run in refused:
            _answer(run, AFTER_FAILURE)

    def advance(self) -> None:
        """Start the waiting runs if all earlier slots are answered."""
        if self._is_advancing:
            return
        self._is_advancing = True
        while self._waiting and self._is_first(self._waiting[0][0]):
            slot, epoch, run = self._waiting.popleft()
            is_pipeline = bool(self._waiting) or run[0][3] is slot or run[0][3] is not run[-1][3]
            size_bytes = _size(run) if self._waiting else 0
            while self._waiting and self._waiting[0][1] == epoch:
                size_bytes += _size(self._waiting[0][2])
                if size_bytes > COMMIT_BYTES:
                    break
                run += self._waiting.popleft()[2]
            self._start(run, _only_group(run), epoch, is_pipeline)
        self._is_advancing = False

    def _is_first(self, own: ReplySlot) -> bool:
        return next((slot for slot in self._slots if slot.waiting), None) is own

    def _start(self, run: list[_Submission], only: int, epoch: int, is_pipeline: bool) -> None:
        front_end = self._connection.front_end
        self._group, self._epoch = only, epoch
        if epoch != front_end.table.epoch:
            self._run_jobs(_units(run))
        elif only:
            submit = front_end.submit
            for group, command, is_write, slot, at in run:
                submit(group, command, is_write, slot, at)
        else:
            parts: dict[int, GroupPart] = {}
            for group, command, is_write, slot, at in run:
                if command[0] != TRANSACTION:
                    if group not in parts:
                        parts[group] = GroupPart()
                    parts[group].add(command, is_write, slot, at)
            end = partial(self._committed, run)
            commits_of(front_end).submit(parts, self._connection, end, is_pipeline)

    def _committed(self, run: list[_Submission], outcome: Result) -> None:
        if outcome == OK:
            _answer([each for each in run if each[1][0] == TRANSACTION], OK)
        elif has_outage([outcome]):
            _answer(run, outcome)
        else:
            self._run_jobs(_units(run))

    def _run_jobs(self, units: deque[tuple[bool, list[_Submission]]]) -> None:
        """Execute a refused run as interactive transactions, one after the other.

        These follow slots that move, and at `maxmemory` refuse only the commands that add data.
        """
        is_atomic, unit = units.popleft()
        steps = [each for each in unit if each[1][0] != TRANSACTION]
        relay = StepResults(self._connection, 0, len(steps), partial(_relay, steps))
        job = Job(relay, None, partial(self._job_ended, unit, units))
        job.is_multi = is_atomic
        for at, each in enumerate(steps):
            database, command = split_database(each[1])
            job.steps.append(Step(database, [*command], at))
        self._connection.front_end.coordinator.submit(job)

    def _job_ended(
        self, unit: list[_Submission], rest: deque[tuple[bool, list[_Submission]]], outcome: Result
    ) -> None:
        _answer([each for each in unit if outcome != OK or each[1][0] == TRANSACTION], outcome)
        if has_outage([outcome]):
            _answer([each for _, later in rest for each in later], AFTER_FAILURE)
        elif rest:
            self._run_jobs(rest)


def _only_group(run: list[_Submission]) -> int:
    group = run[0][0]
    return group if all(each[0] == group for each in run) else 0


def _writes(run: list[_Submission]) -> bool:
    return any(each[2] for each in run)


def _size(run: list[_Submission]) -> int:
    return sum([size_of(each[1]) for each in run])


def _units(run: list[_Submission]) -> deque[tuple[bool, list[_Submission]]]:
    """Split a run before and after each MULTI and MSET, which are marked True: all or nothing."""
    units: deque[tuple[bool, list[_Submission]]] = deque()
    atomic: Replies | None = None
    for each in run:
        _, command, _, slot, _ = each
        if slot is not atomic:
            is_split = not isinstance(slot, ReplySlot) and split_database(command)[1][0] == b"MSET"
            is_atomic = is_split or command[0] == TRANSACTION
            if is_atomic or atomic is not None or not units:
                units.append((is_atomic, []))
            atomic = slot if is_atomic else None
        units[-1][1].append(each)
    return units


def _relay(run: list[_Submission], _group: int, results: list[Result]) -> None:
    deliver([each[3] for each in run], [each[4] for each in run], results)


def _answer(run: list[_Submission], result: Result) -> None:
    _relay(run, 0, [result] * len(run))
