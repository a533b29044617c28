"""Causes that are found by executing the commands again."""

from __future__ import annotations

from typing import Any

import pytest

from rafterd.testing.causes import ORDER_ADVICE, calls_in_apply, explained, lost_in_snapshot
from rafterd.testing.ledger import Difference
from rafterd.testing.replaying import Step
from tests.daemon.testing import faulty
from tests.daemon.testing.faulty import Store

STEPS = [Step(2, 1, [b"a=1", b"b=2"]), Step(3, 2, [b"c=3"])]


def difference(**more: Any) -> Difference:
    return Difference(2, ("node 1", "node 2"), None, (b"one", b"two"), **more)


def test_the_command_and_both_states_are_named() -> None:
    finding = explained(difference(), Store, STEPS)
    assert finding.what == "node 1 and node 2 differ after command 2, b'b=2'"
    assert finding.details == ["state of node 1: b'one'", "state of node 2: b'two'"]


def test_of_long_states_the_part_that_differs_is_shown() -> None:
    states = bytes(5000) + b"here", bytes(5000) + b"there"
    finding = explained(Difference(1, ("one", "other"), None, states), Store, STEPS)
    assert "after 4960 equal bytes" in finding.details[0]
    assert "here" in finding.details[0]


@pytest.mark.parametrize(
    ("make", "cause"),
    [
        (faulty.ReadsClock, "a clock is read"),
        (faulty.DrawsNumber, "a random number is drawn"),
        (faulty.SharesState, "a class attribute"),
        (Store, "more than the state and the commands"),
    ],
)
def test_the_condition_that_changes_the_outcome_is_the_cause(make: Any, cause: str) -> None:
    assert cause in explained(difference(), make, STEPS).cause


def test_reordered_parts_are_attributed_to_a_set() -> None:
    states = b"[1, 2]", b"[2, 1]"
    finding = explained(Difference(1, ("one", "other"), None, states), Store, STEPS)
    assert finding.cause == ORDER_ADVICE
    assert explained(difference(is_elsewhere=True), Store, STEPS).cause == ORDER_ADVICE


def test_an_attribute_that_a_snapshot_lacks_is_named_with_its_values() -> None:
    name, details = lost_in_snapshot(faulty.ForgetsCount, STEPS)
    assert name == "`count`"
    assert details == ["`count` after command 3: 3; in a machine with its snapshot: 0"]
    assert lost_in_snapshot(Store, STEPS) == ("", [])


def test_a_clock_call_is_located_in_the_machine() -> None:
    ((kind, place),) = calls_in_apply(faulty.ReadsDate, STEPS)
    assert kind == "clock"
    assert place.startswith("datetime.now in ")
    assert "faulty.py:" in place
    assert calls_in_apply(Store, STEPS) == []
