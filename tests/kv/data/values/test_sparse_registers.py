from random import Random

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.values.sparse_registers import (
    ALL_ZERO,
    REGISTERS,
    CorruptError,
    SparseRegisters,
    nonzero,
)

# Few places side by side, so that runs are split and joined, and some far away.
INDEXES = st.one_of(st.integers(0, 12), st.integers(REGISTERS - 6, REGISTERS - 1))


def expand(runs: bytes) -> bytearray:
    registers = bytearray(REGISTERS)
    for each in nonzero(runs):
        registers[each >> 8] = each & 255
    return registers


@pytest.mark.slow
@given(st.lists(st.tuples(INDEXES, st.integers(1, 32)), max_size=60))
def test_runs_are_the_registers_that_were_raised(steps: list[tuple[int, int]]) -> None:
    sparse, model = SparseRegisters(ALL_ZERO), bytearray(REGISTERS)
    for index, value in steps:
        assert sparse.raise_to(index, value, 3000) == (model[index] < value)
        model[index] = max(model[index], value)
        assert expand(sparse.runs) == model


@given(st.lists(st.tuples(INDEXES, st.integers(1, 3)), max_size=60))
def test_the_runs_do_not_depend_on_where_a_search_begins(steps: list[tuple[int, int]]) -> None:
    one = SparseRegisters(ALL_ZERO)
    runs = ALL_ZERO
    for index, value in sorted(steps):
        one.raise_to(index, value, 3000)
        # A new one begins at the first register.
        other = SparseRegisters(runs)
        other.raise_to(index, value, 3000)
        runs = other.runs
        assert one.runs == runs


def test_nothing_changes_when_there_is_no_room() -> None:
    sparse = SparseRegisters(ALL_ZERO)
    assert sparse.raise_to(100, 5, 4) == -1
    assert sparse.runs == ALL_ZERO
    assert sparse.raise_to(100, 5, 5) == 1
    assert sparse.raise_to(100, 6, 0) == 1


@pytest.mark.parametrize("runs", [b"", b"\x7f", b"\x7f\xfe", b"\x7f\xff\x00", b"\x80"])
def test_runs_of_too_many_or_too_few_registers_are_refused(runs: bytes) -> None:
    with pytest.raises(CorruptError):
        expand(runs)
    if len(runs) < 3:
        with pytest.raises(CorruptError):
            SparseRegisters(runs).raise_to(REGISTERS - 1, 1, 3000)


@pytest.mark.slow
def test_marks_do_not_affect_runs_that_are_split_and_joined_around_them() -> None:
    random = Random(1)
    for _ in range(40):
        marked, runs = SparseRegisters(ALL_ZERO), ALL_ZERO
        for _ in range(150):
            index = 512 * random.choice([1, 2, 9, 31]) + random.randint(-6, 6)
            value, fresh = random.randint(1, 3), SparseRegisters(runs)
            assert marked.raise_to(index, value, 3000) == fresh.raise_to(index, value, 3000)
            runs = fresh.runs
            assert marked.runs == runs


def test_neighbors_with_equal_values_are_joined() -> None:
    sparse = SparseRegisters(ALL_ZERO)
    sparse.raise_to(100, 5, 3000)
    assert sparse.runs.hex(" ") == "40 63 90 7f 9a"
    sparse.raise_to(101, 5, 3000)
    assert sparse.runs.hex(" ") == "40 63 91 7f 99"
