"""How the cluster map handles added and removed nodes, and moved replicas."""

from __future__ import annotations

import pytest

from rafterd.cluster_map.layout import (
    AddNode,
    ForgetNode,
    GroupSettled,
    GroupUnsettled,
    LabelNode,
    LayoutCommand,
    PlaceGroup,
    Placement,
    SetReplication,
    Stage,
    StageNode,
)
from rafterd.cluster_map.layout_changes import (
    change_layout,
    groups_on,
    placement_of,
    replication_of,
    serving_nodes,
)
from rafterd.cluster_map.records import GroupRecord, MapState, NodeRecord, Phase, Replacement
from rafterd.multiraft.placement import node_of, replica_id
from tests.daemon.cluster_map.kit import do

FOUNDED = MapState(
    version=9,
    nodes={node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in (1, 2, 3, 4)},
    groups={1: GroupRecord(1, 0, 8191, [2, 3, 1]), 2: GroupRecord(2, 8192, 16383, [3, 4, 1])},
    feature_level=1,
)


def refusal(state: MapState, command: LayoutCommand) -> str:
    text = change_layout(state, command)
    assert isinstance(text, str)
    return text


def test_the_layout_is_frozen_while_an_older_node_may_have_to_apply_it() -> None:
    older = FOUNDED._replace(feature_level=0)
    assert "upgrade or start them first" in refusal(older, AddNode(5, "h5", 5))


def test_a_node_is_added_once_and_its_id_is_never_used_again() -> None:
    added = do(FOUNDED, AddNode(5, "h5", 5))
    assert added.nodes[5] == NodeRecord(5, 0, "h5", 5)
    assert do(added, AddNode(5, "h5", 5)) is added, "the request was repeated"
    assert "has been used" in refusal(added, AddNode(5, "h6", 5))
    assert "node 5 has the address h5:5" in refusal(added, AddNode(6, "h5", 5))
    gone = do(added, StageNode(5, Stage.REMOVING), ForgetNode(5))
    assert list(gone.nodes) == [1, 2, 3, 4]
    assert "has been used" in refusal(gone, AddNode(5, "h5", 5))


def test_a_group_moves_to_a_replica_with_an_id_of_its_own() -> None:
    moved = do(FOUNDED, PlaceGroup(1, [2, 4, 1]))
    new = replica_id(4, 10)
    assert placement_of(moved, 1) == Placement(1, 10, [2, new, 1], [3], is_settled=False)
    assert groups_on(moved, 3) == [1, 2], "it may still be a member"
    assert do(moved, GroupSettled(1, 9)) is moved, "that was another move"
    settled = do(moved, GroupSettled(1, 10))
    assert placement_of(settled, 1) == Placement(1, 10, [2, new, 1])
    assert groups_on(settled, 3) == [2]


def test_a_group_whose_members_differ_is_placed_again_with_the_same_replicas() -> None:
    state = do(FOUNDED, GroupUnsettled(1, 0))
    assert placement_of(state, 1) == Placement(1, 10, [2, 3, 1], is_settled=False)
    assert do(state, GroupUnsettled(1, 10)) is state
    settled = do(state, GroupSettled(1, 10))
    assert do(settled, GroupUnsettled(1, 0), GroupUnsettled(3, 0)) is settled


def test_a_node_that_is_being_replaced_is_not_put_back_into_its_groups() -> None:
    state = FOUNDED._replace(replacements={2: Replacement(2, 20, Phase.LEAVING, [0])})
    assert do(state, GroupUnsettled(1, 0)) is state


def test_a_move_can_be_retargeted_before_it_is_settled() -> None:
    state = do(FOUNDED, PlaceGroup(1, [2, 4, 1]), PlaceGroup(1, [2, 3, 1]))
    assert placement_of(state, 1) == Placement(
        1, 11, [2, 3, 1], [replica_id(4, 10)], is_settled=False
    ), "node 3 has not given its replica away yet"


def test_a_node_that_gets_a_group_again_gets_another_replica() -> None:
    state = do(FOUNDED, PlaceGroup(1, [2, 1]), GroupSettled(1, 10), PlaceGroup(1, [2, 1, 3]))
    assert placement_of(state, 1).replicas == [2, 1, replica_id(3, 12)]
    assert [*map(node_of, placement_of(state, 1).replicas)] == [2, 1, 3]


def test_another_preferred_leader_moves_no_replica() -> None:
    state = do(FOUNDED, PlaceGroup(1, [1, 2, 3]))
    assert placement_of(state, 1) == Placement(1, 10, [1, 2, 3])


@pytest.mark.parametrize(
    ("command", "reason"),
    [
        (PlaceGroup(3, [1]), "there is no group 3"),
        (PlaceGroup(1, [1, 1]), "each once"),
        (PlaceGroup(1, [9]), "not nodes of the cluster"),
        (StageNode(9, Stage.DRAINING), "node 9 is not in the map"),
        (ForgetNode(1), "node 1 is not being removed"),
        (SetReplication(5), "need as many nodes, and there are 4"),
    ],
)
def test_invalid_changes_are_refused(command: LayoutCommand, reason: str) -> None:
    assert reason in refusal(FOUNDED, command)


def test_a_node_leaves_only_if_the_others_can_have_all_replicas() -> None:
    draining = do(FOUNDED, StageNode(3, Stage.DRAINING))
    assert serving_nodes(draining) == [1, 2, 4]
    assert "add a node first, or ask for fewer replicas" in refusal(
        draining, StageNode(4, Stage.REMOVING)
    )
    assert serving_nodes(do(draining, StageNode(3, Stage.SERVING))) == [1, 2, 3, 4]
    fewer = do(draining, SetReplication(2), StageNode(4, Stage.REMOVING))
    assert replication_of(fewer) == 2
    assert "node 4 still has replicas" in refusal(fewer, ForgetNode(4))


def test_a_zone_stays_when_a_node_is_drained() -> None:
    state = do(FOUNDED, LabelNode(2, "cellar"), StageNode(2, Stage.DRAINING))
    assert state.layout.plan(2).zone == "cellar"


def test_a_group_stays_while_one_of_its_nodes_is_replaced() -> None:
    replaced = FOUNDED._replace(replacements={2: Replacement(2, 20, Phase.LEAVING, [0, 1])})
    assert "is being replaced" in refusal(replaced, PlaceGroup(1, [2, 4, 1]))
    assert placement_of(do(replaced, PlaceGroup(2, [1, 2, 3])), 2).version == 10
