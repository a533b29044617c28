"""Executes the commands of an interactive commit in the workspaces of one attempt."""

from __future__ import annotations

from functools import partial
from typing import Final

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.data.command_spec import Routing
from rafter_kv.data.commands.scripts import RUNNING_SCRIPTS
from rafter_kv.data.commands.table import DATA_COMMANDS
from rafter_kv.data.lua_runtime.runtime import ScriptStopped
from rafter_kv.data.machine.batch_rules import TRANSACTION_WITHOUT_MEMORY
from rafter_kv.data.machine.steps import TRANSACTION, transaction_end
from rafter_kv.data.script_requests import LOCKED_KEYS_MAX, REPORTS_CALLS, REPORTS_READS, RUN
from rafter_kv.data.search.protocol import OBSTRUCTING
from rafter_kv.results import OK, OUT_OF_MEMORY, Result
from rafter_kv.server.dispatch.splitter import owner_of
from rafter_kv.server.front_end.in_flight.transaction import Step, Transaction
from rafter_kv.server.script_effects.evaluator import NO_MEMORY_LEFT
from rafter_kv.server.script_effects.script_run import ScriptEnvironment, ScriptRun, killed
from rafter_kv.server.script_effects.searches import LockedSearch, SearchBudget, unpack_user
from rafter_kv.server.transactions.cluster_data import ClusterData
from rafter_kv.server.transactions.contention import Member
from rafter_kv.server.transactions.outcomes import DONE
from rafter_kv.server.transactions.participants import Participants

_NO_MEMORY: Final = RequestOutcome(Status.REFUSED, TRANSACTION_WITHOUT_MEMORY)


