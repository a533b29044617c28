"""No node serves, and no data group logs an entry, before the feature level is at least 8."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator

import pytest

from rafter_core.features import FEATURE_LEVEL, FEATURE_LEVEL_MIN
from rafter_core.sessions.batch import Batch
from rafterd.cluster_map.records import RaiseLevel
from rafterd.cluster_map.system_group import SystemGroup
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.routing.requests import Request
from rafterd.shard.map import ShardMap
from tests.sim.scripted import ask, bring_back, hold_at, let_pass, scripted, send
from tests.sim.simulation import Cluster

OLD_LEVEL = FEATURE_LEVEL_MIN - 1
NO_LEVEL = "CLUSTERDOWN This node waits for the feature level"


@contextlib.contextmanager
def with_old_map(monkeypatch: pytest.MonkeyPatch, keeping: set[int]) -> Iterator[Cluster]:
    """Run a cluster whose map stays at an old level while a node of `keeping` leads it."""
    propose, ask_for_level = SystemGroup._propose, ShardMap._ask_for_level

    def propose_old(system, command, *rest):
        if isinstance(command, RaiseLevel) and system._config.node.id in keeping:
            if system._machine.state.feature_level:
                return
            command = RaiseLevel(OLD_LEVEL)
        propose(system, command, *rest)

    def ask_if_new(shard_map):
        if shard_map._boot.config.node.id not in keeping:
            ask_for_level(shard_map)

    monkeypatch.setattr(SystemGroup, "_propose", propose_old)
    monkeypatch.setattr(ShardMap, "_ask_for_level", ask_if_new)
    monkeypatch.setattr(Cluster, "_await_start", lambda cluster: let_pass(cluster, 3.0))
    with scripted() as cluster:
        assert cluster._levels() == {OLD_LEVEL}
        yield cluster


def stop(cluster: Cluster, number: int) -> None:
    cluster.nodes[number].is_kept_down = True
    cluster.nodes[number].kill()


def test_a_majority_raises_an_old_level_and_only_then_serves(monkeypatch):
    keeping = {1, 2, 3}
    with with_old_map(monkeypatch, keeping) as cluster:
        assert NO_LEVEL in ask(cluster, 1, "SET a 1")[0]
        stop(cluster, 3)
        waiting = send(cluster, 1, "BF.ADD filter a", "GET a")
        let_pass(cluster, 0.2)
        keeping.clear()
        assert waiting() == ["1", "None"]
        assert cluster.nodes[1]._shared.feature_level == FEATURE_LEVEL_MIN
        bring_back(cluster.nodes[3])
        let_pass(cluster, 5.0)
        assert cluster._levels() == {FEATURE_LEVEL}
        assert ask(cluster, 3, "BF.EXISTS filter a") == ["1"]


def test_a_leader_logs_nothing_before_it_knows_the_level(monkeypatch):
    keeping = {1, 2, 3}
    with with_old_map(monkeypatch, keeping) as cluster:
        ((leader, _term),) = cluster._leader(1)
        service = cluster.nodes[leader].shards[0].services.host.services[1]
        last_index = service.replica.node.last_index
        write = Request(Batch(1, 5, 1, 1, [[b"SET", b"a", b"1"]]), 1, 1, None)
        cluster.nodes[leader].shards[0].loop.call_soon(service.submit, write)
        let_pass(cluster, 1.0)
        assert service.replica.node.last_index == last_index
        keeping.clear()
        assert ask(cluster, leader, "GET a") == ["1"]


def test_an_upgraded_node_takes_the_map_from_an_older_leader_that_holds_it(monkeypatch):
    keeping = {1, 2, 3}
    monkeypatch.setattr("rafterd.shard.startup.FEATURE_LEVEL", FEATURE_LEVEL_MIN)  # as in 0.9.0
    with with_old_map(monkeypatch, keeping) as cluster:
        ((leader, _term),) = cluster._leader(SYSTEM_GROUP)
        upgraded = leader % 3 + 1
        keeping.remove(upgraded)
        monkeypatch.setattr("rafterd.shard.startup.FEATURE_LEVEL", FEATURE_LEVEL)
        cluster.nodes[upgraded].kill()
        cluster.nodes[upgraded].start()
        let_pass(cluster, 5.0)
        assert cluster._levels() == {FEATURE_LEVEL_MIN}
        assert ask(cluster, upgraded, "SET a 1") == ["OK"]


def test_a_new_cluster_that_holds_the_upgrade_serves_at_the_minimum(monkeypatch):
    hold_at(monkeypatch, FEATURE_LEVEL_MIN)
    with scripted(settings={"cluster.hold_upgrade": True}) as cluster:
        assert ask(cluster, 2, "BF.ADD filter a") == ["1"]
        assert cluster._levels() == {FEATURE_LEVEL_MIN}
