"""Tests of the check of pools."""

from __future__ import annotations

import pytest

from tests.linear.history import History, Operation, Outcome
from tests.linear.pools import given_once


def put(value: bytes, at: int, outcome: Outcome = Outcome.OK) -> Operation:
    end = None if outcome is Outcome.UNKNOWN else at
    return Operation(1, "pool", "put", (b"1", value), None, at, end, outcome)


def take(value: bytes | None, at: int) -> Operation:
    return Operation(2, "pool", "take", (), value, at, at, Outcome.OK)


def lost_take(at: int) -> Operation:
    return Operation(3, "pool", "take", (), None, at, None, Outcome.UNKNOWN)


def read(*values: bytes, at: int, part: bytes = b"1") -> Operation:
    return Operation(4, "pool", "read_part", (part,), values, at, at, Outcome.OK)


@pytest.mark.parametrize(
    "operations",
    [
        [put(b"a", 1), take(b"a", 2), read(at=3)],
        [put(b"a", 1), take(None, 2), read(b"a", at=3)],
        [put(b"a", 1), put(b"b", 1), lost_take(2), read(b"b", at=3), take(b"a", 4)],
        [put(b"a", 1, Outcome.UNKNOWN), read(at=2), take(b"a", 3)],
        [put(b"a", 1), read(at=2, part=b"2")],
    ],
)
def test_a_value_is_given_once_or_stays(operations: list[Operation]) -> None:
    assert given_once(History(operations)) == []


@pytest.mark.parametrize(
    ("operations", "text"),
    [
        ([put(b"a", 1), take(b"a", 2), take(b"a", 3)], "given twice"),
        ([take(b"a", 1), put(b"a", 2)], "nobody had put what was given"),
        ([put(b"a", 1, Outcome.FAILED), take(b"a", 2)], "nobody had put what was given"),
        ([put(b"a", 1), take(b"a", 2), read(b"a", at=3)], "b'a' had been given"),
        ([put(b"a", 1), read(b"a", b"a", at=3)], "a value is there twice"),
        ([read(b"a", at=1), put(b"a", 3)], "nobody had put b'a'"),
        ([put(b"a", 1), put(b"b", 1), lost_take(2), read(at=3)], "2 values are gone, and 1"),
        ([put(b"a", 1), read(at=3), lost_take(4)], "1 values are gone, and 0"),
    ],
)
def test_impossible_pool_behaviour_is_reported(operations: list[Operation], text: str) -> None:
    found = given_once(History(operations))
    assert len(found) == 1
    assert text in str(found[0])
