"""One run of a simulation: nodes, their clients and faults, from a seed to a history."""

from __future__ import annotations

import asyncio
import contextlib
import random
from asyncio import events
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Final

from rafterd.library.api.errors import GroupError, NotExecuted, OutcomeUnknown
from rafterd.library.api.group import Group
from rafterd.testing.administrator import Administrator
from rafterd.testing.causes import explained
from rafterd.testing.determinism import determined_by
from rafterd.testing.hosts import Host
from rafterd.testing.ledger import Difference, Ledger, numbered
from rafterd.testing.network import Network
from rafterd.testing.replaying import MachineFactory
from rafterd.testing.report import Fault, Finding, Operation, Outcome, SimulationFailed
from rafterd.testing.strikes import Strikes
from rafterd.testing.world import Violation, World

DELAY_SECONDS: Final = (0.2e-3, 10e-3)
COMMANDS: Final = 60
"""How many are proposed in a run."""
AT_ONCE_MAX: Final = 4
CLIENT_SECONDS: Final = (0.02, 0.5)
"""How long clients rest between two calls."""
CALL_SECONDS: Final = 2.0
PLANNING_SECONDS: Final = 10.0
"""How long clients wait for the first command of a machine that plans its own."""
QUESTION_CHANCE: Final = 0.3
QUESTIONS_AGAIN: Final = 5
"""The number of queries that are repeated on every node at the end."""
FAULT_SECONDS: Final = 3.0
SETTLE_SECONDS: Final = 30.0
CLOCKS_APART_SECONDS: Final = 3600.0
STORY_LINES_MAX: Final = 40


class RunResult:
    """The result of one run."""

    def __init__(self, ledger: Ledger, operations: list[Operation], faults: Counter[Fault]) -> None:
        self.ledger = ledger
        self.operations = operations
        self.faults = faults
        self.seconds = 0.0


