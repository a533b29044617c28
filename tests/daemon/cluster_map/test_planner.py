"""When replicas are moved, and when everything stays where it is."""

from __future__ import annotations

import msgspec

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.replica_placement.spread import Load
from rafterd.cluster_map.layout import (
    AddNode,
    GroupSettled,
    LabelNode,
    PlaceGroup,
    SetReplication,
    Stage,
    StageNode,
)
from rafterd.cluster_map.layout_changes import placement_of
from rafterd.cluster_map.planner import LOADS_SECONDS, MOVES_MAX, ZONE_SECONDS, Planner
from rafterd.cluster_map.records import GroupRecord, MapState, NodeRecord
from rafterd.multiraft.placement import group_members
from tests.daemon.cluster_map.kit import do

SLOTS = 16384 // 4
FOUNDED = MapState(
    version=1,
    nodes={node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in (1, 2)},
    groups={g: GroupRecord(g, SLOTS * (g - 1), SLOTS * g - 1, [1]) for g in (1, 2, 3, 4)},
    feature_level=1,
)


class Clock:
    seconds = 0.0

    def __call__(self) -> float:
        return self.seconds


def joined(state: MapState, node: int) -> MapState:
    record = msgspec.structs.replace(state.nodes[node], incarnation=7)
    return state._replace(nodes={**state.nodes, node: record})


def test_an_unchanged_cluster_keeps_its_initial_placement_even_if_uneven() -> None:
    assert Planner(600, Clock()).next_change(FOUNDED, {1, 2}) is None


def test_an_unchanged_cluster_spreads_its_leaders_over_shards_and_moves_no_replica() -> None:
    nodes = {node: NodeRecord(node, node, "host", 5, shards=2) for node in range(1, 7)}
    groups = {g: GroupRecord(g, g, g, [*group_members(g, nodes, 3)]) for g in range(1, 9)}
    state = MapState(version=1, nodes=nodes, groups=groups, feature_level=FEATURE_LEVEL)
    planner = Planner(600, Clock())
    for _ in range(50):
        if command := planner.next_change(state, nodes):
            assert {*command.nodes} == {*groups[command.group].members}
            state = do(state, command)
    assert len({(placement_of(state, group).replicas[0], group % 2) for group in groups}) == 8


def test_groups_move_to_a_new_node_once_it_has_joined_a_few_at_a_time() -> None:
    planner = Planner(600, Clock())
    state = do(FOUNDED, AddNode(3, "h3", 5))
    moving = 0
    while (command := planner.next_change(state, {1, 2})) is not None:
        assert 3 not in command.nodes, "it has not connected yet"
        state, moving = do(state, command), moving + 1
    assert moving == MOVES_MAX
    for group in (1, 2):
        state = do(state, GroupSettled(group, state.layout.placements[group].version))
    command = planner.next_change(joined(state, 3), {1, 2, 3})
    assert command is not None
    assert command.nodes == [3]


def test_a_node_that_stays_away_loses_its_replicas_to_others() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    nodes = {node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in (1, 2, 3, 4)}
    groups = {1: GroupRecord(1, 0, 8191, [1, 2, 3]), 2: GroupRecord(2, 8192, 16383, [1, 2, 4])}
    state = FOUNDED._replace(nodes=nodes, groups=groups)
    assert planner.next_change(state, {1, 2, 3, 4}) is None
    clock.seconds = 500
    assert planner.next_change(state, {2, 3, 4}) is None
    clock.seconds = 601
    command = planner.next_change(state, {2, 3, 4})
    assert command == PlaceGroup(1, [2, 3, 4])
    assert Planner(0, clock).next_change(state, {2, 3, 4}) is None


def test_a_group_without_a_majority_stays_since_nobody_else_has_its_data() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    assert planner.next_change(FOUNDED, {1, 2}) is None
    clock.seconds = 601
    assert planner.next_change(FOUNDED, {2}) is None


def test_a_move_is_retargeted_if_the_new_node_is_lost() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    nodes = {node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in range(1, 6)}
    groups = {1: GroupRecord(1, 0, 16383, [1, 2, 3])}
    state = do(FOUNDED._replace(nodes=nodes, groups=groups), PlaceGroup(1, [1, 2, 4]))
    assert planner.next_change(state, nodes) is None
    clock.seconds = 601
    command = planner.next_change(state, {1, 2, 3, 5})
    assert command is not None
    assert 4 not in command.nodes


