"""The order of equal numbers is compared with that of Redis in test_geo.py."""

from random import Random

import pytest

from rafter_core.slices import finish
from rafter_kv.data.commands.geo import NUMBERS_MAX, smallest


@pytest.mark.parametrize("size", [1, 6, 7, 8, 41, NUMBERS_MAX])
def test_the_smallest_numbers_come_in_their_order_and_once_each(size: int) -> None:
    chance = Random(size)
    numbers = [float(chance.randrange(size)) for _ in range(size)]
    for count in (1, size // 2, size):
        indexes = finish(smallest(numbers, count))
        assert len(set(indexes)) == count
        assert [numbers[index] for index in indexes] == sorted(numbers)[:count]
