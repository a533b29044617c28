"""Runs: a seed determines all that happens, and the clients work on every node."""

from __future__ import annotations

import re

import pytest

from rafterd.testing.report import ALL, Fault, SimulationFailed
from rafterd.testing.run import Run, RunResult
from tests.daemon.testing.faulty import ForgetsCount, Store, commands, questions


def result(seed: int, *faults: Fault) -> RunResult:
    return Run(seed, Store, commands, questions, 3, faults).run()


@pytest.mark.slow
def test_a_seed_determines_commands_answers_and_faults() -> None:
    one, again, other = (result(seed, *ALL) for seed in (5, 5, 6))
    assert one.operations == again.operations
    assert one.ledger.steps == again.ledger.steps
    assert one.faults == again.faults
    assert one.operations != other.operations


def test_every_node_is_asked_and_every_command_is_done_without_faults() -> None:
    run = result(1)
    proposed = [each for each in run.operations if each.command is not None]
    assert {each.node for each in proposed} == {1, 2, 3}
    assert len(proposed) == len(run.ledger.commands)
    assert sorted(each.position for each in proposed) == [*range(1, len(proposed) + 1)]


@pytest.mark.slow
def test_the_error_of_a_run_has_the_commands_up_to_there() -> None:
    with pytest.raises(SimulationFailed) as caught:
        Run(0, ForgetsCount, commands, None, 3, ALL).run()
    found = re.search(r"after command (\d+), (b'.*')$", caught.value.finding.what)
    assert found is not None
    assert repr(caught.value.commands[int(found[1]) - 1]) == found[2]
