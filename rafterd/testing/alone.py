"""Replays a run's commands on a single machine: one at a time, and during a snapshot."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any

from rafterd.library.api.machine import is_capture
from rafterd.library.api.values import pack_value, unpack_value
from rafterd.testing.causes import described, explained, lost_in_snapshot
from rafterd.testing.ledger import Difference, Ledger, changed_while_written
from rafterd.testing.replaying import (
    MachineFactory,
    Step,
    execute,
    has_own_comparison,
    is_on_disk,
    kept,
    new_machine,
    snapshot_of,
    state_of,
)
from rafterd.testing.report import Finding, Operation, shown


def executed_alone(
    make: MachineFactory, machine: Any, ledger: Ledger, operations: Sequence[Operation]
) -> Finding | None:
    """Replay one at a time the commands that nodes applied in batches; return any difference.

    Also stores a snapshot from the middle of the run in the ledger.
    """
    questions: dict[int, list[Operation]] = {}
    for operation in operations:
        if operation.command is None and operation.question is not None:
            questions.setdefault(operation.position, []).append(operation)
    finding = _differing_answer(make, machine, [], questions.get(0, []))
    for number, step in enumerate(ledger.steps, 1):
        if finding is not None:
            break
        results = _results_alone(machine, step)
        begin = step.position - len(step.commands)
        known = ledger.results[begin : step.position]
        seen = ledger.states.get(step.position)
        if results != known or (seen is not None and seen.state != kept(state_of(machine))):
            finding = _grouped(make, ledger, step, (results, known), kept(state_of(machine)))
        else:
            asked = questions.get(step.position, [])
            finding = _differing_answer(make, machine, ledger.steps[:number], asked)
        if ledger.snapshot is None and 2 * step.position >= len(ledger.commands):
            ledger.snapshot = step.position, snapshot_of(machine)
    return finding


def moved_snapshot(make: MachineFactory, ledger: Ledger) -> Finding | None:
    """Return the complaint about a `Capture` whose state changes, if it does."""
    with new_machine(make) as machine:
        if has_own_comparison(machine) or not _is_capture(machine.snapshot()):
            return None
        middle = len(ledger.steps) // 2
        for step in ledger.steps[:middle]:
            execute(machine, step.entry, step.commands, step.log_time)
        expected = snapshot_of(machine)
        held = machine.snapshot()
        for step in ledger.steps[middle:]:
            execute(machine, step.entry, step.commands, step.log_time)
        written = b"".join(held.chunks())
        held.close()
    return None if written == expected else changed_while_written("a machine")


def _is_capture(state: Any) -> bool:
    if is_capture(state):
        state.close()
        return True
    return False


def _results_alone(machine: Any, step: Step) -> list[bytes]:
    if is_on_disk(machine):  # which stores the index: it comes once
        return execute(machine, step.entry, step.commands, step.log_time)
    return [execute(machine, step.entry, [command], step.log_time)[0] for command in step.commands]


def _grouped(
    make: MachineFactory,
    ledger: Ledger,
    step: Step,
    results: tuple[list[bytes], list[bytes]],
    state: bytes,
) -> Finding:
    """Return the complaint about a machine whose results depend on batching."""
    names = ("a machine that applied them one at a time", "the nodes")
    begin = step.position - len(step.commands)
    seen = ledger.states.get(step.position)
    states = (state, state if seen is None else seen.state)
    position, differing = step.position, None
    for at, pair in enumerate(zip(*results, strict=True), begin + 1):
        if pair[0] != pair[1]:
            position, differing = at, pair
            break
    difference = Difference(position, names, differing, states)
    steps = ledger.steps[: ledger.steps.index(step) + 1]
    with new_machine(make) as machine:
        again = [execute(machine, each.entry, each.commands, each.log_time) for each in steps][-1]
        is_same = again == results[1] and (seen is None or seen.state == kept(state_of(machine)))
    if not is_same or len(step.commands) == 1:
        return explained(difference, make, ledger.steps)
    return Finding(
        f"an update is lost when `apply` gets commands {begin + 1} to {step.position} in one call",
        [f"the commands: {shown(step.commands)}", *described(difference)],
        "a command in `apply` does not see the effect of the previous one",
    )


def _differing_answer(
    make: MachineFactory, machine: Any, steps: Sequence[Step], operations: Sequence[Operation]
) -> Finding | None:
    """Repeat the queries that nodes answered at this position, and return any difference."""
    for operation in operations:
        try:
            answer = unpack_value(pack_value(machine.query(operation.question)))
        except Exception as error:  # noqa: BLE001 - the node gave an answer
            answer = error
        if answer == operation.result:
            continue
        lost, details = lost_in_snapshot(make, steps)
        cause = "`query` depends on more than the state, such as a clock or the order of a set"
        if lost:
            cause = f"{lost} is missing from `snapshot`, or `restore` does not load it"
        return Finding(
            f"node {operation.node} answered {shown(operation.question)} differently from a "
            "machine with the same commands",
            [
                f"it had executed {operation.position} commands",
                f"answer of node {operation.node}: {shown(operation.result)}",
                f"answer of the other machine: {shown(answer)}",
                *details,
            ],
            cause,
        )
    return None
