"""Groups that differ in data and traffic: heavy ones are exchanged for light ones, if it pays."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.replica_placement import all_moves
from rafter_kv.replica_placement.loads import LOAD_MIN, START
from rafter_kv.replica_placement.spread import Load

GIB = 1 << 30
Members = dict[int, Sequence[int]]


def planned(members: Members, loads: Mapping[int, Load], replication: int = 1) -> Members:
    """Return where replicas are after a plan; each move starts where the one before has ended."""
    zones = dict.fromkeys(sorted({node for nodes in members.values() for node in nodes}), "")
    after = dict(members)
    for move in all_moves(members, zones, replication, loads=loads):
        assert move.before == after[move.group]
        after[move.group] = move.nodes
    return after


def bytes_of(members: Members, loads: Mapping[int, Load]) -> Counter[int]:
    found: Counter[int] = Counter()
    for group, nodes in members.items():
        found.update(dict.fromkeys(nodes, loads.get(group, Load()).data_bytes))
    return found


def test_a_node_with_all_large_groups_exchanges_some_for_small_ones() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    loads = {1: Load(GIB), 2: Load(GIB)}
    after = planned(members, loads)
    assert Counter(node for nodes in after.values() for node in nodes) == {1: 2, 2: 2}
    assert bytes_of(after, loads) == {1: GIB, 2: GIB}


def test_large_groups_and_busy_groups_are_spread_independently() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    loads = {1: Load(GIB), 2: Load(GIB), 3: Load(0, 9000, 9000), 4: Load(0, 9000, 9000)}
    after = planned(members, loads)
    assert after[1] != after[2]
    assert after[3] != after[4]


def test_leaders_with_many_commands_are_spread_without_moving_data() -> None:
    members: Members = {1: [1, 2], 2: [1, 2], 3: [2, 1], 4: [2, 1]}
    loads = {1: Load(GIB, 0, 9000), 2: Load(GIB, 0, 9000)}
    after = planned(members, loads, 2)
    assert after[1][0] != after[2][0]
    assert Counter(nodes[0] for nodes in after.values()) == {1: 2, 2: 2}
    assert all({*nodes} == {1, 2} for nodes in after.values())


def test_a_group_is_exchanged_for_one_that_is_hardly_lighter_if_that_is_enough() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    loads = {1: Load(0, 9000), 2: Load(0, 4000), 3: Load(0, 6000), 4: Load(0, 1000)}
    after = planned(members, loads)
    assert after[1] == after[4] != after[2] == after[3]


def test_small_differences_move_nothing() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    few = LOAD_MIN.commands // 3
    assert planned(members, {1: Load(1 << 20, few, few)}) == members, "the cluster is hardly used"
    loads = {1: Load(6 * GIB), 2: Load(5 * GIB), 3: Load(4 * GIB), 4: Load(5 * GIB)}
    assert planned(members, loads) == members


def test_a_group_stays_if_moving_it_costs_more_than_it_gains() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    writes = {1: Load(0, 2440), 2: Load(0, 2440), 3: Load(0, 1560), 4: Load(0, 1560)}
    assert planned(members, writes) != members
    heavy = {group: Load(GIB, load.writes) for group, load in writes.items()}
    assert planned(members, heavy) == members


def test_the_only_busy_group_is_not_moved_repeatedly() -> None:
    members: Members = {1: [1], 2: [1], 3: [2], 4: [2]}
    assert planned(members, {1: Load(GIB, 90000, 90000)}) == members


def test_leaders_are_evened_where_an_exchange_has_made_it_possible() -> None:
    """Node 3 leads two groups and node 4 none, but at first they have no group in common."""
    members: Members = {1: [3, 1], 2: [3, 2], 3: [2, 4], 4: [1, 4]}
    after = planned(members, dict.fromkeys((1, 2, 4), Load(0, 0, 9000)), 2)
    assert sorted(nodes[0] for nodes in after.values()) == [1, 2, 3, 4]


@pytest.mark.slow
@given(data=st.data(), replication=st.integers(1, 3))
def test_a_plan_keeps_the_counts_even_and_needs_no_second_plan(
    data: st.DataObject, replication: int
) -> None:
    nodes = range(1, data.draw(st.integers(replication, 6)) + 1)
    groups = range(1, data.draw(st.integers(1, 24)) + 1)
    places = st.lists(
        st.sampled_from(nodes), unique=True, min_size=replication, max_size=replication
    )
    members: Members = {group: data.draw(places) for group in groups}
    zones = dict.fromkeys(nodes, "")
    load = st.builds(Load, st.integers(0, 4 * GIB), st.integers(0, 9999), st.integers(0, 9999))
    loads = {group: data.draw(load) for group in groups}
    counted = dict(members)
    for move in all_moves(members, zones, replication):
        counted[move.group] = move.nodes
    after = dict(counted)
    for count, move in enumerate(all_moves(counted, zones, replication, loads=loads)):
        assert count < 20 * len(groups), "it does not end"
        after[move.group] = move.nodes
    for chosen in (slice(None), slice(1)):
        numbers = Counter(dict.fromkeys(nodes, 0))
        numbers.update(node for held in after.values() for node in held[chosen])
        if chosen == slice(None):
            assert max(numbers.values()) - min(numbers.values()) <= 1
    assert [*all_moves(after, zones, replication)] == [], "an older planner would undo it"
    before_bytes, after_bytes = bytes_of(counted, loads), bytes_of(after, loads)
    mean = sum(after_bytes.values()) / len(nodes)
    limit = max(START * max(mean, LOAD_MIN.data_bytes), max(before_bytes.values()))
    assert max(after_bytes.values()) <= limit