class StepRunner:
    """Runs members in a fiber. What reached a limit in one attempt is left out of the next."""

    def __init__(self, environment: ScriptEnvironment) -> None:
        self._environment = environment
        self.forwards_scripts = True
        """Whether a script among other commands is tried at the leader of its declared keys."""
        self.steps = 0
        """Counts the steps that were started."""
        self.postponed: dict[Transaction, dict[int, LockedSearch]] = {}
        """The searches that have to be concluded after the commit, by their positions."""
        self._searches: SearchBudget | None = None
        self._stopped: dict[Step, str] = {}
        self._running: tuple[ScriptRun, Step] | None = None
        self._last_long: tuple[int, Step] | None = None

    def tick(self, participants: Participants) -> None:
        """Let the leaders know of a script that may be killed, and stop one that was."""
        if self._running is not None:
            run, step = self._running
            participants.long_kind = run.long_kind
            if participants.is_killed:
                run.is_killed = run.is_killed or self._last_long == (run.long_kind, step)
            elif participants.long_kind:
                self._last_long = participants.long_kind, step

    def note_kill(self) -> None:
        """Record that a leader has killed the last long script."""
        if self._last_long is not None:
            kind, step = self._last_long
            self._stopped[step] = killed(kind).line

    def run(self, data: ClusterData, member: Member) -> None:
        """Set the outcome and the results of a member. After ScriptStopped, start again."""
        transaction, member.results = member.transaction, None
        steps = transaction.steps
        self._searches = None
        if self.postponed:
            self.postponed.pop(transaction, None)  # of an earlier attempt
        if member.outcome is not DONE:
            return
        if transaction.messages:
            transaction.messages.clear()  # of an earlier attempt
        if transaction.watched:
            group_by_slot = data.participants.table.group_by_slot
            data.participants.check_watched(transaction.watched_by_group(group_by_slot))
        if transaction.is_atomic and _lack_memory(data, steps):
            member.outcome = _NO_MEMORY
            return
        results: list[Result] = [None] * len(steps)
        stopped_count = len(self._stopped)
        try:
            for at, step in enumerate(steps):
                if step.command[0] == TRANSACTION:
                    block, results[at] = steps[at + 1 : transaction_end(step.command, at)], OK
                    if _lack_memory(data, block):
                        results[at : at + 1 + len(block)] = [_NO_MEMORY] * (1 + len(block))
                elif results[at] is None:
                    data.participants.work_for(step)
                    self._run_step(data, transaction, at, results)
            data.dispatcher.flush()
        except ScriptStopped as stop:
            if len(self._stopped) == stopped_count:  # a plain command has reached a limit
                member.outcome = _refusal(transaction, stop.line)
            elif transaction.is_atomic and self._have_given_way(steps) > 1:
                # Each costs another attempt, for which the others would wait again.
                member.outcome = RequestOutcome(Status.REFUSED, OBSTRUCTING)
            raise
        finally:
            data.participants.work_for(None)
        member.results, member.may_publish = results, data.take_published()

    def _have_given_way(self, steps: list[Step]) -> int:
        """Return how many scripts were stopped because their searches kept others waiting."""
        return sum(self._stopped.get(step, "").startswith(OBSTRUCTING) for step in steps)

    def _run_step(
        self, data: ClusterData, transaction: Transaction, at: int, results: list[Result]
    ) -> None:
        step = transaction.steps[at]
        command = step.command
        spec, take = DATA_COMMANDS[command[0]], partial(results.__setitem__, at)
        data.participants.fiber.spend(8)
        self.steps += 1
        if step in self._stopped:
            take(self._stopped[step])
        elif _lack_memory(data, [step]):
            take(OUT_OF_MEMORY)
        elif spec.group == "search":
            rules = transaction.user.removeprefix(REPORTS_CALLS).removeprefix(REPORTS_READS)
            user = unpack_user(rules) if rules else None
            if spec.routing is Routing.SEARCH:
                search = LockedSearch(data.locked_groups(step.database), command, user)
                take(self._search(data, search, transaction, at))
            else:
                take(data.change_index(data.participants.fiber, step.database, spec, command, user))
        elif spec.group != "scripting":
            data.submit(step.database, spec, command, take)
        elif spec.name not in RUNNING_SCRIPTS:
            take(data.manage(spec, command))
        else:
            group = 0
            if self.forwards_scripts and len(results) > 1 and transaction.messages is None:
                group = owner_of(data.participants.table, spec, command)
            if group > 0:
                data.forward(group, step.database, [RUN, transaction.user, *command], take)
            else:
                take(self._run_script(data, transaction, step))

    def _budget(self, data: ClusterData) -> SearchBudget:
        if self._searches is None:
            self._searches = SearchBudget(data.participants.fiber, self._environment.now_seconds)
        return self._searches

    def _search(
        self, data: ClusterData, search: LockedSearch, transaction: Transaction, at: int
    ) -> Result:
        self._budget(data).run(search, may_postpone=True)
        if search.results:
            return search.results[0]
        self.postponed.setdefault(transaction, {})[at] = search
        return None

    def _run_script(self, data: ClusterData, transaction: Transaction, step: Step) -> Result:
        data.dispatcher.flush()
        run = ScriptRun(self._environment, data, data.participants.fiber, transaction.user)
        if transaction.is_atomic:
            run.searches = self._budget(data)
        self._running = run, step
        data.messages = None
        if transaction.messages is not None:
            data.messages = transaction.messages.setdefault(step.position, [])
        try:
            return run.execute(step.database, [*step.command])
        except ScriptStopped as stop:
            self._stopped[step] = stop.line
            raise
        finally:
            self._running = None
            data.participants.long_kind = 0


def _refusal(transaction: Transaction, line: str) -> RequestOutcome:
    """Return the outcome at a limit of a workspace, which words its errors for scripts."""
    if line != NO_MEMORY_LEFT:
        return RequestOutcome(Status.REFUSED, line)
    return _NO_MEMORY if transaction.is_atomic else RequestOutcome(Status.REFUSED, OUT_OF_MEMORY)


def _lack_memory(data: ClusterData, steps: list[Step]) -> bool:
    for step in steps:
        spec = DATA_COMMANDS[step.command[0]]
        if "denyoom" in spec.flags and data.is_full(spec.keys(step.command)[:LOCKED_KEYS_MAX]):
            return True
    return False
