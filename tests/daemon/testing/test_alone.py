"""The commands of a run on a machine of its own: what the nodes did differently is named."""

from __future__ import annotations

from typing import Any

import pytest

from rafterd.testing.alone import executed_alone, moved_snapshot
from rafterd.testing.ledger import numbered
from rafterd.testing.report import Finding, Operation, Outcome
from tests.daemon.testing.faulty import CapturesLive, ForgetsAnswer, LosesUpdate, Notes, Store
from tests.daemon.testing.kit import LedgerKit

ENTRIES = [[b"a=1"], [b"a=2", b"a=3"], [b"b=4"]]


def executed(make: Any) -> LedgerKit:
    """Have one node execute all entries."""
    kit = LedgerKit(make)
    machine: Any = kit.machine("node 1")
    number = 0
    for index, entry in enumerate(ENTRIES, 1):
        commands = []
        for command in entry:
            number += 1
            commands.append(numbered(number, command))
        machine.apply_at(index, commands) if make is Notes else machine.apply(commands)
    machine.close()
    return kit


def found(make: Any, *operations: Operation) -> Finding | None:
    machine = make()
    try:
        return executed_alone(make, machine, executed(make).ledger, operations)
    finally:
        if make is Notes:
            machine.close()


@pytest.mark.parametrize("make", [Store, Notes])
def test_a_correct_machine_replays_identically_alone(make: Any) -> None:
    assert found(make) is None
    assert moved_snapshot(make, executed(make).ledger) is None


def test_dependence_on_batching_is_reported() -> None:
    finding = found(LosesUpdate)
    assert finding is not None
    assert "commands 2 to 3 in one call" in finding.what
    assert finding.details[0] == "the commands: [b'a=2', b'a=3']"


def test_an_answer_that_the_commands_do_not_explain_is_named() -> None:
    right = Operation(1, None, "x", 0.0, 1.0, Outcome.DONE, 3, 3)
    wrong = Operation(2, None, "x", 0.0, 1.0, Outcome.DONE, 2, 3)
    assert found(ForgetsAnswer, right) is None
    finding = found(ForgetsAnswer, right, wrong)
    assert finding is not None
    assert "node 2 answered 'x' differently" in finding.what
    assert "`count` is missing" in finding.cause


def test_a_capture_that_changes_with_the_machine_is_detected() -> None:
    finding = moved_snapshot(CapturesLive, executed(CapturesLive).ledger)
    assert finding is not None
    assert "has changed while it was written" in finding.what
