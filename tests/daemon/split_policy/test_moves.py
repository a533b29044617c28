"""Plans toward an even table."""

from random import Random

import pytest

from rafter_kv.slot_table import SlotTable, initial_table
from rafter_kv.slots import SLOT_COUNT
from rafterd.split_policy.moves import even_moves, is_even, slot_counts, slot_sizes


def resharded(table: SlotTable, count: int) -> SlotTable:
    plan = [*even_moves(table, count)]
    surplus = slot_counts(table) - slot_counts(initial_table(count))
    assert sum(len(move.slots) for move in plan) == surplus.total()
    for done, move in enumerate(plan):
        assert not is_even(table, count)
        assert [*even_moves(table, count)] == plan[done:]
        assert {table.group_by_slot[slot] for slot in move.slots} == {move.source}
        before, table = table, table.with_moved(table.epoch + 1, move.slots, move.target)
        assert len(table.ranges) <= len(before.ranges) + 1
    assert is_even(table, count)
    assert [*even_moves(table, count)] == []
    return table


def test_one_group_splits_into_the_bootstrap_ranges_and_merges_back() -> None:
    eight = resharded(initial_table(1), 8)
    assert eight.ranges == initial_table(8).ranges
    three = resharded(eight, 3)
    assert len(three.ranges) <= 6
    assert resharded(three, 1).ranges == initial_table(1).ranges


@pytest.mark.parametrize("seed", range(4))
def test_any_table_becomes_even_by_moving_the_fewest_slots(seed: int) -> None:
    random, table = Random(seed), initial_table(3)
    for epoch in range(1, 9):
        slots = range(*sorted(random.sample(range(SLOT_COUNT), 2)))
        table = table.with_moved(epoch, slots, random.randint(1, 12))
    resharded(table, random.randint(1, 9))


def test_the_other_slots_of_a_group_share_what_large_slots_leave() -> None:
    sizes = slot_sizes(initial_table(2), {1: 9191, 2: 16384}, {5: 1000})
    assert (sizes[4], sizes[5], sizes[-1]) == (1, 1000, 2)
