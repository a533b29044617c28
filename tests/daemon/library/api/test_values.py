"""Values that travel, and those that cannot."""

from __future__ import annotations

import datetime as dt
from typing import Any

import pytest

from rafterd.library.api.values import (
    PACKED_VALUE_BYTES_MAX,
    ValueRefused,
    pack_value,
    unpack_value,
)


@pytest.mark.parametrize(
    "value",
    [None, [True, -(2**63), 2**64 - 1, 0.5, "Grüße", b"\xff"], {"a": {1: [2]}, b"b": None}],
)
def test_values_round_trip(value: Any) -> None:
    assert unpack_value(pack_value(value)) == value


def nested(depth: int) -> list[Any]:
    value: list[Any] = []
    for _ in range(depth):
        value = [value]
    return value


@pytest.mark.parametrize(
    ("value", "reason"),
    [
        (dt.date(2000, 1, 1), r"'datetime\.date'.*A value consists of None, bool"),
        ({1, 2}, "'set'"),
        (2**64, "int"),
        ("\udc80", "surrogate"),
        (nested(10_000), "recursion"),
        (bytes(PACKED_VALUE_BYTES_MAX), "16777221 bytes, 16777216 are allowed"),
    ],
)
def test_unencodable_values_are_refused_by_name(value: Any, reason: str) -> None:
    with pytest.raises(ValueRefused, match=reason):
        pack_value(value)


def test_a_value_has_no_part_of_one_that_was_refused_or_is_packed_meanwhile() -> None:
    class Nested(dict[str, Any]):
        def items(self) -> Any:
            return [("inner", pack_value("x"))]

    with pytest.raises(ValueRefused):
        pack_value(["before", {1}])
    assert unpack_value(pack_value([1])) == [1]
    assert unpack_value(pack_value([2, Nested(inner=None)])) == [2, {"inner": b"\xa1x"}]
