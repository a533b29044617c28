"""Real connections, routers and leaders past their capacity, in virtual time."""

from collections import Counter

import pytest

from tests.sim.load import GAVE_UP, Application, charge_for_scripts, script
from tests.sim.scripted import ask, let_pass, scripted

COST = 0.02
CAPACITY = 1 / COST
WORK = [script(COST)]
ACROSS = [script(COST, b"done", b"a", b"b")]
CHEAP = [(b"INCR", b"{done}other")]
LAYOUTS = pytest.mark.parametrize(
    ("layout", "work"),
    [
        pytest.param({"nodes": 1}, WORK, id="one node", marks=pytest.mark.quick),
        pytest.param({"shards": 2}, WORK, id="six routers"),
        pytest.param({"groups": 2}, WORK, id="one of two groups"),
        pytest.param({"groups": 2}, ACROSS, id="across groups"),
    ],
)


@pytest.fixture(autouse=True)
def _costly_scripts(monkeypatch):
    charge_for_scripts(monkeypatch)


@LAYOUTS
def test_a_bulk_load_only_takes_its_time(layout, work):
    with scripted(**layout) as cluster:
        loaders, other = Application(cluster, "loader"), Application(cluster, "other")
        for _ in range(12):
            loaders.send(work * 60)
        other.repeat(CHEAP, 14, pause_seconds=0.2)
        assert loaders.finish() == {"ok": 720}
        assert [*other.finish()] == ["ok"]
        assert ask(cluster, 1, "GET done") == ["720"]
        assert loaders.longest_seconds < 1.3 * 720 * COST


@LAYOUTS
def test_a_bulk_load_waits_even_if_its_first_batches_outlast_the_timeout(layout, work):
    slow = [script(0.1, b"done", b"a", b"b")] if work is ACROSS else [script(0.3)]
    with scripted(**layout) as cluster:
        loaders = Application(cluster, "loader")
        for _ in range(3):
            loaders.send(slow * 40)
        assert loaders.finish() == {"ok": 120}
        assert ask(cluster, 1, "GET done") == ["120"]


def test_a_bulk_load_waits_beyond_the_timeout_for_one_long_script():
    with scripted() as cluster:
        owner, loaders = Application(cluster, "owner"), Application(cluster, "loader")
        owner.send([script(4.8)])
        let_pass(cluster, 0.1)
        for _ in range(3):
            loaders.send([script(0)] * 40)
        assert owner.finish() == {"ok": 1}
        assert loaders.finish() == {"ok": 120}
        assert ask(cluster, 1, "GET done") == ["121"]


@pytest.mark.parametrize(
    "stop",
    [[(b"WATCH", b"w"), (b"UNWATCH",)], [(b"RPUSH", b"jobs", b"1"), (b"BLPOP", b"jobs", b"0")]],
    ids=["WATCH", "BLPOP"],
)
def test_a_long_pipeline_that_stops_on_its_way_only_waits(stop):
    with scripted(nodes=1) as cluster:
        loaders = Application(cluster, "loader")
        for _ in range(24):
            loaders.send([*WORK * 12, *stop] * 3)
        assert [*loaders.finish()] == ["ok"]


@LAYOUTS
def test_one_loader_delays_another_client_by_less_than_a_second(layout, work):
    with scripted(**layout) as cluster:
        loader, other = Application(cluster, "loader"), Application(cluster, "other")
        loader.send(work * 400)
        other.repeat(CHEAP, 8, pause_seconds=0.2)
        assert loader.finish() == {"ok": 400}
        assert [*other.finish()] == ["ok"]
        assert other.longest_seconds < 1


@LAYOUTS
def test_a_burst_is_served_at_capacity_and_ends(layout, work):
    with scripted(**layout) as cluster:
        pool = Application(cluster, "pool", timeout_seconds=1.0)
        pool.offer(work, 3 * CAPACITY, 7)  # its timeout is not known at first
        assert pool.offer(work, 3 * CAPACITY, 4)["ok"] > 0.7 * 4 * CAPACITY
        pool.offer(work, CAPACITY / 2, 2)
        assert [*pool.offer(work, CAPACITY / 2, 2)] == ["ok"]
        assert {*pool.finish()} == {"ok", "BUSY", GAVE_UP}


