import math
import random

import pytest
from librt.vecs import vec
from mypy_extensions import u32

from rafter_core.slices import STEPS_PER_TURN, finish
from rafter_kv.costs import keeping_result
from rafter_kv.data.search.evaluation.ranking import Ranked, ranking

VALUES = [math.nan, -math.inf, math.inf, 0.0, -0.0, 1.5, -2.0]


@pytest.mark.slow
@pytest.mark.parametrize("is_descending", [False, True])
def test_the_first_documents_are_those_of_a_whole_sort(is_descending: bool) -> None:
    draw = random.Random(1)
    keys = [b"%d" % each for each in draw.sample(range(1000), 300)]
    for _ in range(200):
        numbers = sorted(draw.sample(range(300), draw.randrange(draw.choice([40, 300]))))
        choices = [*draw.sample(VALUES, 3), *[draw.random() for _ in range(draw.choice([0, 50]))]]
        values, count = draw.choices(choices, k=len(numbers)), draw.choice([0, 1, 2, 10, 99, 150])
        expected = [
            (not is_descending, 0, keys[number], at)
            if math.isnan(values[at])
            else (is_descending, values[at], keys[number], at)
            for at, number in enumerate(numbers)
        ]
        work = ranking(keys, vec[u32](numbers), vec[float](values), count, is_descending)
        assert finish(work) == sorted(expected, reverse=is_descending)[:count]


@pytest.mark.parametrize("step", [-1, 0, 1])
def test_many_documents_are_ranked_in_short_steps(step: int) -> None:
    numbers = range(20_000)
    keys, values = [b"%05d" % at for at in numbers], [float(step * at) for at in numbers]
    results: list[list[Ranked]] = []
    work = ranking(keys, vec[u32](numbers), vec[float](values), 3, False)
    costs = [*keeping_result(work, results)]
    assert [item[3] for item in results[0]] == [*numbers[:: step or 1][:3]]
    assert 0 < max(costs) <= STEPS_PER_TURN
