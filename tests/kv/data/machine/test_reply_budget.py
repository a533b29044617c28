"""The replies of a batch are bounded, in the same way on every replica."""

from itertools import product
from typing import Any

import pytest

from rafter_core.sessions.batch import Batch, pack_payload
from rafter_core.slices import finish
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import REPLY_DROPPED, KeyValueMachine

MEBIBYTE = b"x" * (1 << 20)


class LateMachine(KeyValueMachine):
    def is_late(self) -> bool:
        return True


def dropped(lines: list[bytes], logged: list[int] | None = None) -> list[int]:
    """Apply a batch in every way; return which replies to logged commands all have dropped."""
    found = []
    for kind, leads, in_slices in product((KeyValueMachine, LateMachine), (0, 1), (0, 1)):
        machine = kind()
        for session in (1, 2):  # each batch has its own budget
            batch = Batch(1, session, 1, 1, [line.split() for line in lines], logged)
            update = Update(session, pack_payload(1, [batch]), [batch] if leads else None)
            outcomes: Any = (
                finish(machine.update_incrementally(update))
                if in_slices
                else machine.update([update])[0]
            )
            results = outcomes[0].results
            if leads and logged:
                results = [results[at] for at in logged]
            found.append([at for at, result in enumerate(results) if result == REPLY_DROPPED])
    assert all(each == found[0] for each in found)
    return found[0]


def test_arrays_beyond_the_limit_are_dropped_but_not_counts_and_pops() -> None:
    reads = [b"SRANDMEMBER k -200"] * 3 + [b"SRANDMEMBER k -100000"] * 2
    lines = [b"RAFTER.TOGETHER", b"SADD k " + MEBIBYTE, *reads, b"SCARD k", b"SPOP k 1"]
    assert dropped(lines) == [4, 5, 6]


@pytest.mark.slow
def test_reads_that_only_the_leader_evaluates_do_not_count() -> None:
    lines = [b"SET k " + MEBIBYTE, *[b"GET k", b"RAFTER.TRANSACTION 1", b"GET k"] * 258]
    assert dropped(lines, [at for at in range(len(lines)) if at % 3 != 1]) == [514, 516]


def test_the_values_that_a_coordinator_fetches_are_never_dropped() -> None:
    head = [b"RAFTER.TOGETHER", b"RAFTER.HOLD 1 1 0 300", b"SET k " + MEBIBYTE]
    assert dropped(head + [b"GET k"] * 299) == []
