"""Early refusals: when they begin and end, and what may happen to a connection meanwhile."""

import asyncio
import contextlib

import pytest

from rafter_kv.server.connection.reply_queue import ReplyQueue
from rafter_kv.version import CLIENT_NAME
from rafterd.shard import data_groups
from tests.nemesis.clients import Connection
from tests.sim.load import GAVE_UP, Application, charge_for_scripts, script
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, let_pass, scripted

COST = 0.02
WORK = [script(COST)]
INCR = (b"INCR", b"sent")


@pytest.fixture(autouse=True)
def _costly_scripts(monkeypatch):
    charge_for_scripts(monkeypatch)


@contextlib.contextmanager
def saturated(cluster, timeout_seconds=1.0):
    """Keep a queue that is longer than the known timeout of the application "pool"."""
    pool, patient = Application(cluster, "pool", timeout_seconds), Application(cluster, "patient")
    patient.repeat(WORK, 5, clients=70)
    let_pass(cluster, 1)
    assert pool.offer(WORK, 20, 2.5)["BUSY"]
    yield pool
    pool.finish()
    patient.finish()
    let_pass(cluster, 2)


def as_pool(cluster, talk):
    """Return the result of `talk` on a new connection of the pool."""

    async def run():
        address = cluster.nodes[1].host, CLIENT_PORT
        with contextlib.closing(await Connection.open(address)) as connection:
            connection.send([(b"CLIENT", b"SETNAME", b"pool-0")])
            await connection.receive(5.0)
            return await talk(connection)

    task = cluster._make_loop("pool").create_task(run())
    cluster.world.wait(20.0, task.done)
    return task.result()


@pytest.mark.quick
def test_one_stall_gets_no_client_without_a_timeout_refused_later():
    with scripted(nodes=1) as cluster:
        web, workers = Application(cluster, "proxy", 0.5), Application(cluster, "proxy")
        disk = cluster.nodes[1].disk
        usual, disk.sync_seconds = disk.sync_seconds, (1.5, 1.5)
        web.offer([INCR], 10, 0.8)
        disk.sync_seconds = usual
        assert web.finish() == {GAVE_UP: 8}
        let_pass(cluster, 3.5)
        workers.repeat(WORK, 3, clients=60)
        assert [*workers.finish()] == ["ok"]


def test_a_long_burst_is_refused_in_time_although_no_client_times_out_any_more():
    with scripted(nodes=1) as cluster:
        pool = Application(cluster, "pool", 1.0)
        pool.offer(WORK, 2 / COST, 7)
        assert {*pool.offer(WORK, 2 / COST, 9)} == {"ok", "BUSY"}
        pool.finish()


@pytest.mark.parametrize(("name", "is_refused"), [(b"pool", True), (CLIENT_NAME, False)])
def test_our_own_client_is_not_refused_however_often_it_times_out(name, is_refused):
    with scripted(nodes=1) as cluster:
        Application(cluster, "patient").repeat(WORK, 5, clients=70)
        let_pass(cluster, 1)
        outcomes = Application(cluster, "any", 1.0).offer(
            [(b"CLIENT", b"SETNAME", name), *WORK], 20, 2.5
        )
        assert outcomes[GAVE_UP]
        assert bool(outcomes["BUSY"]) == is_refused


def test_a_client_that_sends_twice_and_closes_is_served_while_refusals_wait():
    async def talk(connection):
        connection.send([INCR])
        await asyncio.sleep(0.045)
        connection.send([INCR])
        await asyncio.sleep(0.045)

    with scripted(nodes=1) as cluster:
        with saturated(cluster) as pool:
            pool.repeat(WORK, 1.5, clients=200)
            for _ in range(8):
                as_pool(cluster, talk)
        assert ask(cluster, 1, "GET sent") == ["16"]


def test_a_client_that_sends_a_long_pipeline_and_closes_is_served():
    with scripted(nodes=1) as cluster:
        with saturated(cluster) as pool:
            pool.send([script(0, b"sent")] * 40, reads=False)
        assert ask(cluster, 1, "GET sent") == ["40"]


def test_a_long_pipeline_whose_client_waits_is_refused_before_its_timeout():
    async def talk(connection):
        connection.send([script(0)] * 40)
        return await connection.receive(1.0)

    with scripted(nodes=1) as cluster, saturated(cluster):
        assert str(as_pool(cluster, talk)).startswith("BUSY")


def test_a_client_with_a_short_timeout_has_time_to_close():
    async def talk(connection):
        connection.send([(b"SELECT", b"0"), INCR])
        await asyncio.sleep(0.07)

    with scripted(nodes=1) as cluster:
        with saturated(cluster, 0.25):
            for _ in range(8):
                as_pool(cluster, talk)
        assert ask(cluster, 1, "GET sent") == ["8"]


@pytest.mark.parametrize("waits", [True, False], ids=["waits", "has closed"])
def test_a_connection_that_is_drained_loses_no_request_that_was_kept_for_refusal(waits):
    async def talk(connection):
        address = cluster.nodes[1].host, CLIENT_PORT
        with contextlib.closing(await Connection.open(address)) as operator:
            connection.send([(b"CLIENT", b"ID")])
            kill = (b"CLIENT", b"KILL", b"ID", b"%d" % await connection.receive(5.0))
            connection.send([INCR])
            if not waits:
                connection.close()
            await asyncio.sleep(0.07)
            operator.send([kill])
            assert await operator.receive(5.0) == 1
        if waits:
            assert str(await connection.receive(5.0)).startswith("BUSY")

    with scripted(nodes=1) as cluster:
        with saturated(cluster):
            as_pool(cluster, talk)
        assert ask(cluster, 1, "EXISTS sent") == ["0" if waits else "1"]


@pytest.mark.interpreted
@pytest.mark.parametrize("first", [WORK, [INCR]], ids=["after a backlog", "from the start"])
def test_a_burst_that_waits_for_turns_and_not_for_its_leader_is_served_and_ends(monkeypatch, first):
    """The router's queue stays short, and no batch is full."""
    begin_slot = ReplyQueue.begin_slot

    def begin_slowly(replies, connection, commands, request_bytes):
        if commands == [[*INCR]]:
            data_groups.log_script(0, 0.01)  # takes that much virtual time
        return begin_slot(replies, connection, commands, request_bytes)

    monkeypatch.setattr(ReplyQueue, "begin_slot", begin_slowly)
    with scripted(nodes=1) as cluster:
        pool = Application(cluster, "pool", 1.0)
        pool.offer(first, 3 / COST, 4)
        pool.offer([INCR], 200, 4)
        assert GAVE_UP not in pool.offer([INCR], 200, 4)
        outcomes = pool.offer([INCR], 200, 4)  # the refusals have settled
        assert GAVE_UP not in outcomes
        assert outcomes["ok"] > 0.98 * 400
        pool.offer([INCR], 50, 2)
        assert [*pool.offer([INCR], 50, 2)] == ["ok"]
        pool.finish()
