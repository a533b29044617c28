"""Where replicas should be: moves end, and each makes the cluster better."""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Mapping, Sequence

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.replica_placement import all_moves, next_move
from rafter_kv.replica_placement.spread import Load
from rafterd.multiraft.placement import group_members


def first(
    members: Mapping[int, Sequence[int]],
    zones: Mapping[int, str],
    replication: int,
    fixed: Collection[int] = (),
) -> tuple[int, list[int]] | None:
    """Return the group that moves first, and its next nodes."""
    move = next_move(members, zones, replication, fixed)
    return None if move is None else (move.group, move.nodes)


ONE_ZONE = dict.fromkeys(range(1, 6), "")


def founded(nodes: int, groups: int = 8, replication: int = 3) -> dict[int, list[int]]:
    ring = range(1, nodes + 1)
    return {group: [*group_members(group, ring, replication)] for group in range(1, groups + 1)}


def test_a_balanced_cluster_is_left_alone() -> None:
    assert first(founded(3), {1: "", 2: "", 3: ""}, 3) is None


def test_a_group_gets_the_replicas_that_it_lacks_on_the_idlest_nodes() -> None:
    members = {1: [1], 2: [1, 2, 3]}
    assert first(members, {1: "", 2: "", 3: "", 4: ""}, 2) == (1, [1, 4])
    assert first({1: [1]}, {1: ""}, 3) is None, "there are no other nodes"


def test_a_node_that_leaves_is_replaced_in_all_groups() -> None:
    members = founded(4)
    zones = {1: "", 3: "", 4: ""}
    for group, _, nodes in all_moves(members, zones, 3):
        members[group] = nodes
    assert all(sorted(nodes) == [1, 3, 4] for nodes in members.values())


def test_replicas_stay_on_a_node_that_leaves_while_there_is_no_other_for_them() -> None:
    members = {1: [3, 1, 2], 2: [1, 2, 3]}
    loads = {1: Load(1 << 40, 1e6, 1e6)}
    moves = all_moves(members, dict.fromkeys((1, 2), ""), 3, loads=loads)
    assert all(sorted(move.nodes) == [1, 2, 3] and move.nodes[0] != 3 for move in moves)
    members |= {move.group: move.nodes for move in all_moves(members, {1: "", 2: "", 4: ""}, 3)}
    assert all(sorted(nodes) == [1, 2, 4] for nodes in members.values())


def test_fewer_replicas_leave_the_preferred_leader_where_it_is() -> None:
    assert first({1: [2, 1, 3]}, {1: "", 2: "", 3: ""}, 1) == (1, [2])


def test_replicas_get_into_different_zones_even_if_nodes_then_differ() -> None:
    zones = {1: "a", 2: "a", 3: "b"}
    members = {group: [1, 2] for group in range(1, 5)}
    members |= {move.group: move.nodes for move in all_moves(members, zones, 2)}
    assert all(3 in nodes for nodes in members.values())


def test_groups_that_are_already_moving_are_counted_and_not_moved_again() -> None:
    members = {1: [1], 2: [1]}
    zones = {1: "", 2: ""}
    assert first(members, zones, 1) == (1, [2])
    assert first(members, zones, 1, fixed={1}) == (2, [2])
    assert first(members, zones, 1, fixed={1, 2}) is None


@pytest.mark.slow
@given(data=st.data(), replication=st.integers(1, 4))
def test_moves_end_with_even_nodes_and_leaders(data: st.DataObject, replication: int) -> None:
    nodes = data.draw(st.sets(st.integers(1, 9), min_size=2, max_size=6))
    usable = data.draw(st.sets(st.sampled_from(sorted(nodes)), min_size=1))
    groups = data.draw(st.integers(1, 20))
    member_lists = st.lists(st.sampled_from(sorted(nodes)), unique=True, min_size=1, max_size=5)
    members = {group: data.draw(member_lists) for group in range(1, groups + 1)}
    zones = dict.fromkeys(sorted(usable), "")
    before = dict(members)
    for count, (group, _, moved) in enumerate(all_moves(members, zones, replication)):
        assert count < 20 * groups, "it does not end"
        members[group] = moved
    copies = min(replication, len(usable))
    assert all(len({*nodes} & usable) == copies for nodes in members.values())
    load = Counter(node for nodes in members.values() for node in nodes)
    assert max(load[node] for node in usable) - min(load[node] for node in usable) <= 1
    for group, after in members.items():
        elsewhere = {*before[group]} - usable
        assert len({*after}) == len(after) == min(replication, copies + len(elsewhere))
        assert {*after} - usable <= elsewhere


@pytest.mark.slow
@given(data=st.data())
def test_planning_with_zones_terminates(data: st.DataObject) -> None:
    zones = data.draw(
        st.dictionaries(st.integers(1, 7), st.sampled_from(["", "a", "b", "c"]), min_size=3)
    )
    member_lists = st.lists(st.sampled_from(sorted(zones)), unique=True, min_size=1, max_size=4)
    members = {group: data.draw(member_lists) for group in range(1, data.draw(st.integers(2, 9)))}
    for count, (group, _, moved) in enumerate(all_moves(members, zones, 3)):
        assert count < 300, "it does not end"
        members[group] = moved
    places = {zones[node] or node for node in zones}
    for nodes in members.values():
        assert len({zones[node] or node for node in nodes}) == min(3, len(places))
