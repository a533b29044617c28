"""The reports of nodes, and the reply that is made of them: old and new versions, disagreement."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import finish
from rafter_kv.replica_placement.quorum_risks import Redundancy, Replicas
from rafter_transport import NodeInfo, Registry
from rafterd.cluster_map.layout import Layout, NodePlan, Placement
from rafterd.cluster_map.places import Places
from rafterd.cluster_map.records import Phase, Replacement
from rafterd.cluster_map.sharding import Sharding
from rafterd.config.schema import Config
from rafterd.counters import Counter, GroupCounter, ShardState
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.placement import SYSTEM_GROUP, replica_id
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.status_report import (
    StatusReport,
    local_report,
    status_reply,
    voters_of,
)
from tests.daemon.serving.kit import MapView
from tests.daemon.shard_kit import make_config

SHARD_ROW = [0, 1, 2, 3, 4, 5, *[0] * 16]
"""As 0.8.0 reports it."""
GROUP_ROW = [1, 1, 4, 9, 8, 10, 3, 2, *[0] * 12]
REST = [7, 0, 0, 0]
"""The fields of a report after its rows."""


@pytest.fixture
def config(tmp_path: Path) -> Config:
    return make_config(tmp_path, nodes=3, groups=2)


@pytest.fixture
def shared() -> SharedState:
    return SharedState(1, 2)


def registry_of(config: Config) -> Registry:
    return Registry(1, {node: (at.host, at.port) for node, at in config.nodes.items()})


def reply_with(*arguments: Any) -> Any:
    return finish(status_reply(*arguments))


def reply_of(config: Config, reports: dict[int, list[Any]]) -> Any:
    return reply_with(
        config, registry_of(config), MapView(), Places(config), reports, SharedState(1, 2)
    )


def led_by(leader: int, term: int) -> list[Any]:
    return ["1.2", [SHARD_ROW], [[1, leader, term, *GROUP_ROW[3:]]], *REST]


def test_a_node_reports_its_shared_memory_counters(config: Config, shared: SharedState) -> None:
    shared.set_counter(0, Counter.CLIENTS, 3)
    shared.set_counter(0, Counter.STATE, ShardState.DRAINING)
    shared.set_route(2, 3, 8)
    shared.set_group(2, GroupCounter.STATE, GroupState.DAMAGED)
    shared.set_group(2, GroupCounter.KEYS, 11)
    shared.set_group(1, GroupCounter.STATE, GroupState.STARTING)
    version, shards, groups, *_ = local_report(shared)
    assert isinstance(version, str)
    assert shards == [[0, ShardState.DRAINING, 3, *[0] * 21]]
    assert groups == [
        [1, 0, 0, 0, 0, 0, 0, GroupState.STARTING, *[0] * 12],
        [2, 3, 8, 0, 0, 0, 11, GroupState.DAMAGED, *[0] * 12],
    ]


def test_a_full_disk_is_shown(config: Config, shared: SharedState) -> None:
    shared.counter_words(0)[Counter.WAL_IS_DISK_FULL] = 1
    reply = reply_of(config, {1: local_report(shared), 2: led_by(1, 4)})
    assert [row[b"disk_full"] for row in reply[b"shards"]] == [1, 0]


def test_replicas_show_their_commands_and_progress(config: Config, shared: SharedState) -> None:
    words = shared.group_words(1)
    words[GroupCounter.STATE], words[GroupCounter.COMMANDS_TOTAL] = GroupState.SERVING, 7
    words[GroupCounter.SNAPSHOT_PERCENT], words[GroupCounter.MIGRATION_PERCENT] = 8, 9
    words[GroupCounter.INDEX_PERCENT] = 10
    reply = reply_of(config, {1: local_report(shared), 2: led_by(1, 4)})
    own, other = reply[b"groups"][0][b"replicas"]
    assert (own[b"commands"], own[b"snapshot_percent"], own[b"migration_percent"]) == (7, 8, 9)
    assert own[b"index_percent"] == 10
    assert other[b"commands"] == 0


def test_held_keys_and_waits_are_shown(config: Config, shared: SharedState) -> None:
    shared.counter_words(0)[Counter.TRANSACTIONS_HOLDING] = 3
    shared.counter_words(0)[Counter.WAITING_FOR_KEYS] = 6
    (row,) = reply_of(config, {1: local_report(shared)})[b"shards"]
    assert (row[b"transactions_holding"], row[b"waiting_for_keys"]) == (3, 6)
    shared.set_counter(0, Counter.INTEGRITY_ALARMS, 2)
    assert local_report(shared)[1][0][12] == 2


def test_a_damaged_log_of_the_cluster_map_is_shown(config: Config, shared: SharedState) -> None:
    """The system group is not in the list of groups, so its state needs another place."""
    shared.set_group(SYSTEM_GROUP, GroupCounter.STATE, GroupState.DAMAGED)
    reply = reply_of(config, {1: local_report(shared), 2: led_by(1, 4)})
    assert [row[b"map_damaged"] for row in reply[b"shards"]] == [1, 0]


def test_the_reply_shows_incarnations_and_the_progress_of_replacements(config: Config) -> None:
    registry = registry_of(config)
    registry.update([NodeInfo(2, "b", 5, 1, 0xAB, "c", 6)])
    replacements = [
        Replacement(2, 5, Phase.LEAVING, [0, 2]),
        Replacement(3, 6, Phase.JOINING, []),
    ]
    reply = reply_with(
        config, registry, MapView(replacements), Places(config), {}, SharedState(1, 2)
    )
    nodes = {node[b"id"]: node for node in reply[b"nodes"]}
    assert nodes[1][b"replacing"] == b""
    assert nodes[2][b"replacing"] == b"leaving, groups left: 0, 2"
    assert nodes[3][b"replacing"] == b"joining, groups left: none"
    assert nodes[2][b"incarnation"] == b"00000000000000ab"
    assert nodes[3][b"incarnation"] == b""
    assert nodes[2][b"address"] == b"b:5"


def test_the_reply_shows_the_level_of_the_cluster_and_those_that_nodes_know(
    config: Config, shared: SharedState
) -> None:
    own, older = local_report(shared), led_by(1, 4)
    assert StatusReport.parse(["status-of", 1, *own]).shards == own[1]
    reports = {1: own, 2: older}
    reply = reply_with(config, registry_of(config), MapView(), Places(config), reports, shared)
    assert reply[b"feature_level"] == 0
    assert [node[b"feature_level"] for node in reply[b"nodes"]] == [FEATURE_LEVEL, 7, b""]


def test_the_report_with_the_newest_term_names_the_leader(config: Config) -> None:
    group = reply_of(config, {1: led_by(1, 5), 2: led_by(2, 7), 3: led_by(3, 6)})[b"groups"][0]
    assert (group[b"leader"], group[b"term"]) == (2, 7)
    assert [(r[b"node"], r[b"role"]) for r in group[b"replicas"]] == [
        (1, b"follower"), (2, b"leader"), (3, b"follower"),
    ]  # fmt: skip


def test_unknown_groups_and_states_of_a_later_version_do_no_harm(config: Config) -> None:
    rows = [[99, *GROUP_ROW[1:]], [*GROUP_ROW[:7], 1234, *GROUP_ROW[8:]]]
    report = ["9.0", [[0, 77, *SHARD_ROW[2:]]], rows, *REST]
    assert StatusReport.parse(["status-of", 1, *report]).shards == report[1]
    reply = reply_of(config, {2: report})
    assert [group[b"group"] for group in reply[b"groups"]] == [1, 2]
    assert {r[b"node"]: r[b"state"] for r in reply[b"groups"][0][b"replicas"]} == {2: b"unknown"}
    assert reply[b"shards"][0][b"state"] == b"unknown"


def test_a_long_reply_is_made_in_slices(config: Config) -> None:
    reports = {1: led_by(1, 4)}
    work = status_reply(
        config, registry_of(config), MapView(), Places(config), reports, SharedState(1, 2)
    )
    assert sum(1 for _ in work) > 2


def test_the_reply_has_the_table_all_groups_and_the_cross_group_rate(
    config: Config, shared: SharedState
) -> None:
    view, places = MapView(), Places(config)
    view.sharding = Sharding(1, table=b"4 1:9 3:19 1:16383", created=[[1]])
    places.take_created(view.sharding.created)
    shared.add_groups(3)
    shared.set_group(3, GroupCounter.STATE, GroupState.SERVING)
    shared.set_group(3, GroupCounter.DATA_BYTES, 77)
    shared.set_counter(0, Counter.KEYED_PER_SECOND, 40)
    shared.set_counter(0, Counter.CROSS_GROUP_PER_SECOND, 10)
    reports = dict.fromkeys((1, 2), local_report(shared))
    reply = reply_with(config, registry_of(config), view, places, reports, shared)
    assert [
        (row[b"slots"], row[b"slot_count"], row[b"data_bytes"]) for row in reply[b"groups"]
    ] == [
        (b"0-9,20-16383", 16374, 0),
        (b"", 0, 0),
        (b"10-19", 10, 77),
    ]
    assert (reply[b"keyed_per_second"], reply[b"cross_group_per_second"]) == (80, 20)


def three_nodes(
    up: set[int], unsettled: list[Placement], replacements: list[Replacement]
) -> Redundancy:
    groups = [Replicas(group, {1, 2, 3}, up) for group in (0, 1)]
    return Redundancy(groups[0], groups[1:], up, voters_of(groups, unsettled, replacements))


@pytest.mark.parametrize(
    ("up", "settled", "rebuilding"), [({1, 2, 3}, 1, 0), ({1, 2}, 0, 0), ({1, 3}, 0, -1)]
)
def test_a_replica_that_is_being_rebuilt_adds_no_tolerance(
    up: set[int], settled: int, rebuilding: int
) -> None:
    replicas = [1, 2, replica_id(3, 9)]

    def tolerance(unsettled: list[Placement], replacements: list[Replacement]) -> int:
        return min(each.spare for each in three_nodes(up, unsettled, replacements).voters)

    assert tolerance([], []) == tolerance([Placement(1, 9, replicas, [4], False)], []) == settled
    assert tolerance([Placement(1, 9, replicas, [], False)], []) == rebuilding
    assert tolerance([], [Replacement(3, 5, Phase.JOINING, [1])]) == rebuilding


def test_a_node_is_not_replaced_while_another_replica_of_its_group_is_rebuilt() -> None:
    up = {1, 2, 3}
    assert not three_nodes(up, [], []).replace_risk(2)
    rebuilding = three_nodes(up, [Placement(1, 9, [1, 2, replica_id(3, 9)], [], False)], [])
    assert "group 1 may have no quorum" in rebuilding.replace_risk(2)
    assert not rebuilding.replace_risk(3)


def test_a_zone_is_critical_until_the_voters_and_the_replicas_have_left_it(
    tmp_path: Path, shared: SharedState
) -> None:
    config = make_config(tmp_path, nodes=4, groups=1)
    plans = {node: NodePlan(node, zone) for node, zone in enumerate("aabc", 1)}
    for group in (SYSTEM_GROUP, 1):
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
    reports = dict.fromkeys(plans, local_report(shared))

    def critical(voters: tuple[int, ...], *, is_moved: bool) -> object:
        placement = Placement(1, 9, [1, 3, replica_id(4, 9)], [] if is_moved else [2], is_moved)
        view, places = MapView(layout=Layout(3, 0, {1: placement}, plans)), Places(config)
        places.take(view.layout, 9)
        shared.set_system_voters(voters)
        reply = reply_with(config, registry_of(config), view, places, reports, shared)
        assert reply[b"system_voters"] == [*voters]
        return reply[b"critical_zones"]

    assert critical((1, 2, 3, 4), is_moved=True) == [b"a"]
    assert critical((1, 3, 4), is_moved=False) == [b"a"]
    assert critical((1, 3, 4), is_moved=True) == []


@pytest.mark.parametrize(
    ("evicts", "any_key", "expires", "is_cache"),
    [(1, 1, 0, 1), (1, 0, 999, 1), (1, 0, 500, 0), (0, 1, 1000, 0)],
)
def test_a_node_is_a_cache_if_it_may_evict_nearly_all_keys(
    config: Config, shared: SharedState, evicts: int, any_key: int, expires: int, is_cache: int
) -> None:
    shared.set_counter(0, Counter.EVICTS, evicts)
    shared.set_counter(0, Counter.EVICTS_ANY_KEY, any_key)
    shared.set_group(1, GroupCounter.KEYS, 1000)
    shared.set_group(1, GroupCounter.EXPIRES, expires)
    reply = reply_of(config, {1: local_report(shared), 2: led_by(1, 4)})
    assert [row[b"is_cache"] for row in reply[b"nodes"]] == [is_cache, 0, 0]