def test_the_only_replica_is_retargeted_if_the_new_node_is_lost() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    nodes = {node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in (1, 2, 3)}
    groups = {1: GroupRecord(1, 0, 16383, [1])}
    state = do(FOUNDED._replace(nodes=nodes, groups=groups), PlaceGroup(1, [2]))
    assert planner.next_change(state, nodes) is None
    clock.seconds = 601
    assert planner.next_change(state, {1, 3}) == PlaceGroup(1, [1])


def test_a_drained_node_gives_its_replicas_away() -> None:
    state = do(FOUNDED, StageNode(1, Stage.DRAINING))
    assert Planner(0, Clock()).next_change(state, {1, 2}) == PlaceGroup(1, [2])


GROWN = do(FOUNDED, SetReplication(1))
"""The same, where the number of replicas was asked for: from then on it is balanced."""


def placed(state: MapState, places: dict[int, int]) -> MapState:
    """Return the map after each group was moved to a node."""
    for group, node in places.items():
        state = do(state, PlaceGroup(group, [node]))
        placement = state.layout.placements.get(group)
        if placement is not None:
            state = do(state, GroupSettled(group, placement.version))
    return state


def run(planner: Planner, state: MapState) -> tuple[MapState, int]:
    """Return the map after all moves that there are now, and their number."""
    for count in range(100):
        command = planner.next_change(state, {1, 2})
        if command is None:
            return state, count
        state = do(state, command)
        state = do(
            state, GroupSettled(command.group, state.layout.placements[command.group].version)
        )
    raise AssertionError("moves do not end")


def test_groups_under_sustained_load_are_swapped_once() -> None:
    clock, loads = Clock(), dict[int, Load]()
    planner = Planner(600, clock, lambda _: loads)
    state = placed(GROWN, {1: 1, 2: 1, 3: 2, 4: 2})
    state, moves = run(planner, state)
    assert moves == 0
    loads |= {1: Load(1 << 30, 5000, 5000), 2: Load(1 << 30, 5000, 5000)}
    assert run(planner, state) == (state, 0), "it looks at loads once a minute"
    clock.seconds += LOADS_SECONDS
    state, moves = run(planner, state)
    assert moves == 2
    for change in (0.9, 1.1, 1.0):
        clock.seconds += LOADS_SECONDS
        loads[1] = Load(change * (1 << 30), change * 5000, change * 5000)
        assert run(planner, state) == (state, 0)


def test_a_plan_is_discarded_when_a_group_moves_unexpectedly() -> None:
    planner = Planner(600, Clock())
    assert planner.next_change(GROWN, {1, 2}) == PlaceGroup(1, [2])
    state = placed(GROWN, {2: 2, 3: 2})
    assert run(planner, state) == (state, 0)


def test_a_large_cluster_is_planned_in_slices_and_a_lost_node_ends_the_plan() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    groups = {group: GroupRecord(group, 0, 0, [1, 2, 3]) for group in range(1, 3001)}
    nodes = {node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in range(1, 6)}
    state = do(FOUNDED._replace(nodes=nodes, groups=groups), SetReplication(3))
    found = [planner.next_change(state, nodes) for _ in range(100)]
    assert found[:3] == [None] * 3, "it was made at once"
    command = next(command for command in found if command is not None)
    state = do(state, command)
    clock.seconds = 601
    found = [planner.next_change(state, {1, 3, 4, 5}) for _ in range(100)]
    assert all(2 not in command.nodes for command in found if command is not None)
    assert any(found)


def test_a_new_node_gets_no_replica_before_it_could_announce_its_zone() -> None:
    clock = Clock()
    planner = Planner(600, clock)
    state = do(FOUNDED, LabelNode(1, "a"), LabelNode(2, "b"), AddNode(3, "h3", 5))
    state = joined(state, 3)
    assert planner.next_change(state, {1, 2, 3}) is None
    assert Planner(600, clock).next_change(do(state, LabelNode(3, "a")), {1, 2, 3}) is not None
    clock.seconds = ZONE_SECONDS
    assert planner.next_change(state, {1, 2, 3}) is not None, "it has none"