@pytest.mark.parametrize("work", [WORK, [(b"MULTI",), *WORK, (b"EXEC",)]], ids=["plain", "MULTI"])
def test_a_pool_is_refused_on_arrival_so_it_needs_few_connections(work):
    with scripted(nodes=1) as cluster:
        pool = Application(cluster, "pool", 1.0)
        pool.offer(work, 5 * CAPACITY, 5)
        before = Counter(pool.finish())
        let_pass(cluster, 1)
        ask(cluster, 1, "DEL done")
        opened = pool.opened
        pool.offer(work, 1.5 * CAPACITY, 2)
        pool.offer(work, 5 * CAPACITY, 3)
        outcomes = Counter(pool.finish()) - before
        assert {*outcomes} == {"ok", "BUSY"}
        assert pool.opened - opened < 100  # about 85, and 150 if requests queue before refusal
        assert ask(cluster, 1, "GET done") == [str(int(18 * CAPACITY) - outcomes["BUSY"])]


def test_a_first_batch_that_outlasts_the_timeout_leaves_no_outcome_in_doubt():
    with scripted(nodes=1) as cluster:
        crowd = Application(cluster, "crowd")
        for _ in range(24):
            crowd.send([script(0.4)])
        outcomes = crowd.finish()
        assert {*outcomes} <= {"ok", "BUSY"}
        assert ask(cluster, 1, "GET done") == [str(outcomes["ok"])]


def test_an_impatient_application_gets_no_other_refused():
    with scripted(nodes=1) as cluster:
        pool, patient = Application(cluster, "pool", 1.0), Application(cluster, "patient")
        pool.offer(WORK, 3 * CAPACITY, 4)
        patient.repeat(WORK, 4, clients=60)
        assert pool.offer(WORK, 3 * CAPACITY, 4)["BUSY"]
        assert [*patient.finish()] == ["ok"]
        pool.finish()


def test_a_client_that_sends_and_closes_is_served_while_its_application_is_refused():
    with scripted(nodes=1) as cluster:
        pool = Application(cluster, "pool", 1.0)
        pool.offer(WORK, 3 * CAPACITY, 4)
        for _ in range(50):
            pool.send([script(COST, b"sent")], reads=False)
        assert pool.offer(WORK, 3 * CAPACITY, 3)["BUSY"]
        pool.finish()
        assert ask(cluster, 1, "GET sent") == ["50"]


def test_a_patient_crowd_gets_no_error():
    with scripted(shards=2) as cluster:
        crowd = Application(cluster, "crowd")
        crowd.repeat(WORK, 7, clients=int(1.5 * CAPACITY))
        assert [*crowd.finish()] == ["ok"]


@LAYOUTS
def test_a_queue_longer_than_the_timeout_leaves_no_outcome_in_doubt(layout, work):
    with scripted(**layout) as cluster:
        crowd = Application(cluster, "crowd")
        crowd.repeat(work, 5, clients=int(8 * CAPACITY))
        outcomes = crowd.finish()
        assert {*outcomes} == ({"ok"} if work is ACROSS else {"ok", "BUSY"})
        assert ask(cluster, 1, "GET done") == [str(outcomes["ok"])]


def test_a_slow_disk_shrinks_no_window_or_batch():
    with scripted(nodes=1) as cluster:
        loader = Application(cluster, "loader")
        loader.send([script(0)] * 20)
        loader.finish()
        cluster.nodes[1].disk.sync_seconds = (0.3, 0.3)
        let_pass(cluster, 1)
        loader.send([script(0)] * 600 + CHEAP * 5000)
        assert loader.finish() == {"ok": 5620}
        assert 4 * 0.3 < loader.longest_seconds < 20 * 0.3
