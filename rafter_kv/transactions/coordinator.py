"""The coordinator of a shard: it decides where each job runs, and which jobs commit together.

A job whose declared keys are in one group is tried there first, as an ordinary batch. Any other
becomes an interactive transaction. Jobs that share keys queue up and form the next transaction
together, so contention makes commits larger instead of more.
"""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import Final

from rafter_kv.command_spec import Routing
from rafter_kv.data_commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.evaluation.script_run import ScriptEnvironment
from rafter_kv.front_end.front_end import Groups
from rafter_kv.front_end.jobs import Job
from rafter_kv.front_end.transaction_lanes import StepResults
from rafter_kv.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.machine.steps import TOGETHER
from rafter_kv.results import OK, Arguments, Result
from rafter_kv.script_requests import CROSS_GROUP, EFFECTS_LEVEL, RUN, is_logged
from rafter_kv.server_commands.scripts import changes_functions
from rafter_kv.state.databases import with_database
from rafter_kv.transactions.cross_group import groups_of
from rafter_kv.transactions.group_commit import GroupCommit
from rafter_kv.transactions.interactive import InteractiveTransaction, end_job
from rafter_kv.transactions.level1 import runs_in_log

QUEUES_MAX: Final = 64
"""Interactive transactions in flight. Each may keep a Lua interpreter."""
JOBS_MAX: Final = 64
"""Jobs in one transaction."""
_COMPARED_KEYS_MAX: Final = 32


class _Queue:
    """Transactions that run one after the other, since their jobs share keys."""

    def __init__(self) -> None:
        self.transactions: deque[InteractiveTransaction] = deque()
        self.keys: deque[list[bytes]] = deque()
        """Of each transaction, the keys that lead further jobs here."""