class Run:
    """Runs a seed, once. `run` raises SimulationFailed for the first thing that is wrong."""

    def __init__(
        self,
        seed: int,
        make: MachineFactory,
        commands: Callable[[random.Random], bytes],
        questions: Callable[[random.Random], object] | None,
        nodes: int,
        faults: Sequence[Fault],
    ) -> None:
        self.seed = seed
        self._make = make
        self._commands = commands
        self._questions = questions
        self._nodes = nodes
        self._faults = faults
        # The user's draws are their own, so that other commands do not bring other faults.
        self._draw = random.Random(seed)
        self._world = World(seed)
        self._story: list[str] = []
        self._finding: Finding | None = None
        self._operations: list[Operation] = []
        self._proposed = 0
        self._refused: set[int] = set()
        self._seen = 0
        """How many commands a client knows to be executed."""
        self._ledger = Ledger(self._found, self._differ)

    def run(self) -> RunResult:
        with determined_by(self._world), outside_of_loops():
            state = random.getstate()
            random.seed(self.seed)
            hosts: list[Host] = []
            try:
                return self._run(hosts)
            except Violation as error:
                finding = self._finding or Finding(
                    str(error), cause="a bug in rafter: please report it with this text"
                )
            finally:
                random.setstate(state)
                _end(hosts)
        # Out here, so that the error keeps nothing of the world.
        raise SimulationFailed(self.seed, finding, self.story, self._ledger.commands)

    def _run(self, made: list[Host]) -> RunResult:
        world = self._world
        network = Network(world, DELAY_SECONDS)
        for node in range(1, self._nodes + 2):
            known = max(node, self._nodes)
            host = Host(
                world, network, self._ledger, node, known, self._make, self._client, self.tell
            )
            host.clock.jump(world.draw.uniform(-CLOCKS_APART_SECONDS, CLOCKS_APART_SECONDS))
            made.append(host)
        *hosts, spare = made
        for host in hosts:
            host.start()
        administrator = Administrator(world, hosts, spare)
        strikes = Strikes(world, network, hosts, administrator, self._faults, self.tell)
        world.wait(SETTLE_SECONDS, lambda: self._seen > 0)
        strikes.start()
        world.run_until(world.now + FAULT_SECONDS)
        self.tell("the last fault is over")
        strikes.end()
        world.wait(SETTLE_SECONDS, lambda: self._is_settled(hosts) and administrator.is_finished())
        world.raise_violation()
        if not self._is_settled(hosts):
            done = {host.name: host.machine and host.machine.position for host in hosts}
            raise Violation(f"the replicas did not converge after the last fault: {done}")
        if not administrator.is_finished():
            voters = {host.name: host.voters() for host in made}
            raise Violation(f"a membership change did not finish: {voters}")
        if self._refused.intersection(self._ledger.numbers):
            raise Violation("a command was executed although its call raised NotExecuted")
        self._ask_all(hosts)
        world.raise_violation()
        result = RunResult(self._ledger, self._operations, strikes.tally)
        result.seconds = world.now
        return result

    def _is_settled(self, hosts: Sequence[Host]) -> bool:
        """Whether all commands were proposed, and every replica has those that were executed."""
        if self._proposed < COMMANDS:
            return False
        count = len(self._ledger.commands)
        return all(
            host.group is not None and host.machine is not None and host.machine.position == count
            for host in hosts
        ) and not any(host.calls for host in hosts)

    def _ask_all(self, hosts: Sequence[Host]) -> None:
        """Repeat the last queries at every replica."""
        asked = [each.question for each in self._operations if each.command is None]
        for host in hosts:
            for question in asked[-QUESTIONS_AGAIN:] if self._questions is not None else []:
                assert host.machine is not None
                operation = Operation(host.node, None, question, self._world.now)
                with contextlib.suppress(Exception):  # the machine may refuse a question
                    self._completed(operation, Outcome.DONE, host.machine.query([question]))
                    self._operations.append(operation)

    # Clients ----------------------------------------------------------------------------------

    async def _client(self, host: Host, group: Group) -> None:
        try:
            await self._work(host, group)
        except Exception as error:  # noqa: BLE001 - of the user's functions: it ends the run
            self._found(Finding(f"`commands` or `questions` raised {error!r}"))

    async def _work(self, host: Host, group: Group) -> None:
        """Run concurrent commands and queries until the operation count is reached."""
        world = self._world
        if hasattr(host.machine, "describe_program"):  # it may refuse commands before its first
            with contextlib.suppress(NotExecuted):
                await group.wait_for([], lambda answer: answer[0], timeout=PLANNING_SECONDS)
        while self._proposed < COMMANDS and host.node <= self._nodes:
            await asyncio.sleep(world.draw.uniform(*CLIENT_SECONDS))
            asks = (self._ask, self._read_locally) if world.chance(QUESTION_CHANCE) else ()
            calls = [each(host, group) for each in asks]
            for _ in range(world.draw.randint(1, AT_ONCE_MAX)):
                self._proposed += 1
                calls.append(self._propose(host, group, self._proposed))
            host.calls += 1
            await asyncio.gather(*calls)
            host.calls -= 1

    async def _propose(self, host: Host, group: Group, number: int) -> None:
        command = self._commands(self._draw)
        operation = Operation(host.node, command, None, self._world.now)
        self._operations.append(operation)
        try:
            answer = await group.propose(numbered(number, command), timeout=CALL_SECONDS)
        except NotExecuted:
            self._refused.add(number)
            self._completed(operation, Outcome.NOT_EXECUTED)
        except OutcomeUnknown:
            self._completed(operation, Outcome.UNKNOWN)
        else:
            self._completed(operation, Outcome.DONE, answer)
            self._ledger.acknowledged(number, operation.position)
            self._seen = max(self._seen, operation.position)

    async def _ask(self, host: Host, group: Group) -> None:
        questions = self._questions
        wrapped = [] if questions is None else [questions(self._draw)]
        operation = Operation(host.node, None, wrapped[0] if wrapped else None, self._world.now)
        seen = self._seen
        try:
            answer = await group.read(wrapped, timeout=CALL_SECONDS)
        except GroupError:  # of the machine too: it may refuse a question
            return
        self._completed(operation, Outcome.DONE, answer)
        self._operations.append(operation)
        if operation.position < seen:
            self._found(
                Finding(f"{host.name} gave an answer without command {seen}, which was done before")
            )

    async def _read_locally(self, host: Host, group: Group) -> None:
        executed = len(self._ledger.commands)  # on any replica, so a local read may have seen them
        with contextlib.suppress(NotExecuted):
            await group.catch_up(timeout=CALL_SECONDS)
            if host.machine is not None and host.machine.position < executed:
                self._found(Finding(f"{host.name} has caught up without command {executed}"))

    def _completed(self, operation: Operation, outcome: Outcome, answer: object = None) -> None:
        operation.completed = self._world.now
        operation.outcome = outcome
        if isinstance(answer, list):
            operation.position, operation.result = answer

    # What is found ----------------------------------------------------------------------------

    @property
    def story(self) -> list[str]:
        """The last lines of the run's event log."""
        left_out = len(self._story) - STORY_LINES_MAX
        if left_out <= 0:
            return self._story
        return [f"  ... {left_out} earlier events", *self._story[left_out:]]

    def tell(self, event: str) -> None:
        """Add a line to the story."""
        done = len(self._ledger.commands)
        self._story.append(f"  {self._world.now:7.3f}  {event}  (after command {done})")

    def _found(self, finding: Finding) -> None:
        if self._finding is None:
            self._finding = finding
            self._world.violated(finding.what)

    def _differ(self, difference: Difference) -> None:
        if self._finding is None:
            self._found(explained(difference, self._make, self._ledger.steps))


@contextlib.contextmanager
def outside_of_loops() -> Iterator[None]:
    """Set aside the caller's running event loop and task, and restore them afterwards."""
    running = events._get_running_loop()
    # From Python 3.14 on, the current task belongs to the thread, and not to the loop.
    task = None if running is None else asyncio.current_task()
    if running is not None and task is not None:
        asyncio._leave_task(running, task)
    events._set_running_loop(None)
    try:
        yield
    finally:
        events._set_running_loop(running)
        if running is not None and task is not None:
            asyncio._enter_task(running, task)


def _end(hosts: list[Host]) -> None:
    """Stop all programs, and release their resources."""
    while hosts:
        host = hosts.pop()
        host.kill()
        host.close_machines()
