from hypothesis import given
from hypothesis import strategies as st

from rafter_core.slices import finish
from rafter_kv.data.values.registers import (
    EMPTY,
    SPARSE_BYTES_MAX,
    count_of,
    estimate,
    is_dense,
    is_valid,
    larger,
    merged,
    place_of,
    raised,
    registers_of,
)
from rafter_kv.data.values.sparse_registers import REGISTERS

PLACES = st.lists(st.tuples(st.integers(0, REGISTERS - 1), st.integers(1, 51)), max_size=50)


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
    dense = finish(merged(value, bytes(model), is_dense_wanted=True))
    assert is_valid(value)
    assert is_dense(dense)
    assert registers_of(value) == registers_of(dense) == model
    assert raised(dense, first) is dense


@given(PLACES, PLACES)
def test_the_larger_of_two_registers_counts(
    first: list[tuple[int, int]], second: list[tuple[int, int]]
) -> None:
    a, b = registers_of(raised(EMPTY, first)), registers_of(raised(EMPTY, second))
    assert larger(a, b) == bytes(map(max, a, b))


def test_an_estimate_is_off_by_a_few_percent_at_most() -> None:
    value, places = EMPTY, []
    for number in range(1, 50_001):
        places.append(place_of(b"%d" % number))
        if number in (10, 1000, 50_000):
            value = raised(value, places)
            assert abs(count_of(value) - number) <= 0.03 * number
            assert len(value) <= SPARSE_BYTES_MAX or is_dense(value)
    assert estimate(bytes(REGISTERS)) == 0


def test_the_estimate_doubles_with_each_step_of_all_registers() -> None:
    for count in range(10, 45):
        low, high = (estimate(bytes([each]) * REGISTERS) for each in (count, count + 1))
        assert abs(high - 2 * low) <= 1
