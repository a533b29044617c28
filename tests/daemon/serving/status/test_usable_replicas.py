"""Which replicas the status counts, and when a node that has started is ready."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_core.slices import finish
from rafter_kv.client.cluster_status import ClusterStatus, parse_status
from rafter_kv.tools.cli.diagnosis import diagnose, problems_of
from rafter_kv.tools.cli.quorum import groups_that_need, groups_without_quorum, survival_text
from rafter_transport.registry import Registry
from rafterd.cluster_map.places import Places
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.placement import pack_nodes, unpack_nodes
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.move_watch import MoveWatch
from rafterd.serving.status.replica_watch import ReplicaWatch
from rafterd.serving.status.status_report import local_report, status_reply
from rafterd.serving.status.usable_replicas import LAG_SECONDS
from rafterd.supervisor.health import readiness_checks
from tests.daemon.serving.kit import MapView
from tests.daemon.shard_kit import make_config


class Nodes:
    """Three nodes with groups 0 and 1, led by node 1. Node 3 has just started."""

    def __init__(self, directory: Path) -> None:
        self.config = make_config(directory, nodes=3, groups=1)
        self.shared = {node: SharedState(1, 1) for node in (1, 2, 3)}
        for shared in self.shared.values():
            shared.set_feature_level(FEATURE_LEVEL)
        self.broken: set[tuple[int, int]] = set()  # (from, to)
        self.watches = [*map(self._watch, self.shared)]
        self.watches[2].expect(1)
        self.vote(1, 2, 3)

    def _watch(self, node: int) -> ReplicaWatch:
        shared = self.shared[node]
        for group in (0, 1):
            shared.set_route(group, 1, 1)
            shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        parts: Any = SimpleNamespace(
            shared=shared,
            config=SimpleNamespace(node=SimpleNamespace(id=node)),
            gather=lambda then: finish(then(self.reports())),
        )
        replicas: Any = {
            group: SimpleNamespace(words=shared.group_words(group), voters=(1, 2, 3))
            for group in (0, 1)
        }
        peers: Any = SimpleNamespace(
            returns=0, is_silent=lambda other, _: (other, node) in self.broken
        )
        return ReplicaWatch(1, parts, replicas, peers)

    def vote(self, *voters: int) -> None:
        for shared in self.shared.values():
            shared.set_system_voters(voters)
            for group in (0, 1):
                shared.set_group(group, GroupCounter.VOTERS, pack_nodes(voters)[0])

    def second(self, *applied: int, group: int = 1) -> None:
        for shared, index in zip(self.shared.values(), applied, strict=True):
            shared.set_group(group, GroupCounter.APPLIED, index)
        for watch in self.watches:
            watch.housekeep()
        self.watches[2].tick()

    def reports(self) -> dict[int, list[Any]]:
        return {node: local_report(shared) for node, shared in self.shared.items()}

    def status(self, reports: dict[int, list[Any]] | None = None) -> ClusterStatus:
        config = self.config
        registry = Registry(1, {node: (at.host, at.port) for node, at in config.nodes.items()})
        reports = reports or self.reports()
        parts: Any = config, registry, MapView(), Places(config), reports, self.shared[1]
        return parse_status(finish(status_reply(*parts)))

    def is_ready(self) -> bool:
        checks = readiness_checks([], self.shared[3], [1], is_stopping=False)
        return not any(check.problem for check in checks)


@pytest.fixture
def nodes(tmp_path: Path) -> Nodes:
    return Nodes(tmp_path)


def test_a_replica_that_is_behind_counts_nowhere_until_it_has_caught_up(nodes: Nodes) -> None:
    nodes.shared[3].set_route(1, 0, 1)
    for _ in range(LAG_SECONDS):
        nodes.second(900, 900, 0)
    nodes.shared[3].set_route(1, 1, 1)
    nodes.second(900, 900, 500)
    status = nodes.status()
    assert not nodes.is_ready()
    assert problems_of(status) == ["group 1 lacks a replica", "node 3 is catching up in group 1"]
    nodes.shared[3].set_group(1, GroupCounter.LAG_SECONDS, 19)
    assert problems_of(nodes.status())[1] == "node 3 is catching up in group 1, 19 s behind"
    assert survival_text(status) == "does not survive the loss of node 1, 2"
    assert [groups_that_need(node, status, status) for node in (1, 2, 3)] == [[1], [1], []]
    nodes.second(900, 900, 900)
    assert nodes.is_ready()
    assert survival_text(nodes.status()) == "survives the loss of any node"


def test_bursts_of_writes_change_nothing_and_later_lag_leaves_a_node_ready(nodes: Nodes) -> None:
    for second in range(20):
        nodes.second(10_000 * second, 10_000 * second, 10_000 * max(0, second - 2))
        assert not problems_of(nodes.status())
    for _ in range(LAG_SECONDS):
        nodes.second(900_000, 900_000, 170_000)
    assert problems_of(nodes.status())
    assert nodes.is_ready()


def index(nodes: Nodes, *states: str) -> None:
    """Give each node an index that is built, building or failed, and let some time pass."""
    for shared, state in zip(nodes.shared.values(), states, strict=True):
        shared.set_group(1, GroupCounter.INDEXES_BUILT, int(state == "built"))
        shared.set_group(1, GroupCounter.INDEXES_FAILED, int(state == "failed"))
        shared.set_group(1, GroupCounter.INDEX_PERCENT, 40 * (state == "building"))
    for _ in range(LAG_SECONDS):
        nodes.second(9, 9, 9)


def test_a_replica_counts_nowhere_until_it_has_the_indexes_of_the_others(nodes: Nodes) -> None:
    index(nodes, "built", "built", "building")
    status = nodes.status()
    assert not nodes.is_ready()
    assert "node 3 is building search indexes in group 1" in problems_of(status)
    assert [groups_that_need(node, status, status) for node in (1, 2, 3)] == [[1], [1], []]
    index(nodes, "built", "built", "built")
    assert nodes.is_ready()
    assert not problems_of(nodes.status())


def test_an_index_that_no_replica_has_yet_delays_nothing(nodes: Nodes) -> None:
    index(nodes, "building", "building", "building")
    assert nodes.is_ready()
    assert not problems_of(nodes.status())


def test_a_node_that_cannot_build_an_index_is_ready_but_not_healthy(nodes: Nodes) -> None:
    index(nodes, "built", "built", "failed")
    assert nodes.is_ready()
    assert "node 3 cannot build a search index in group 1" in problems_of(nodes.status())
    assert survival_text(nodes.status()) == "does not survive the loss of node 1, 2"


@pytest.mark.parametrize(
    ("states", "broken", "stoppable"),
    [
        ("built failed failed", set(), [2, 3]),
        ("built built failed", set(), [1, 2, 3]),
        ("built building failed", set(), [2]),
        ("built failed failed", {(1, 3)}, [3]),
    ],
)
def test_a_failed_index_keeps_only_the_last_node_with_it_from_stopping(
    nodes: Nodes, states: str, broken: set[tuple[int, int]], stoppable: list[int]
) -> None:
    nodes.broken = broken
    index(nodes, *states.split())
    status = nodes.status()
    assert [n for n in (1, 2, 3) if 1 not in groups_that_need(n, status, status)] == stoppable


@pytest.mark.slow
@pytest.mark.parametrize(
    ("states", "is_allowed"),
    [
        ("built built building", False),
        ("built built built", True),
        ("built down building", True),
        ("built failed building", True),
        ("built built down", False),
        ("built built failed", True),
        ("failed built failed", False),
        ("building building building", True),
    ],
)
def test_a_move_from_node_2_to_3_waits_for_indexes(nodes: Nodes, states: str, is_allowed) -> None:
    index(nodes, *states.split())
    reports = {n: each for n, each in nodes.reports().items() if states.split()[n - 1] != "down"}
    watch = MoveWatch(lambda then: finish(then(reports)))
    leader: Any = SimpleNamespace(group=1, words=nodes.shared[1].group_words(1))
    assert not watch.allows(leader, 3, frozenset({2}))
    watch.housekeep()
    assert watch.allows(leader, 3, frozenset({2})) == is_allowed


def lag_in_group_0(nodes: Nodes) -> None:
    for _ in range(LAG_SECONDS):
        nodes.second(9, 9, 1, group=0)


@pytest.mark.parametrize(
    "fault",
    [
        lambda nodes: nodes.shared[3].set_counter(0, Counter.WAL_IS_DISK_FULL, 1),
        lambda nodes: nodes.shared[3].set_group(1, GroupCounter.SNAPSHOT_PERCENT, 100),
        lambda nodes: nodes.shared[3].set_group(1, GroupCounter.STATE, GroupState.STARTING),
        lambda nodes: nodes.shared[3].set_group(1, GroupCounter.STATE, GroupState.ABSENT),
        lambda nodes: nodes.vote(1, 2),
        lag_in_group_0,
    ],
)
def test_a_replica_that_could_not_serve_makes_the_others_critical(
    nodes: Nodes, fault: Callable[[Nodes], None]
) -> None:
    fault(nodes)
    assert survival_text(nodes.status()) == "does not survive the loss of node 1, 2"


@pytest.mark.parametrize(
    ("broken", "cut_off"),
    [({(1, 3), (3, 1)}, 3), ({(2, 1)}, 2), ({(2, 3)}, 3), ({(1, 2), (1, 3)}, 1)],
)
def test_an_idle_replica_behind_a_broken_link_does_not_count(
    nodes: Nodes, broken: set[tuple[int, int]], cut_off: int
) -> None:
    nodes.broken = broken
    for shared in nodes.shared.values():
        shared.set_group(0, GroupCounter.APPLIED, 9)
    for _ in range(2):
        nodes.second(9, 9, 9)
    status = nodes.status()
    assert f"node {cut_off} is cut off from another voter of group 1" in problems_of(status)
    assert [node for node in (1, 2, 3) if not groups_that_need(node, status, status)] == [cut_off]
    nodes.broken = set()
    nodes.second(9, 9, 9)
    assert survival_text(nodes.status()) == "survives the loss of any node"


def test_a_replica_that_has_just_started_counts_only_once_all_others_hear_it(nodes: Nodes) -> None:
    nodes.broken = {(3, 2)}
    nodes.second(9, 9, 9)
    status = nodes.status()
    assert problems_of(status) == ["group 1 lacks a replica"]
    assert groups_that_need(1, status, status) == [0, 1]


def test_the_only_voter_has_a_quorum_whatever_the_map_plans(nodes: Nodes) -> None:
    nodes.vote(1)
    del nodes.shared[2], nodes.shared[3]
    assert groups_without_quorum(nodes.status()) == []


def test_voters_that_do_not_fit_into_the_counters_are_unknown() -> None:
    voters = [1, 2, 3, 4, 5, 6, 7, 65535]
    assert unpack_nodes(*pack_nodes(voters)) == {*voters}
    assert unpack_nodes(*pack_nodes([*voters, 9])) == set()


def test_saturation_is_shown_but_fails_neither_health_nor_readiness(nodes: Nodes) -> None:
    nodes.second(9, 9, 9)
    assert diagnose(nodes.status()).verdict == "Healthy"
    words = nodes.shared[3].counter_words(0)
    words[Counter.BUSY_PERCENT], words[Counter.QUEUE_MS], words[Counter.IS_SATURATED] = 98, 200, 1
    found = diagnose(nodes.status())
    assert (found.verdict, problems_of(nodes.status()), nodes.is_ready()) == ("Saturated", [], True)
    assert found.warnings == [
        "shard 0 of node 3 is saturated: 98% busy, and commands queue 200 ms for a leader"
    ]
