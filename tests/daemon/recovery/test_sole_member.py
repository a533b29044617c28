"""Entries that leave one member: from any configuration, and with any map."""

from __future__ import annotations

from pathlib import Path

import msgspec
import pytest

from rafter_core.changer import change_membership
from rafter_core.conf_change import decode
from rafter_core.entries import EntryKind
from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_core.membership import Membership
from rafter_core.state_machine import Update
from rafterd.cluster_map.layout import AddNode, PlaceGroup, SetReplication
from rafterd.cluster_map.machine import ClusterMapMachine
from rafterd.cluster_map.records import (
    MapState,
    Phase,
    RaiseLevel,
    Replacement,
    ReplaceNode,
    UpdateNode,
    pack_command,
)
from rafterd.multiraft.placement import node_of
from rafterd.multiraft.repair.sole_member import without_others
from rafterd.recovery.sole_member import AloneMap, own_replica
from tests.daemon.recovery.stopped_node import INCARNATIONS, make_config, map_entries


@pytest.mark.parametrize(
    "membership",
    [
        Membership((1, 2, 3)),
        Membership((2, 3, 4)),
        Membership((2, 3), learners=(1, 4)),
        Membership((2, 3), voters_outgoing=(1, 2)),
        Membership((1, 2), voters_outgoing=(2, 3), learners=(4,), learners_next=(3,)),
        Membership((2,)),
    ],
)
def test_each_change_is_allowed_and_the_last_leaves_this_node_alone(membership: Membership) -> None:
    for kind, payload in without_others(membership, 1):
        membership = change_membership(membership, decode(kind, payload)).membership
    assert membership == Membership((1,))


def test_a_group_of_this_node_alone_needs_no_change() -> None:
    assert without_others(Membership((1,)), 1) == []


def apply(state: MapState, proposals: list[tuple[EntryKind, bytes]]) -> MapState:
    """Return the map after commands, none of which may be refused."""
    machine = ClusterMapMachine(state)
    updates = [Update(index, payload, None) for index, (_, payload) in enumerate(proposals, 1)]
    assert machine.update(updates) == [None] * len(updates)
    return machine.state


def usual_map(tmp_path: Path) -> MapState:
    entries = map_entries(make_config(tmp_path))
    return apply(MapState(), [(entry.kind, entry.payload) for entry in entries])


def test_the_others_have_left_all_groups_and_the_first_may_come_back(tmp_path: Path) -> None:
    state = usual_map(tmp_path)
    after = apply(state, AloneMap(state, make_config(tmp_path)).proposals)
    assert after.replacements == {
        2: Replacement(2, INCARNATIONS[2], Phase.JOINING, [0, 1, 2, 3], 1),
        3: Replacement(3, INCARNATIONS[3], Phase.LEAVING, []),
    }
    assert {node: record.incarnation for node, record in after.nodes.items()} == {
        1: 11,
        2: 0,
        3: 33,
    }


def test_a_node_that_was_joining_is_given_up_with_what_it_had(tmp_path: Path) -> None:
    config = make_config(tmp_path)
    state = usual_map(tmp_path)
    state = apply(state, AloneMap(state, config).proposals)
    joining = msgspec.structs.replace(state.nodes[2], incarnation=222)
    state = apply(state, [(EntryKind.NORMAL, pack_command(UpdateNode(joining)))])
    after = apply(state, AloneMap(state, config).proposals)
    assert after.replacements[2] == Replacement(2, 222, Phase.JOINING, [0, 1, 2, 3], 1)
    assert after.replacements[3] == state.replacements[3]


def test_a_node_that_the_map_has_never_seen_gets_its_place_as_well(tmp_path: Path) -> None:
    config = make_config(tmp_path, nodes=(1, 2, 3, 4))
    entries = map_entries(config)
    state = apply(MapState(), [(entry.kind, entry.payload) for entry in entries])
    assert state.nodes[4].incarnation == 0
    after = apply(state, AloneMap(state, config, lambda: 99).proposals)
    assert after.replacements[4] == Replacement(4, 99, Phase.LEAVING, [])


def test_a_lost_map_is_recreated_at_the_level_that_other_logs_may_need(
    tmp_path: Path,
) -> None:
    config = make_config(tmp_path)
    after = apply(MapState(), AloneMap(MapState(), config).proposals)
    assert list(after.nodes) == [1, 2, 3]
    assert list(after.replacements) == [2, 3]
    assert after.feature_level == FEATURE_LEVEL


def test_groups_without_a_replica_here_get_one(tmp_path: Path) -> None:
    config = make_config(tmp_path, replication=1)
    after = AloneMap(MapState(), config).state
    assert [own_replica(after, group, 1) for group in (0, 3)] == [1, 1], "it had these"
    for group in (1, 2):
        placement = after.layout.placements[group]
        assert placement.is_settled
        assert placement.replicas == [own_replica(after, group, 1)]
        assert node_of(placement.replicas[0]) == 1 < placement.replicas[0]


def test_the_sole_initial_member_is_removed_so_that_it_cannot_bootstrap_again(
    tmp_path: Path,
) -> None:
    founder = make_config(tmp_path, nodes=(1,), replication=1)
    state = apply(MapState(), [(entry.kind, entry.payload) for entry in map_entries(founder)])
    commands = (
        RaiseLevel(FEATURE_LEVEL),
        AddNode(2, "127.0.0.1", 20),
        AddNode(3, "127.0.0.1", 30),
        SetReplication(3),
        PlaceGroup(1, [3, 1, 2]),
    )
    state = apply(state, [(EntryKind.NORMAL, pack_command(command)) for command in commands])
    node = msgspec.structs.replace(founder.node, id=3)
    after = AloneMap(state, msgspec.structs.replace(founder, node=node)).state
    assert list(after.nodes) == [2, 3]
    assert list(after.replacements) == [2]
    assert after.layout.replication == 2
    for group in after.groups:
        assert after.layout.placements[group].replicas == [own_replica(after, group, 3)]


def test_an_earlier_replacement_that_waits_goes_on(tmp_path: Path) -> None:
    config = make_config(tmp_path)
    command = pack_command(ReplaceNode(3, INCARNATIONS[3]))
    state = apply(usual_map(tmp_path), [(EntryKind.NORMAL, command)])
    after = apply(state, AloneMap(state, config).proposals)
    assert after.replacements[3] == Replacement(3, INCARNATIONS[3], Phase.LEAVING, [])


@pytest.mark.parametrize("level", range(FEATURE_LEVEL_MIN, FEATURE_LEVEL + 1))
def test_a_recovery_neither_finalizes_an_upgrade_nor_undoes_that(
    tmp_path: Path, level: int
) -> None:
    config = make_config(tmp_path)
    early = apply(MapState(), [(entry.kind, entry.payload) for entry in map_entries(config)])
    for salvaged in (MapState(), early):
        assert AloneMap(salvaged, config, spare_level=level).state.feature_level == level