class Coordinator:
    """Implements `rafter_kv.front_end.jobs.JobRunner`. A client has at most one job here."""

    def __init__(self, environment: ScriptEnvironment) -> None:
        self.environment = environment
        self._front_end = environment.front_end
        self.commits = GroupCommit(environment.front_end)
        self._queues: list[_Queue] = []
        self._by_key: dict[bytes, tuple[_Queue, InteractiveTransaction]] = {}

    def is_needed(self, command: Arguments) -> bool:
        """See `JobRunner`."""
        front_end, spec = self._front_end, DATA_COMMANDS.get(command[0])
        if len(front_end.groups) == 1:
            return False
        if spec is None:
            return changes_functions(command) and front_end.feature_level >= EFFECTS_LEVEL
        if spec.name in RUNNING_SCRIPTS:
            if front_end.feature_level >= EFFECTS_LEVEL or not runs_in_log(command):
                return True
        elif spec.name in (b"MSETNX", b"MSETEX"):
            if len(command) > ARGUMENTS_PER_PART_MAX:
                return True  # to look at all its keys would take long
        elif spec.routing not in (Routing.TOGETHER, Routing.WAIT):
            return False
        groups = groups_of(front_end.group_by_slot, spec, command)
        return groups is None or len(groups) > 1

    def submit(self, job: Job) -> None:
        """See `JobRunner`."""
        if job.watched:
            job.regroup(self._front_end.group_by_slot)
        group = self._only_group(job)
        if not group:
            self._enqueue(job)
            return
        commands = [[TOGETHER, *job.watched.get(group, ())]]
        is_write = False
        for database, command, _ in job.steps:
            is_script = command[0] in RUNNING_SCRIPTS
            commands.append(
                with_database(database, [RUN, job.user, *command] if is_script else command)
            )
            is_write = is_write or is_logged(DATA_COMMANDS[command[0]])
        source = job.slot.connection
        if len(job.steps) == 1 and not job.is_multi:
            slot = StepResults(source, group, 1, partial(self._tried, job, [OK]))
            self._front_end.submit(group, commands[1], is_write, slot, 0)
        else:
            slot = StepResults(source, group, len(commands), partial(self._tried, job, []))
            self._front_end.submit_together(group, commands, is_write, slot, 0)

    def tick(self) -> None:
        """Renew the leases of the transactions in flight. Call it about every 0.1 s."""
        self.commits.tick()
        for queue in self._queues:
            queue.transactions[0].tick()

    def _only_group(self, job: Job) -> int:
        """Return the one group that may be able to execute a job as it is; 0 if there is none."""
        front_end, found = self._front_end, {*job.watched}
        if front_end.feature_level < EFFECTS_LEVEL or job.messages is not None:
            return 0
        for step in job.steps:
            spec = DATA_COMMANDS[step.command[0]]
            is_large = len(step.command) > ARGUMENTS_PER_PART_MAX
            if spec.name == b"MEMORY|USAGE" or (is_large and spec.name not in RUNNING_SCRIPTS):
                return 0
            groups = groups_of(front_end.group_by_slot, spec, step.command)
            if groups is None or len(found | groups) > 1:
                return 0
            found |= groups
        return min(found, default=front_end.groups[0])

    def _tried(self, job: Job, header: list[Result], _group: int, replies: list[Result]) -> None:
        outcome, *results = header + replies
        if CROSS_GROUP in results or (outcome == TRANSACTION_WITHOUT_MEMORY and not job.is_multi):
            self._enqueue(job)
        else:
            end_job(job, outcome, results)

    def _enqueue(self, job: Job) -> None:
        keys: list[bytes] = []
        for _, first, _ in job.steps[:1]:
            positions = DATA_COMMANDS[first[0]].key_positions(first)
            keys = [first[at] for at in positions[:_COMPARED_KEYS_MAX]]
        if job.slot.needs_outcome():  # its commit outwaits an outage: others must not queue behind
            keys = [b"\0blocked " + key for key in keys]
        queue = self._queue_for(keys, job)
        last = queue.transactions[-1] if queue.transactions else None
        if last is None or not _may_join(last, job):
            last = InteractiveTransaction(self.environment, expects_conflict=last is not None)
            queue.transactions.append(last)
            queue.keys.append([])
            if len(queue.transactions) == 1:
                last.fiber.start_soon(partial(self._run, queue))
        last.jobs.append(job)
        queue.keys[-1] += keys
        for key in keys:
            self._by_key[key] = queue, last

    def _queue_for(self, keys: list[bytes], job: Job) -> _Queue:
        for key in keys:
            if key in self._by_key:
                return self._by_key[key][0]
        if self._queues and _is_pipeline(job):
            # Pipelines spread over many groups, so those of one loop iteration share the entries.
            newest = self._queues[-1].transactions[0]
            if not newest.is_started and _is_pipeline(newest.jobs[0]) and _may_join(newest, job):
                return self._queues[-1]
        # At the limit the newest queue grows: the old ones may wait for a group without a leader.
        if len(self._queues) < QUEUES_MAX:
            self._queues.append(_Queue())
        return self._queues[-1]

    def _run(self, queue: _Queue) -> None:
        """Run the first transaction of a queue, in its fiber, and start the next."""
        transaction = queue.transactions[0]
        transaction.run()
        queue.transactions.popleft()
        for key in queue.keys.popleft():
            if key in self._by_key and self._by_key[key][1] is transaction:
                del self._by_key[key]
        if queue.transactions:
            queue.transactions[0].fiber.start_soon(partial(self._run, queue))
        else:
            self._queues.remove(queue)


def commits_of(groups: Groups) -> GroupCommit:
    """Return what executes a shard's cross-group transactions that are not interactive."""
    coordinator = groups.coordinator
    assert isinstance(coordinator, Coordinator), "there is no other JobRunner"
    return coordinator.commits


def _is_pipeline(job: Job) -> bool:
    return len(job.steps) > 1 and not job.is_multi


def _may_join(transaction: InteractiveTransaction, job: Job) -> bool:
    """Return whether a job may commit with others. One that watches keys commits alone."""
    jobs = transaction.jobs
    return transaction.is_open and len(jobs) < JOBS_MAX and not (job.watched or jobs[0].watched)
