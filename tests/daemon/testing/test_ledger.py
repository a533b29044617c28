from __future__ import annotations

from typing import Any

import pytest

from rafterd.testing.ledger import numbered
from tests.daemon.testing.faulty import ForgetsCount, Notes, Raises
from tests.daemon.testing.kit import LedgerKit

A, B, C = numbered(1, b"a=1"), numbered(2, b"b=2"), numbered(3, b"c=3")


def test_results_have_the_places_of_their_commands() -> None:
    kit = LedgerKit()
    one, other = kit.machine("one"), kit.machine("other")
    assert one.apply([A, B]) == other.apply([A, B]) == [[1, 1], [2, 3]]
    assert one.query([]) == [2, None]
    assert one.query(["b"]) == [2, 2]
    assert kit.ledger.commands == [b"a=1", b"b=2"]
    assert not kit.findings
    assert not kit.differences


def test_other_commands_and_repeated_ones_are_found() -> None:
    kit = LedgerKit()
    kit.machine("one").apply([A])
    kit.machine("other").apply([B])
    assert "other has applied different commands" in kit.findings[0].what
    kit = LedgerKit()
    kit.machine("one").apply([A, B, A])
    assert kit.findings[0].what == "command 3, b'a=1', was executed before, as command 1"


def test_an_acknowledged_command_must_be_there() -> None:
    kit = LedgerKit()
    kit.machine("one").apply([A, B])
    kit.ledger.acknowledged(2, 2)
    assert not kit.findings
    kit.ledger.acknowledged(3, 2)
    assert "acknowledged and is missing" in kit.findings[0].what


def test_a_machine_goes_on_from_a_snapshot_and_is_compared_there() -> None:
    kit = LedgerKit(ForgetsCount)
    one, other = kit.machine("one"), kit.machine("other")
    one.apply([A, B])
    image = b"".join(one.snapshot())  # type: ignore[arg-type]  # no capture
    other.restore(image[at : at + 3] for at in range(0, len(image), 3))
    assert (other.position, other.begun_at) == (2, 2)
    assert not kit.differences
    one.apply([C])
    other.apply([C])
    (difference,) = kit.differences
    assert difference.position == 3
    assert difference.names[0] == "other"
    assert difference.begun_at == 2
    assert difference.results is not None


def test_a_wrongly_restored_state_is_detected_at_once() -> None:
    kit = LedgerKit()
    one = kit.machine("one")
    one.apply([A])
    one.restore([(1).to_bytes(8, "big"), b'{"a": 2}'])
    assert kit.differences[0].names == ("one", "one before it crashed")


def test_machine_exceptions_are_reported_and_reach_the_node() -> None:
    kit = LedgerKit(Raises)
    with pytest.raises(LookupError):
        kit.machine("one").apply([numbered(1, b"a=7")])
    assert kit.findings[0].what == "`apply` raised LookupError('seven') on one"


def test_a_machine_on_disk_is_watched_with_its_index() -> None:
    machine: Any = LedgerKit(Notes).machine("one")
    assert machine.apply_at(5, [A]) == [[1, 1]]
    assert machine.applied_index() == 5
    machine.close()
