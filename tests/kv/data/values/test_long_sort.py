"""Sorting in slices gives what sorting at once does, and takes no long step."""

from collections.abc import Callable

import pytest
from librt.vecs import vec

from rafter_core.slices import STEPS_PER_TURN, finish
from rafter_kv.data.values.long_sort import (
    SORTED_AT_ONCE_MAX,
    Selection,
    first_indexes,
    sort_incrementally,
    stable_order,
)

COUNT = 40_000
Item = tuple[float, bytes] | tuple[bytes, int] | int


@pytest.mark.slow
@pytest.mark.parametrize(
    "item",
    [
        lambda at: (at * 7919 % 1009, b"%d" % at),
        lambda at: at * 7919 % COUNT,
        lambda at: (at * 7919 % 1009 / 2, b"%d" % (at % 7)),
        lambda at: (b"%d" % (at * 7919 % 1009), -at),
        lambda at: at,
        lambda at: -at,
        lambda at: at % 3,
        lambda _: 7,
        lambda at: at % 40 and -at,
    ],
)
def test_very_many_items_are_sorted_in_short_steps(item: Callable[[int], Item]) -> None:
    items = [item(at) for at in range(COUNT)]
    parts = [items[at : at + 300] for at in range(0, COUNT, 300)]
    work = sort_incrementally(parts)
    steps: list[int] = []
    result: list[list[Item]] = []
    while not result:
        try:
            steps.append(next(work))
        except StopIteration as end:
            result = end.value
    assert [each for part in result for each in part] == sorted(items)
    assert max(steps) <= STEPS_PER_TURN
    assert max(map(len, result)) <= SORTED_AT_ONCE_MAX
    assert not parts


def test_equal_items_keep_their_order() -> None:
    """The result has the items themselves, in the order in which they came."""
    items = [float(at % 5) for at in range(COUNT)]
    work = sort_incrementally([items[at : at + 300] for at in range(0, COUNT, 300)])
    try:
        while True:
            next(work)
    except StopIteration as end:
        result = [each for part in end.value for each in part]
    assert list(map(id, result)) == list(map(id, sorted(items)))


@pytest.mark.parametrize("count", [0, 1, 150, SORTED_AT_ONCE_MAX + 1])
@pytest.mark.parametrize("is_descending", [False, True])
@pytest.mark.parametrize("slow_from", [300, 1500])
def test_a_selection_begins_as_the_sorted_items_do(
    count: int, is_descending: bool, slow_from: int
) -> None:
    items = [at * 7919 % 401 for at in range(1500)]
    selection = Selection(count, is_descending)
    for at in range(0, len(items), 100):
        selection.compares_slowly = at >= slow_from
        selection.add(items[at : at + 100])
    ordered = [item for part in finish(selection.ordered()) for item in part]
    assert ordered[:count] == sorted(items, reverse=is_descending)[:count]


def test_slow_comparisons_are_spread_over_many_slices() -> None:
    selection = Selection(1, False)
    selection.compares_slowly = True
    selection.add([*range(100)])
    assert len([*selection.ordered()]) >= 100


@pytest.mark.slow
@pytest.mark.parametrize("different", [1, 3, 1009, COUNT])
def test_indexes_are_ordered_by_their_keys_and_equal_ones_keep_their_order(different: int) -> None:
    keys = [float(at * 7919 % different) for at in range(COUNT // 2)]
    expected = sorted(range(len(keys)), key=keys.__getitem__)
    assert finish(stable_order(keys, [*range(len(keys))])) == expected
    assert len([*stable_order(keys, [*range(len(keys))])]) > 8
    for count in (1, 10, SORTED_AT_ONCE_MAX, 3000):
        pages = finish(first_indexes(vec[float](keys), count))
        assert [at for page in pages for at in page] == expected[:count]
