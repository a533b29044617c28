"""A gateway hides the faults of nodes from its clients, and its own faults from everybody else."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import closing

import pytest

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.data.machine.machine import KeyValueMachine
from rafterd.serving.front import ClientFront
from rafterd.shard.founding import Founding
from tests.sim.campaign import run_seed
from tests.sim.gateways import GATEWAY, INVITED_AGAIN, SERVED, unfinished
from tests.sim.nodes import newest_map
from tests.sim.plans import PEER_PORT, host_of, quick, small, with_gateways
from tests.sim.scripted import ask, let_pass, scripted, send
from tests.sim.simulation import Cluster
from tests.sim.survivors import FAULTS, KINDS, Survivors, strike
from tests.support.scale import first_in_ci, scaled

OTHER = GATEWAY + 1
GATEWAY_FAULTS = "kill", "freeze", "power loss", "cut"
DELAY_SECONDS_MAX = 1.5
PROMPT_SECONDS = 0.1
TRANSFER = "MULTI", "DECR {a}", "INCR {b}", "EXEC"


# In the last, a repeated step of a transaction comes to wait behind its own lock.
@pytest.mark.parametrize("seed", [*first_in_ci(range(1, 1 + scaled(2, 30))), 200401])
def test_no_simulated_cluster_with_gateways_breaks_a_promise(seed: int) -> None:
    run = run_seed(seed, lambda plan: quick(small(with_gateways(plan))))
    assert not run.violation, f"{run.plan}\n{run.violation}"
    assert run.tally[SERVED]


@pytest.mark.parametrize("seed", range(scaled(1, 12)))
def test_no_kind_of_command_notices_a_fault_of_any_node(seed: int) -> None:
    with (
        scripted(groups=4, shards=1 + seed % 2, gateways=1, seed=seed) as cluster,
        closing(Survivors(cluster, GATEWAY, KINDS)) as clients,
    ):
        for number, fault in enumerate(FAULTS):
            clients.begin(2)
            let_pass(cluster, cluster.world.draw.uniform(0.003, 0.03))
            end_fault = strike(cluster.nodes[1 + (seed + number) % 3], fault)
            assert clients.faults() == [], fault
            end_fault()
            let_pass(cluster, 3.0)


def play_until(cluster: Cluster, clients: Survivors, is_done: Callable[[], bool]) -> None:
    """Keep the clients busy during a change, and for a round after it."""
    deadline, was_done = cluster.world.now + 60.0, False
    while not was_done:
        assert cluster.world.now < deadline
        was_done = is_done()
        clients.begin(1)
        assert clients.faults() == []
        let_pass(cluster, 0.3)


def test_clients_do_not_notice_that_slots_move_to_new_groups() -> None:
    with (
        scripted(nodes=1, gateways=1) as cluster,
        closing(Survivors(cluster, GATEWAY, KINDS)) as clients,
    ):
        clients.begin(1)
        assert clients.faults() == []
        assert ask(cluster, 1, "RAFTER.RESHARD 3") == ["OK"]
        play_until(cluster, clients, lambda: len(cluster.checks.ownership.table.groups) == 3)


def test_a_gateway_follows_an_exchange_of_all_nodes_even_if_it_stood_still_meanwhile() -> None:
    with (
        scripted(nodes=1, groups=2, gateways=2) as cluster,
        closing(Survivors(cluster, OTHER, KINDS)) as clients,
    ):
        strike_gateway(cluster, "freeze")
        let_pass(cluster, 15.0)
        assert ask(cluster, 1, f"RAFTER.NODE ADD {host_of(2)}:{PEER_PORT}")[0].startswith("[2,")
        new = cluster.nodes[2] = cluster._make_node(2)
        new.join(cluster.nodes[1])
        new.start()
        let_pass(cluster, 2.0)
        assert ask(cluster, 1, "RAFTER.NODE REMOVE 1") == ["OK"]

        def has_left() -> bool:
            state = newest_map(cluster.nodes)
            return state is not None and 1 not in state.nodes

        play_until(cluster, clients, has_left)
        cluster.nodes.pop(1).retire()
        thaw_gateway(cluster)
        let_pass(cluster, 25.0)
        play_until(cluster, clients, lambda: True)
        assert ask(cluster, GATEWAY, "INCR n") == ["1"]


def test_a_new_cluster_invites_no_gateway_while_its_nodes_refuse_clients(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with scripted(nodes=1, gateways=1) as cluster:
        monkeypatch.setattr(Founding, "_pods_obstacle", lambda _: "It needs all its pods")
        let_pass(cluster, 0.2)
        cluster.gateways[GATEWAY].restart()
        let_pass(cluster, 2.0)
        assert not cluster.gateways[GATEWAY].is_serving
        for level in (FEATURE_LEVEL, 0):
            with monkeypatch.context() as patch:
                patch.setattr(ClientFront, "feature_level", level)
                (reply,) = ask(cluster, 1, "RAFTER.NODE GATEWAY 1")
            assert "CLUSTERDOWN It needs all its pods" in reply
        monkeypatch.undo()
        let_pass(cluster, 2.0)
        assert ask(cluster, GATEWAY, "INCR n") == ["1"]


def test_a_gateway_waits_for_a_cluster_that_is_away() -> None:
    with (
        scripted(gateways=2) as cluster,
        closing(Survivors(cluster, GATEWAY, KINDS[:1])) as clients,
    ):
        play_until(cluster, clients, lambda: True)
        ends = [strike(node, "kill") for node in cluster.nodes.values()]
        cluster.gateways[OTHER].restart()
        let_pass(cluster, 30.0)
        for end_fault in ends:
            end_fault()
        let_pass(cluster, 20.0)
        play_until(cluster, clients, lambda: True)
        assert ask(cluster, OTHER, "GET pair") == ["4"]


def test_a_node_that_thaws_does_not_repeat_a_config_set_that_another_has_executed() -> None:
    with scripted(gateways=1) as cluster:
        shard = cluster.gateways[GATEWAY].shard
        assert shard is not None
        thaw = strike(cluster.nodes[shard.services._queries._nodes[0]], "freeze")
        for value in (500, 700):
            assert ask(cluster, GATEWAY, f"CONFIG SET timeout {value}") == ["OK"]
        thaw()
        let_pass(cluster, 3.0)
        assert ask(cluster, GATEWAY, "CONFIG GET timeout") == ["[b'timeout', b'700']"]


def test_the_status_does_not_wait_long_for_a_frozen_first_node() -> None:
    with scripted(gateways=1) as cluster:
        shard = cluster.gateways[GATEWAY].shard
        assert shard is not None
        strike(cluster.nodes[shard.services._queries._nodes[0]], "freeze")
        began_seconds = cluster.world.now
        assert "nodes" in ask(cluster, GATEWAY, "RAFTER.STATUS")[0]
        assert cluster.world.now - began_seconds < DELAY_SECONDS_MAX


def count_kept_results(cluster: Cluster) -> int:
    return sum(
        len(session.results)
        for group in cluster._groups()
        for replica in cluster.live_replicas(group).values()
        if isinstance(replica.machine, KeyValueMachine)
        for _, session in replica.machine._sessions.items()
    )


def test_nodes_keep_no_results_for_an_idle_gateway_whose_sessions_go_on(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("rafterd.shard.gateway.host.ACKNOWLEDGE_SECONDS", 1)
    with scripted(nodes=1, groups=4, gateways=1) as cluster:
        before = count_kept_results(cluster)
        for count in (1, 2):
            replies = ask(cluster, GATEWAY, "INCR n", *TRANSFER)
            assert (replies[0], replies[-1]) == (f"{count}", f"[-{count}, {count}]")
            assert count_kept_results(cluster) > before
            let_pass(cluster, 4.0)
            assert count_kept_results(cluster) == before


def strike_gateway(cluster: Cluster, fault: str) -> None:
    gateway = cluster.gateways[GATEWAY]
    if fault == "cut":
        cluster.faults._separate([gateway.host], [node.host for node in cluster.nodes.values()])
    elif fault == "freeze":
        for loop in gateway.loops:
            loop.pause(1e6)
    elif fault == "power loss":
        gateway.lose_power()
    else:
        gateway.kill()


def thaw_gateway(cluster: Cluster) -> None:
    for loop in cluster.gateways[GATEWAY].loops:
        loop.resume()


def within(cluster: Cluster, seconds: float, wait: Callable[[], list[str]]) -> list[str]:
    """Return replies, which must arrive in so much virtual time."""
    start = cluster.world.now
    replies = wait()
    assert cluster.world.now - start <= seconds
    return replies


def count_locked_groups(cluster: Cluster) -> int:
    return sum(
        isinstance(replica.machine, KeyValueMachine) and bool(replica.machine.holds)
        for group in cluster._groups()
        for replica in cluster.live_replicas(group).values()
    )


@pytest.mark.parametrize("fault", GATEWAY_FAULTS)
def test_the_keys_that_a_lost_gateway_has_locked_are_free_in_about_a_second(fault: str) -> None:
    with scripted(nodes=1, groups=4, gateways=2) as cluster:
        assert ask(cluster, GATEWAY, *TRANSFER)[-1] == "[-1, 1]"
        let_pass(cluster, 0.5)
        send(cluster, GATEWAY, *TRANSFER)
        deadline = cluster.world.now + 1.0
        while not count_locked_groups(cluster):
            assert cluster.world.now < deadline
            let_pass(cluster, 1e-4)
        strike_gateway(cluster, fault)
        assert within(cluster, PROMPT_SECONDS, send(cluster, OTHER, "INCR {a}other")) == ["1"]
        replies = within(cluster, DELAY_SECONDS_MAX, send(cluster, OTHER, *TRANSFER))
        assert replies[-1] in ("[-2, 2]", "[-3, 3]")
        within(cluster, PROMPT_SECONDS, send(cluster, OTHER, *TRANSFER))


@pytest.mark.parametrize("fault", GATEWAY_FAULTS)
def test_the_waiters_of_a_lost_gateway_delay_others_once_and_take_nothing(fault: str) -> None:
    with scripted(nodes=1, gateways=2) as cluster:
        for key in ("jobs", "jobs", "jobs", "mails"):
            send(cluster, GATEWAY, f"BLPOP {key} 0")
        let_pass(cluster, 0.2)
        strike_gateway(cluster, fault)
        limits = ("jobs", DELAY_SECONDS_MAX), ("jobs", PROMPT_SECONDS), ("mails", PROMPT_SECONDS)
        for key, seconds in limits:
            popped = send(cluster, OTHER, f"BLPOP {key} 0")
            let_pass(cluster, 0.05)
            assert ask(cluster, 1, f"RPUSH {key} one") == ["1"]
            assert within(cluster, seconds, popped) == [f"[b'{key}', b'one']"]


@pytest.mark.parametrize("fault", GATEWAY_FAULTS)
def test_a_lost_gateway_delays_changes_of_users_once(fault: str) -> None:
    with scripted(nodes=1, gateways=2) as cluster:
        strike_gateway(cluster, fault)
        for name, seconds in ("alice", DELAY_SECONDS_MAX), ("bob", 3 * PROMPT_SECONDS):
            change = send(cluster, 1, f"ACL SETUSER {name} on >secret")
            assert within(cluster, seconds, change) == ["OK"]
            assert ask(cluster, OTHER, f"AUTH {name} secret") == ["OK"]


def test_a_gateway_that_reaches_only_some_nodes_refuses_a_deleted_user() -> None:
    with scripted(gateways=1) as cluster:
        assert ask(cluster, 1, "ACL SETUSER app on >secret") == ["OK"]
        leader, _ = cluster.nodes[1].shards[0].boot.shared.newest_route(0)
        cluster.faults._separate([cluster.gateways[GATEWAY].host], [cluster.nodes[leader].host])
        assert ask(cluster, leader, "ACL DELUSER app") == ["1"]
        assert "WRONGPASS" in ask(cluster, GATEWAY, "AUTH app secret")[0]


def test_a_gateway_whose_id_was_taken_while_it_stood_still_gets_another(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with scripted(nodes=1, gateways=2) as cluster:
        frozen = cluster.gateways[GATEWAY].shard
        assert frozen is not None
        strike_gateway(cluster, "freeze")
        let_pass(cluster, 20.0)
        with monkeypatch.context() as patch:
            taken = [frozen.boot.config.node.id] * (1 << 15)
            patch.setattr("rafterd.cluster_map.node_requests.GUEST_IDS", taken)
            cluster.gateways[OTHER].restart()
            let_pass(cluster, 1.0)
        thaw_gateway(cluster)
        let_pass(cluster, 3.0)
        assert cluster.world.tally[INVITED_AGAIN] == 1
        assert [*unfinished(cluster.gateways, [cluster.nodes[1]])] == []
        assert [ask(cluster, each, "INCR n") for each in (GATEWAY, OTHER)] == [["1"], ["2"]]
