"""Runs all seeds of a simulation, and the checks after each run."""

from __future__ import annotations

import warnings
from collections.abc import Callable, Iterable, Sequence
from random import Random

from rafterd.testing.alone import executed_alone, moved_snapshot
from rafterd.testing.causes import explained
from rafterd.testing.elsewhere import Executed, NotExecutedElsewhere, compared_elsewhere
from rafterd.testing.ledger import Difference, Ledger
from rafterd.testing.replaying import MachineFactory, new_machine
from rafterd.testing.report import Fault, Finding, History, Report, SimulationFailed
from rafterd.testing.run import Run


def judged(
    make: MachineFactory,
    commands: Callable[[Random], bytes],
    seeds: Iterable[int],
    nodes: int,
    faults: Sequence[Fault],
    questions: Callable[[Random], object] | None,
    check: Callable[[History], None] | None,
) -> Report:
    """Implement `rafterd.testing.simulate`."""
    with new_machine(make):
        pass  # what it raises is for the caller
    report = Report()
    ledgers = []
    for seed in seeds:
        run = Run(seed, make, commands, questions, nodes, faults)
        result = run.run()
        ledger = result.ledger
        ledgers.append(ledger)
        with new_machine(make) as machine:
            finding = executed_alone(make, machine, ledger, result.operations)
            finding = finding or moved_snapshot(make, ledger)
            if finding is not None:
                raise SimulationFailed(seed, finding, run.story, ledger.commands)
            if check is not None:
                history = History(seed, result.operations, ledger.commands, machine)
                _checked(check, history, run.story)
        report.seeds.append(seed)
        report.commands += len(ledger.commands)
        report.questions += sum(each.command is None for each in result.operations)
        report.faults += result.faults
        report.seconds += result.seconds
    _compare_elsewhere(make, report.seeds, ledgers)
    return report


def _checked(check: Callable[[History], None], history: History, story: Sequence[str]) -> None:
    try:
        check(history)
    except Exception as error:
        finding = Finding(f"`check` raised {type(error).__name__}: {error}")
        raise SimulationFailed(history.seed, finding, story, history.commands) from error


def _compare_elsewhere(
    make: MachineFactory, seeds: Sequence[int], ledgers: Sequence[Ledger]
) -> None:
    runs = []
    for ledger in ledgers:
        states = {position: seen.state for position, seen in ledger.states.items()}
        runs.append(Executed(ledger.steps, ledger.results, states, ledger.snapshot))
    try:
        found = compared_elsewhere(make, runs)
    except NotExecutedElsewhere as error:
        warnings.warn(
            f"the order of sets was not tested, which needs a second process: {error}. Define "
            "the machine factory at module level",
            stacklevel=4,
        )
        return
    if found is None:
        return
    ledger = ledgers[found.run]
    seen = ledger.states.get(found.position)
    results = None
    if found.result is not None:
        results = (found.result, ledger.results[found.position - 1])
    pair = (found.state, found.state if seen is None else seen.state)
    difference = Difference(
        found.position, ("a machine in another process", "the nodes"), results, pair,
        found.begun_at, is_elsewhere=True,
    )  # fmt: skip
    finding = explained(difference, make, ledger.steps)
    story = [
        "  The run itself passed. Then a second process applied its commands with another",
        "  PYTHONHASHSEED, another time zone, and clocks that are 400 days ahead.",
    ]
    raise SimulationFailed(seeds[found.run], finding, story, ledger.commands)
