"""Eviction debt. tests/cluster/memory/test_eviction.py tests the evictor itself."""

from rafterd.shard.memory.eviction import Debt


def test_the_demands_of_several_nodes_do_not_add_up() -> None:
    debt = Debt(10)
    for node, size_bytes in ((1, 900), (2, 500), (1, 300)):
        debt.demand(node, 10, size_bytes)
    assert (debt.take(), debt.take()) == (500, 0)


def test_evictions_that_a_node_has_not_applied_are_deducted_from_its_demand() -> None:
    debt = Debt(10)
    debt.paid(12, 400)
    debt.paid(15, 200)
    for index, open_bytes in ((11, 0), (12, 300), (15, 500)):
        debt.demand(2, index, 500)
        assert debt.take() == open_bytes


def test_a_node_that_replays_an_old_log_has_nothing_evicted() -> None:
    debt = Debt(10)
    debt.demand(2, 9, 500)
    assert debt.take() == 0
