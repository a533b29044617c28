"""A replica that has stored its log, but not applied it, does not get to lead."""

from __future__ import annotations

from collections.abc import Callable, Iterator

import pytest

from rafter_core.slices import WAITING, Work
from rafterd.multiraft.leaders.leadership import PATIENCE_SECONDS, SETTLED_SECONDS, Leadership
from tests.sim.idle import kill
from tests.sim.scripted import ask, bring_back, let_pass, scripted, send
from tests.sim.simulation import Cluster

PREFERRED = 2


@pytest.fixture
def cluster() -> Iterator[Cluster]:
    with scripted() as running:
        assert ask(running, 1, f"RAFTER.LEAD 1 {PREFERRED}") == ["OK"]
        yield running


def leader(cluster: Cluster) -> int:
    [(node, _)] = cluster._leader(1)
    return node


def on(cluster: Cluster, node: int, action: Callable[[Leadership], object]) -> None:
    shard = cluster.nodes[node].shards[0]
    shard.loop.enter(lambda: action(shard.services.host.leadership))


def fall_behind(cluster: Cluster, node: int) -> Callable[[], None]:
    """Keep a replica from applying a write, until the result is called."""
    is_held = True

    def work() -> Work:
        while is_held:
            yield WAITING

    def catch_up() -> None:
        nonlocal is_held
        is_held = False
        on(cluster, node, lambda own: own.engine.slices.wake())

    on(cluster, node, lambda own: own.engine.read_slowly(own.engine.replicas[1], work()))
    assert ask(cluster, leader(cluster), "SET key value") == ["OK"]
    let_pass(cluster, 3)
    return catch_up


def test_a_group_returns_only_once_its_preferred_leader_has_applied_the_log(
    cluster: Cluster,
) -> None:
    kill(cluster, cluster.nodes[PREFERRED])
    let_pass(cluster, 5)
    bring_back(cluster.nodes[PREFERRED])
    let_pass(cluster, 3)
    catch_up, before = fall_behind(cluster, PREFERRED), cluster._leader(1)
    let_pass(cluster, 2 * SETTLED_SECONDS)
    assert cluster._leader(1) == before
    catch_up()
    let_pass(cluster, 3)
    assert leader(cluster) == PREFERRED


def test_a_manual_transfer_waits_for_its_target(cluster: Cluster) -> None:
    catch_up = fall_behind(cluster, 1)
    assert "TIMEOUT" in ask(cluster, 3, "RAFTER.LEAD 1 1")[0]
    reply = send(cluster, 3, "RAFTER.LEAD 1 1")
    let_pass(cluster, 1)
    assert leader(cluster) == PREFERRED
    catch_up()
    assert reply() == ["OK"]


@pytest.mark.parametrize("behind", [(1,), (1, 3)])
def test_a_node_that_stops_hands_over_to_the_least_lag(
    cluster: Cluster, behind: tuple[int, ...]
) -> None:
    for node in behind:
        fall_behind(cluster, node)
    [(_, term)] = cluster._leader(1)
    on(cluster, PREFERRED, Leadership.begin_stop)
    let_pass(cluster, 4)
    assert cluster._leader(1) == [(3, term + 1)]


def test_a_leader_whose_replica_moves_waits_only_so_long(cluster: Cluster) -> None:
    fall_behind(cluster, 1)
    fall_behind(cluster, 3)
    chosen: list[int] = []
    replica = cluster.live_replicas(1)[PREFERRED]
    for _ in range(5):
        on(cluster, PREFERRED, lambda own: chosen.append(own.choose_successor(replica, (1, 3))))
        let_pass(cluster, 0.3 * PATIENCE_SECONDS)
    assert chosen == [0, 0, 0, 0, 3]


def test_a_replica_that_is_elected_while_it_lags_passes_the_group_on(cluster: Cluster) -> None:
    fall_behind(cluster, 3)  # it has the first turn after a crash
    [(_, term)] = cluster._leader(1)
    on(cluster, PREFERRED, lambda own: own.engine.for_each(lambda r: r.node.transfer_leadership(3)))
    let_pass(cluster, 0.1)
    kill(cluster, cluster.nodes[PREFERRED])
    assert ask(cluster, 1, "SET key other") == ["OK"]
    assert cluster._leader(1) == [(1, term + 2)]
