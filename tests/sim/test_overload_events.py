"""Overload that meets migration, failover, blocking commands and silent clients."""

import pytest

from tests.sim.load import Application, charge_for_scripts, script
from tests.sim.scripted import ask, let_pass, scripted, send

COST = 0.02
WORK = [script(COST)]


@pytest.fixture(autouse=True)
def _costly_scripts(monkeypatch):
    charge_for_scripts(monkeypatch)


def begin_load(cluster, pipelines):
    """Queue more than the request timeout of work, and let that time pass."""
    loaders = Application(cluster, "loader")
    for _ in range(pipelines):
        loaders.send(WORK * 40)
    let_pass(cluster, 5)
    return loaders


def test_a_bulk_load_outlasts_a_migration():
    with scripted(nodes=1) as cluster:
        loaders = begin_load(cluster, 20)
        assert ask(cluster, 1, "RAFTER.RESHARD 2") == ["OK"]
        assert loaders.finish() == {"ok": 800}
        assert ask(cluster, 1, "GET done") == ["800"]


def test_a_bulk_load_outlasts_a_stall_that_is_shorter_than_the_timeout():
    with scripted(nodes=1) as cluster:
        loaders, disk = begin_load(cluster, 16), cluster.nodes[1].disk
        usual, disk.sync_seconds = disk.sync_seconds, (2.3, 2.3)
        let_pass(cluster, 1.5)
        disk.sync_seconds = usual
        assert loaders.finish() == {"ok": 640}


@pytest.mark.parametrize(
    "lines",
    [["CLIENT REPLY SKIP", "INCR sent"], ["CLIENT REPLY OFF", "INCR sent", "CLIENT REPLY ON"]],
    ids=["skip", "off and on"],
)
def test_a_command_without_a_reply_is_not_refused_early(lines):
    with scripted(nodes=1) as cluster:
        pool, patient = Application(cluster, "pool", 1.0), Application(cluster, "patient")
        pool.offer(WORK, 3 / COST, 3)
        patient.repeat(WORK, 4, clients=100)
        let_pass(cluster, 1)
        refused = send(cluster, 1, "CLIENT SETNAME pool-0", "INCR refused")
        ask(cluster, 1, "CLIENT SETNAME pool-0", *lines)
        assert refused()[1].startswith("BUSY")
        assert ask(cluster, 1, "GET sent") == ["1"]
        pool.finish()
        patient.finish()


def test_an_element_that_was_popped_for_a_closed_connection_returns_behind_any_queue():
    with scripted(nodes=1) as cluster:
        worker, loaders = Application(cluster, "worker", 0.2), Application(cluster, "loader")
        ask(cluster, 1, "RPUSH jobs first second")
        pop, disk = [(b"BLPOP", b"jobs", b"0")], cluster.nodes[1].disk
        worker.send(pop)
        let_pass(cluster, 0.1)
        usual, disk.sync_seconds = disk.sync_seconds, (0.4, 0.4)
        worker.send(pop)
        let_pass(cluster, 0.1)
        disk.sync_seconds = usual
        loaders.repeat(WORK, 4, clients=100)
        for _ in range(10):
            loaders.send(WORK * 40)
        crowd = Application(cluster, "crowd")
        crowd.offer(WORK, 1 / COST, 4)
        for each in worker, loaders, crowd:
            each.finish()
        assert ask(cluster, 1, "LPOP jobs") == ["second"]


def test_a_multiplexed_client_waits_beyond_the_timeout_for_one_long_transaction():
    with scripted() as cluster:
        owner = Application(cluster, "owner")
        owner.send([(b"MULTI",), *[script(0.5)] * 14, (b"EXEC",)])
        let_pass(cluster, 0.2)
        others = [send(cluster, node, *["INCR a"] * 12, gap_seconds=0.01) for node in cluster.nodes]
        assert sorted(int(reply) for each in others for reply in each()) == [*range(1, 37)]
        assert owner.finish() == {"ok": 16}


@pytest.mark.parametrize(
    "commands",
    [
        [(b"SET", b"a", b"x" * 5000)] * 2,
        [(b"SET", b"a", b"* item\r\n" * 2000)],
        [(b"RPUSH", b"a", *[b"* item\r\n" * 20] * 200)],
    ],
    ids=["two values", "lines of text", "many values"],
)
def test_large_values_make_no_long_pipeline(commands):
    with scripted(nodes=1) as cluster:
        loaders, other = begin_load(cluster, 8), Application(cluster, "other")
        other.send(commands)
        assert other.finish() == {"ok": len(commands)}
        assert other.longest_seconds < 0.6  # it has passed the loaders
        loaders.finish()


def test_errors_in_an_outage_shrink_no_window():
    with scripted(settings={"client.close_when_cut_off": False}) as cluster:
        reader = Application(cluster, "reader", node=1)
        for node in 2, 3:
            for loop in cluster.nodes[node].loops:
                loop.pause(60.0)
        reader.send([(b"GET", b"a")] * 60)
        assert reader.finish() == {"CLUSTERDOWN": 60}
        assert reader.longest_seconds < 9
