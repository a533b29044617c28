from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.slices import finish
from rafter_kv.data.values.registers import (
    EMPTY,
    SPARSE_BYTES_MAX,
    Registers,
    _estimate,
    _rounded_power_sum,
    count_of,
    is_dense,
    is_valid,
    merged,
    place_of,
    raised,
    registers_of,
)
from rafter_kv.data.values.sparse_registers import REGISTERS

PLACES = st.lists(st.tuples(st.integers(0, REGISTERS - 1), st.integers(1, 51)), max_size=50)


def dense_of(registers: bytes | bytearray) -> bytes:
    digits = "".join([f"{each:02o}" for each in reversed(registers)])
    return b"HYLL" + bytes(11) + b"\x80" + int(digits, 8).to_bytes(REGISTERS * 6 // 8, "little")


@pytest.mark.slow
@given(PLACES, PLACES)
def test_registers_are_the_same_in_both_encodings(
    first: list[tuple[int, int]], second: list[tuple[int, int]]
) -> None:
    model = bytearray(REGISTERS)
    value = EMPTY
    for places in (first, second):
        value = raised(value, places)
        for index, count in places:
            model[index] = max(model[index], count)
    dense = finish(merged(value, registers_of(value), is_dense_wanted=True))
    assert is_valid(value)
    assert is_dense(dense)
    assert registers_of(value).unpacked() == registers_of(dense).unpacked() == model
    assert dense == dense_of(model)
    assert raised(dense, first) is dense


@pytest.mark.slow
@given(PLACES, PLACES)
def test_the_larger_of_two_registers_counts(
    first: list[tuple[int, int]], second: list[tuple[int, int]]
) -> None:
    a, b = raised(EMPTY, first), raised(EMPTY, second)
    union = registers_of(a)
    union.add(b)
    assert union.unpacked() == bytes(
        map(max, registers_of(a).unpacked(), registers_of(b).unpacked())
    )


@pytest.mark.slow
@pytest.mark.parametrize("largest", [0, 1, 12, 31, 32, 38, 39, 51, 63])
def test_words_of_registers_behave_like_single_ones(largest: int) -> None:
    draw = Random(largest)
    some, others = (
        bytes([draw.randint(least, largest) for _ in range(REGISTERS)])
        for least in (0, max(0, largest - 3))
    )
    union, model = registers_of(dense_of(some)), bytes(map(max, some, others))
    assert union.estimate() == _estimate(_rounded_power_sum(some), some.count(0))
    union.add(dense_of(others))
    assert union.estimate() == _estimate(_rounded_power_sum(model), model.count(0))
    assert union.dense(EMPTY[:16]) == dense_of(model)
    assert raised(dense_of(some), [*enumerate(others), *enumerate(some)]) == dense_of(model)


def test_an_estimate_is_off_by_a_few_percent_at_most() -> None:
    value, places = EMPTY, []
    for number in range(1, 50_001):
        places.append(place_of(b"%d" % number))
        if number in (10, 1000, 50_000):
            value = raised(value, places)
            assert abs(count_of(value) - number) <= 0.03 * number
            assert len(value) <= SPARSE_BYTES_MAX or is_dense(value)
    assert Registers().estimate() == 0


@pytest.mark.slow
def test_the_estimate_doubles_with_each_step_of_all_registers() -> None:
    for count in range(10, 45):
        low, high = (count_of(dense_of(bytes([each]) * REGISTERS)) for each in (count, count + 1))
        assert abs(high - 2 * low) <= 1
