import random
from fractions import Fraction

import pytest

from rafter_kv.data.search.language.steps import Reducer
from rafter_kv.data.search.results.reducers import ACCUMULATORS
from tests.kv.data.search.kit import indexed


@pytest.mark.slow
@pytest.mark.parametrize("function", [b"SUM", b"AVG"])
@pytest.mark.parametrize("exponents", [[0], [0, -60], [0, 60, -120, 300], [-1074, 900, 1000]])
def test_a_sum_is_rounded_only_once(function: bytes, exponents: list[int]) -> None:
    draw = random.Random(1)
    for _ in range(100):
        digits = draw.choice([0, 2, 17])
        numbers = [
            round(draw.uniform(-999, 999), digits) * 2.0 ** draw.choice(exponents)
            for _ in range(draw.randrange(1, 12))
        ]
        numbers += [-each for each in numbers if draw.random() < 0.5]
        accumulator = ACCUMULATORS[function](Reducer(function, b"n", b"result", 0.0, ()))
        for number in numbers:
            accumulator.add({b"n": number})
        exact = sum(map(Fraction, numbers), Fraction())
        assert accumulator.value() == float(exact / len(numbers) if function == b"AVG" else exact)


def test_all_values_that_are_not_a_number_are_one_group_and_one_value() -> None:
    store = indexed("n NUMERIC", *[f"HSET {key} n 0" for key in "abc"])
    steps = "APPLY 0/@n AS x GROUPBY 1 @x REDUCE COUNT 0 AS rows REDUCE COUNT_DISTINCT 1 @x AS d"
    assert store.ask(f"FT.AGGREGATE i * {steps}") == [1, [b"x", b"nan", b"rows", b"3", b"d", b"1"]]
