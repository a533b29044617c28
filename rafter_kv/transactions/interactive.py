"""One interactive transaction: it runs its jobs in order, and starts again after a conflict."""

from __future__ import annotations

from functools import partial
from typing import Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS, SOURCE
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.evaluation.fiber import Fiber
from rafter_kv.evaluation.script_run import ELAPSED_FACTOR, ScriptEnvironment, ScriptRun, killed
from rafter_kv.front_end.jobs import Job, Step
from rafter_kv.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.machine.steps import ABORTED, BEHIND_SCRIPT, HELD, TOO_LATE
from rafter_kv.results import OK, OUT_OF_MEMORY, PagedArray, Result, in_parts
from rafter_kv.script_requests import CROSS_GROUP, EFFECTS_LEVEL, LOCKED_KEYS_MAX, RUN
from rafter_kv.scripting.runtime import ScriptStopped
from rafter_kv.slot_table import MOVED
from rafter_kv.slots import slot_of
from rafter_kv.state.transactions import HOLD_SECONDS_MAX
from rafter_kv.transactions.cluster_data import ClusterData, UnknownScript
from rafter_kv.transactions.cross_group import groups_of
from rafter_kv.transactions.level1 import Level1Participants
from rafter_kv.transactions.participants import Answer, Failure, LockSet, Participants, Restart

RETRY_SECONDS: Final = 10.0
"""A transaction that has started again and again for this long is refused."""
_CONFLICTS_MAX: Final = 6
"""After so many attempts it locks whole groups, as its keys seem to change each time."""


