"""Conversion rules. Those for tables are tested with each `TableBuilder`."""

from rafter_kv.data.lua_runtime.conversion import scalar

INTEGER_MIN = -(1 << 63)


def test_numbers_overflow_as_in_c() -> None:
    for value in (float("nan"), 1e300, -1e300, 1 << 63):
        assert scalar(value, 2) == INTEGER_MIN
    assert scalar((1 << 63) - 1, 2) == (1 << 63) - 1
