"""CLIENT LIST and the metrics say what clients wait for."""

import re

import pytest

from rafterd.serving.status.leader_moves import MOVES_MAX
from rafterd.serving.status.wait_sampler import CONNECTIONS_MAX
from rafterd.supervisor.metrics import NodeCollector
from tests.sim.scripted import ask, let_pass, scripted, send


def waits(cluster, node):
    """Return the reasons of a node's other clients, by their last command."""
    (lines,) = ask(cluster, node, "CLIENT LIST")
    return dict(re.findall(r" cmd=(\w+) .* wait=(\w+)$", lines, re.MULTILINE))


def metric(cluster, node, name):
    front = cluster.nodes[node].shards[0].services.front
    families = NodeCollector(front._config, front._shared, list).collect()
    (family,) = [each for each in families if each.name == name]
    return {each.labels["reason"]: each.value for each in family.samples if each.value}


@pytest.mark.quick
def test_paused_blocked_and_idle_clients_are_told_apart():
    with scripted(nodes=1) as cluster:
        popped = send(cluster, 1, "BLPOP list 3")
        idle = send(cluster, 1, "PING", "PING", gap_seconds=2.0)
        let_pass(cluster, 0.1)
        ask(cluster, 1, "CLIENT PAUSE 60000 WRITE")
        written = send(cluster, 1, "SET a 1")
        let_pass(cluster, 1.0)
        assert waits(cluster, 1) == {
            "blpop": "blocking_command",
            "ping": "none",
            "NULL": "client_pause",
        }
        assert "wait=" not in ask(cluster, 1, "CLIENT INFO")[0]
        ask(cluster, 1, "CLIENT UNPAUSE")
        assert (written(), idle(), popped()) == (["OK"], ["PONG"] * 2, ["None"])
        seconds = metric(cluster, 1, "rafter_client_wait_seconds")
        assert seconds["blocking_command"] == pytest.approx(3, abs=0.25)
        assert seconds["client_pause"] == pytest.approx(1, abs=0.25)


def test_samples_of_a_crowd_add_up_to_its_waiting_time():
    with scripted(nodes=1) as cluster:
        count = 2 * CONNECTIONS_MAX + 5
        for popped in [send(cluster, 1, "BLPOP list 3") for _ in range(count)]:
            popped()
        seconds = metric(cluster, 1, "rafter_client_wait_seconds")
        assert seconds["blocking_command"] == pytest.approx(3 * count, rel=0.1)


def test_a_lost_group_shows_in_the_clients_that_need_it():
    with scripted(replication=1, groups=3) as cluster:  # b, c and a are in the groups 1, 2 and 3
        nodes = cluster.nodes
        lost = next(each for each in nodes if 3 in nodes[each].shards[0].services.host.services)
        node = lost % 3 + 1
        ask(cluster, node, "MSET a 1 b 2 c 3")
        nodes[lost].is_kept_down = True
        nodes[lost].kill()
        sent = [send(cluster, node, line) for line in ("GET a", "MSET a 4 b 5")]
        let_pass(cluster, 0.05)
        sent.append(send(cluster, node, "INCR b"))
        let_pass(cluster, 0.15)
        assert waits(cluster, node) == {
            "get": "no_leader",
            "mset": "cross_group",
            "incr": "key_lock",
        }
        for each in sent:
            each()
        assert metric(cluster, node, "rafter_client_wait_seconds")["no_leader"] > 1


def test_refusals_are_counted_by_reason():
    with scripted() as cluster:
        cluster.nodes[3].is_kept_down = True
        cluster.nodes[3].kill()
        let_pass(cluster, 3.0)
        moves = [send(cluster, 1, "RAFTER.LEAD 1 3") for _ in range(MOVES_MAX + 2)]
        assert sum(each()[0].startswith("BUSY") for each in moves) == 2
        ask(cluster, 1, "INFO")  # which publishes the counts
        assert metric(cluster, 1, "rafter_busy_replies") == {"request_limit": 2}
