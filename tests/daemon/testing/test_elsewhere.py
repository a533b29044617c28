"""The commands of a run in another process."""

from __future__ import annotations

import time
from typing import Any

import pytest

from rafterd.testing.elsewhere import Executed, NotExecutedElsewhere, answer, compared_elsewhere
from rafterd.testing.replaying import Step, execute, snapshot_of, state_of
from tests.daemon.testing.faulty import ForgetsCount, IteratesSet, Store

STEPS = [Step(at, at, [b"%c=%d" % (96 + at, at)]) for at in range(1, 9)]


def executed(make: Any, begin_at: int = 0) -> Executed:
    machine, results, states, snapshot = make(), [], {}, None
    for step in STEPS:
        results += execute(machine, step.entry, step.commands)
        states[step.position] = state_of(machine)
        if step.position == begin_at:
            snapshot = begin_at, snapshot_of(machine)
    return Executed(STEPS, results, states, snapshot)


def test_equal_results_and_states_are_no_difference() -> None:
    assert answer(Store, [executed(Store, 4)]) is None


def test_the_first_difference_is_reported_with_its_run_and_position() -> None:
    run = executed(Store)
    changed = run._replace(states=run.states | {5: b"other"})
    found = answer(Store, [run, changed])
    assert found is not None
    assert (found.run, found.position, found.result) == (1, 5, None)


def test_state_missing_from_a_snapshot_shows_after_restoring_it() -> None:
    found = answer(ForgetsCount, [executed(ForgetsCount, 4)])
    assert found is not None
    assert (found.position, found.begun_at) == (5, 4)


class ReadsDay(Store):
    """Stores on which day a name was written."""

    def execute(self, name: str, number: str) -> Any:
        self.numbers["day"] = time.localtime().tm_yday
        return super().execute(name, number)


@pytest.mark.slow
@pytest.mark.parametrize("make", [IteratesSet, ReadsDay])
def test_the_second_process_has_a_different_hash_order_and_date(make: Any) -> None:
    assert compared_elsewhere(make, [executed(make)]) is not None
    assert compared_elsewhere(Store, [executed(Store)]) is None


@pytest.mark.slow
def test_a_machine_that_cannot_be_loaded_there_is_reported() -> None:
    broken = executed(Store)._replace(results=[])
    with pytest.raises(NotExecutedElsewhere, match="IndexError"):
        compared_elsewhere(Store, [broken])