class InteractiveTransaction:
    """Jobs that commit together. More may be added while it `is_open`."""

    def __init__(self, environment: ScriptEnvironment, *, expects_conflict: bool) -> None:
        self._environment = environment
        self._front_end = environment.front_end
        self.fiber = Fiber(self._front_end.slices)
        self.jobs: list[Job] = []
        self.is_open = True
        self.is_started = False
        # Time for one script of another client and one of its own, each up to its limit.
        longest_seconds = ELAPSED_FACTOR * environment.cpu_seconds_max + HOLD_SECONDS_MAX
        self._latest_start_seconds = environment.now_seconds() + 2 * longest_seconds
        self._table, self._locks = self._front_end.table, LockSet()
        self._expects_conflict = expects_conflict
        self._seconds = 1
        self._forwards_scripts = True
        """Whether a script among other commands is tried at the leader of its declared keys."""
        self._found: dict[bytes, bytes | None] = {}
        # The errors of the scripts that were stopped, by job and step, and of whole jobs.
        self._stopped: dict[tuple[Job, int], str] = {}
        self._refused: dict[Job, str] = {}
        self._participants: Participants | None = None
        self._running: tuple[ScriptRun, Job, int] | None = None
        self._last_long: tuple[int, Job, int] | None = None

    def run(self) -> None:
        """Execute the jobs, and end each. Called in `fiber`."""
        self.is_started = True
        try:
            results = self._run_attempts()
        except Failure as failure:
            self.is_open = False
            for job in self.jobs:
                end_job(job, failure.outcome, [])
            return
        for job, of_job in zip(self.jobs, results, strict=True):
            replies = [self._reply(job, result) for result in of_job]
            end_job(job, self._refused.get(job, OK), replies)

    def tick(self) -> None:
        """Renew the leases, and let the leaders know of a script that may be killed."""
        participants = self._participants
        if participants is None:
            return
        if self._running is not None:
            run, job, at = self._running
            participants.long_kind = run.long_kind
            if participants.is_killed:
                run.is_killed = run.is_killed or self._last_long == (run.long_kind, job, at)
            elif participants.long_kind:
                self._last_long = participants.long_kind, job, at
        participants.renew()

    def _run_attempts(self) -> list[list[Result]]:
        front_end, now_seconds = self._front_end, self._environment.now_seconds
        # The same in each attempt, so that a script chooses the same keys again.
        seed = front_end.lanes.new_number()
        conflicts, deadline_seconds = 0, 0.0
        while True:
            if now_seconds() > self._latest_start_seconds:
                raise Failure(TOO_LATE)
            if front_end.table is not self._table:
                self._table, self._locks = front_end.table, LockSet()
            coordinator = self._declare_keys()
            if front_end.table is not self._table:
                continue
            kind = Participants if front_end.feature_level >= EFFECTS_LEVEL else Level1Participants
            participants = kind(front_end, self.fiber, self._locks, coordinator, self._seconds)
            try:
                return self._attempt(participants, seed)
            except ScriptStopped:
                pass  # the next attempt leaves out what was stopped
            except UnknownScript as unknown:
                self._found[unknown.name] = self._look_for(unknown.name)
            except Restart as restart:
                conflicts += 1
                if not deadline_seconds or restart.reason == BEHIND_SCRIPT:
                    deadline_seconds = now_seconds() + RETRY_SECONDS
                self._adapt(participants, restart.reason, conflicts)
                if now_seconds() > deadline_seconds + 2 * self._seconds:
                    raise Failure(TOO_LATE) from None
            self.fiber.pause()

    def _adapt(self, participants: Participants, reason: str, conflicts: int) -> None:
        """Give the next attempt a better chance."""
        self._expects_conflict = True
        if participants.is_killed and self._last_long is not None:
            kind, job, at = self._last_long
            self._stopped[job, at] = killed(kind).line
        if reason == ABORTED:
            self._seconds = min(4 * self._seconds, HOLD_SECONDS_MAX)
        elif reason == CROSS_GROUP:
            self._forwards_scripts = False
        elif reason == HELD and conflicts >= _CONFLICTS_MAX:
            for group in [*self._locks.by_group]:
                self._locks.add(group, None)

    def _declare_keys(self) -> int:
        """Add the keys that the jobs name to the lock set, and return the first group."""
        locks, group_by_slot = self._locks, self._front_end.group_by_slot
        for job in self.jobs:
            for step in job.steps:
                for at in DATA_COMMANDS[step.command[0]].key_positions(step.command):
                    key = step.command[at]
                    locks.add(group_by_slot[slot_of(key)], (key,))
                    self.fiber.spend(2)
            job.regroup(group_by_slot)
            for group, watched in job.watched.items():
                locks.add(group, watched[1::3])
        if len(self._front_end.groups) == 1:  # whose own scripts do not look for locks
            locks.add(self._front_end.groups[0], None)
        elif not locks.by_group:
            locks.add(self._front_end.groups[0], ())
        return next(iter(locks.by_group))

    def _attempt(self, participants: Participants, seed: int) -> list[list[Result]]:
        self._participants, participants.local = participants, self._environment.workspaces
        try:
            participants.lock(in_order=self._expects_conflict)
            self.is_open = False
            participants.needs_outcome = any(job.slot.needs_outcome() for job in self.jobs)
            data = ClusterData(participants, self._found, seed)
            results = [self._run_job(participants, data, job) for job in self.jobs]
            try:
                participants.commit()
            except ScriptStopped as stop:
                raise Failure(stop.line) from None
            return results
        finally:
            self._participants = None
            participants.close()

    def _run_job(self, participants: Participants, data: ClusterData, job: Job) -> list[Result]:
        if job in self._refused:
            return []
        if job.messages:
            job.messages.clear()  # of an earlier attempt
        if job.watched:
            participants.check_watched(job.watched)
        if job.is_multi and any(_lacks_memory(data, step) for step in job.steps):
            self._refused[job] = TRANSACTION_WITHOUT_MEMORY
            return []
        results: list[Result] = [None] * len(job.steps)
        stopped_count = len(self._stopped)
        try:
            for at in range(len(job.steps)):
                self._run_step(data, job, at, results)
            data.dispatcher.flush()
        except ScriptStopped as stop:
            if len(self._stopped) == stopped_count:  # a plain command has reached a limit
                self._refused[job] = stop.line
            raise
        return results

    def _run_step(self, data: ClusterData, job: Job, at: int, results: list[Result]) -> None:
        database, command, _ = step = job.steps[at]
        spec, take = DATA_COMMANDS[command[0]], partial(results.__setitem__, at)
        self.fiber.spend(8)
        if (job, at) in self._stopped:
            take(self._stopped[job, at])
        elif _lacks_memory(data, step):
            take(OUT_OF_MEMORY)
        elif spec.group != "scripting":
            data.dispatcher.submit(database, spec, command, take)
        elif spec.name not in RUNNING_SCRIPTS:
            take(data.manage(spec, command))
        else:
            is_forwarded = self._forwards_scripts and len(job.steps) > 1 and job.messages is None
            is_forwarded = is_forwarded and not isinstance(self._participants, Level1Participants)
            groups = groups_of(self._front_end.group_by_slot, spec, command) if is_forwarded else ()
            if groups and len(groups) == 1:
                data.forward(min(groups), database, [RUN, job.user, *command], take)
            else:
                take(self._run_script(data, job, at))

    def _run_script(self, data: ClusterData, job: Job, at: int) -> Result:
        data.dispatcher.flush()
        run = ScriptRun(self._environment, data, self.fiber, job.user)
        self._running = run, job, at
        data.messages = None
        if job.messages is not None:
            data.messages = job.messages.setdefault(job.steps[at].position, [])
        try:
            return run.execute(job.steps[at].database, job.steps[at].command)
        except ScriptStopped as stop:
            self._stopped[job, at] = stop.line
            raise
        finally:
            self._running = None
            if self._participants is not None:
                self._participants.long_kind = 0

    def _look_for(self, name: bytes) -> bytes | None:
        """Return the source of a script that any group has. No lock may be held meanwhile."""
        groups = self._front_end.groups
        answer = Answer(len(groups), lambda _: self.fiber.wake())
        for at, group in enumerate(groups):
            self._front_end.submit(group, [SOURCE, name], False, answer, at)
        while answer.waiting:
            self.fiber.wait()
        if MOVED in answer.replies:
            return self._look_for(name)
        return next((source for source in answer.replies if isinstance(source, bytes)), None)

    def _reply(self, job: Job, result: Result) -> Result:
        """Return a result for the client: a long array is encoded as the client reads it."""
        if isinstance(result, list) and not job.slot.reads_values():
            result = self.fiber.finish(in_parts(result))
        elif isinstance(result, PagedArray):
            is_read = job.slot.reads_values()
            result = self.fiber.finish(result.in_slices() if is_read else result.stored())
        return result


def _lacks_memory(data: ClusterData, step: Step) -> bool:
    spec = DATA_COMMANDS[step.command[0]]
    return "denyoom" in spec.flags and data.is_full(spec.keys(step.command)[:LOCKED_KEYS_MAX])


def end_job(job: Job, outcome: Result, results: list[Result]) -> None:
    """Deliver the results of a job if its outcome is OK, and end it."""
    if outcome == OK or job.end is None:
        count = len(job.steps)
        positions = [step.position for step in job.steps]
        deliver([job.slot] * count, positions, results if outcome == OK else [outcome] * count)
    if job.end is not None:
        job.end(outcome)
