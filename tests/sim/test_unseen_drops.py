"""A write is dropped only if its client is told, or has closed after waiting for its reply."""

import asyncio

import pytest

from rafter_kv.data.machine.steps import TRANSACTION
from tests.daemon.fakes import FakeConnection
from tests.sim.load import (
    GAVE_UP,
    Application,
    charge_for_commands,
    charge_for_scripts,
    make_long,
)
from tests.sim.outages import (
    FAR,
    LONG_SECONDS,
    NEAR,
    SHORT_SECONDS,
    Client,
    failover,
    freeze,
    lengths,
    push,
    roles,
    talk_to,
)
from tests.sim.plans import quick, small, with_senders
from tests.sim.scripted import ask, let_pass, scripted
from tests.sim.senders import JUDGED
from tests.sim.simulation import Simulation

TIMEOUT = {"client.request_timeout_seconds": 1}


def count_without_replies(cluster, node, count, pause_seconds, keys=(b"events",)):
    """Begin to send INCRs under CLIENT REPLY OFF. Returns the task."""

    async def talk(connection):
        connection.send([(b"CLIENT", b"REPLY", b"OFF")])
        for _ in range(count):
            connection.send([(b"INCR", key) for key in keys])
            await asyncio.sleep(pause_seconds)
        connection.send([(b"CLIENT", b"REPLY", b"ON")])
        return await connection.receive(60.0)

    return talk_to(cluster, node, talk)


@pytest.mark.interpreted
@pytest.mark.parametrize("groups", [1, 2])
def test_a_client_without_replies_loses_nothing_behind_a_long_command(monkeypatch, groups):
    charge_for_scripts(monkeypatch)
    make_long(monkeypatch, b"LPUSH", 3.0)
    with scripted(nodes=1, groups=groups, settings=TIMEOUT) as cluster:
        cluster.nodes[1].disk.sync_seconds = (0.03, 0.03)
        collectors = [count_without_replies(cluster, 1, 200, 0.02, (FAR, NEAR)) for _ in range(2)]
        let_pass(cluster, 0.3)
        assert ask(cluster, 1, "LPUSH {b}long x") == ["1"]
        cluster.world.wait(60.0, lambda: all(each.done() for each in collectors))
        assert [each.result() for each in collectors] == [b"OK"] * 2
        assert ask(cluster, 1, "GET a", "GET b") == ["400", "400"]


@pytest.mark.interpreted
def test_a_backlog_refuses_only_the_clients_that_are_told(monkeypatch):
    charge_for_scripts(monkeypatch)
    charge_for_commands(monkeypatch, HSET=0.05)
    with scripted(nodes=1, settings=TIMEOUT) as cluster:
        crowd, sender = Application(cluster, "crowd"), Application(cluster, "sender")
        collector = count_without_replies(cluster, 1, 6, 1.0)
        for _ in range(12):
            crowd.offer([(b"HSET", b"load", b"a", b"b")], 60, 0.5)
            sender.send([push(FAR)], reads=False)
        assert crowd.finish()["BUSY"] > 0
        cluster.world.wait(60.0, collector.done)
        assert ask(cluster, 1, "GET events", "LLEN b") == ["6", "12"]


@pytest.mark.interpreted
def test_nothing_runs_behind_the_refused_write_of_a_client_that_has_closed(monkeypatch):
    charge_for_scripts(monkeypatch)
    charge_for_commands(monkeypatch, HSET=0.05)
    with scripted(nodes=1, groups=2) as cluster:
        # These are older than the pool's first timeout, so they are refused only once they close.
        clients = [Client(cluster, 1) for _ in range(10)]
        for number, client in enumerate(clients):
            client.send(f"CLIENT SETNAME pool-{number}")
        pool, crowd = Application(cluster, "pool", 0.5), Application(cluster, "crowd")
        load = [(b"HSET", FAR, b"a", b"b")]
        crowd.repeat(load, 10.0, clients=30)
        pool.offer(load, 20, 3.0)
        for number, client in enumerate(clients):
            client.send(f"INCR {{b}}{number}")
            let_pass(cluster, 0.01)
            client.send(f"INCR {{a}}{number}")  # its group is idle
            pool.offer(load, 20, 0.5)
            client.close()
        crowd.finish()
        assert pool.finish()[GAVE_UP] > 0
        assert not any(b"BUSY" in client.received for client in clients)
        found = {tuple(ask(cluster, 1, f"GET {{b}}{at}", f"GET {{a}}{at}")) for at in range(10)}
        assert ("None", "None") in found
        assert ("None", "1") not in found


def test_a_client_without_replies_is_disconnected_when_an_outage_fails_its_write():
    with scripted(settings=TIMEOUT) as cluster:
        with failover(cluster) as node:
            client = Client(cluster, node)
            client.send("CLIENT REPLY OFF\r\nRPUSH b first")
            let_pass(cluster, 2.0)
            assert client.is_closed
        assert lengths(cluster, node) == [0, 0]


@pytest.mark.parametrize("groups", [1, 2])
def test_nothing_runs_behind_a_write_that_an_outage_has_failed_unseen(groups):
    with scripted(groups=groups, settings=TIMEOUT) as cluster:
        with failover(cluster) as node:
            sender = Application(cluster, "sender", node=node)
            sender.send([push(FAR), *[(b"LLEN", FAR)] * 400, push(NEAR)], reads=False)
        sender.finish()
        let_pass(cluster, 20.0)
        assert lengths(cluster, node) == [0, 0]


@pytest.mark.parametrize("groups", [1, 2])
def test_no_message_is_published_behind_a_write_that_has_failed_unseen(groups):
    with scripted(groups=groups, settings=TIMEOUT) as cluster, failover(cluster) as node:
        subscriber, client = Client(cluster, node), Client(cluster, node)
        subscriber.send("SUBSCRIBE jobs")
        let_pass(cluster, 0.05)
        client.send("CLIENT REPLY OFF\r\nRPUSH b first\r\nPUBLISH jobs pushed")
        let_pass(cluster, 2.0)
        assert client.is_closed
        assert not subscriber.is_closed
        assert b"jobs" in subscriber.received
        assert b"pushed" not in subscriber.received


def test_the_error_of_a_script_is_no_failure_of_the_server():
    with scripted(nodes=1) as cluster:
        client = Client(cluster, 1)
        client.send("CLIENT REPLY OFF\r\nEVAL \"return redis.error_reply('BUSY worker')\" 0")
        let_pass(cluster, 0.5)
        client.send("INCR later")
        let_pass(cluster, 0.5)
        assert ask(cluster, 1, "GET later") == ["1"]


@pytest.mark.parametrize("seconds", [SHORT_SECONDS, LONG_SECONDS])
@pytest.mark.parametrize("is_leader", [False, True])
def test_a_standstill_drops_nothing_of_the_clients_that_do_not_wait(is_leader, seconds):
    with scripted() as cluster:
        frozen, other = roles(cluster, is_leader)
        staying, leaving, sender = (Client(cluster, frozen) for _ in range(3))
        for each in staying, leaving:
            each.send("CLIENT REPLY OFF")
        let_pass(cluster, 1.0)
        freeze(cluster, frozen, seconds)
        unaccepted = Client(cluster, frozen)
        unaccepted.send("CLIENT REPLY OFF")
        for name, each in ("a", staying), ("b", leaving), ("c", unaccepted), ("d", sender):
            each.send(f"INCR {name}\r\nINCR {name}")
        sender.close()
        let_pass(cluster, 0.5)
        leaving.close()
        unaccepted.close()
        let_pass(cluster, seconds + 3)
        assert ask(cluster, other, *[f"GET {name}" for name in "abcd"]) == ["2"] * 4
        assert not staying.is_closed


@pytest.mark.parametrize("is_leader", [False, True])
def test_a_leader_refuses_a_batch_that_ends_inside_a_transaction(is_leader):
    with scripted() as cluster:
        node, _ = roles(cluster, is_leader)
        shard, slot = cluster.nodes[node].shards[0], FakeConnection().slot(3)
        commands = [[b"INCR", b"before"], [TRANSACTION, b"2"], [b"INCR", b"half"]]

        def submit():
            for position, command in enumerate(commands):
                shard.services.front.submit(1, command, True, slot, position)

        cluster.nodes[node].loops[0].enter(submit)
        let_pass(cluster, 0.5)
        assert all("only a part of a transaction" in each for each in slot.replies)
        assert ask(cluster, node, "GET before", "GET half") == ["None", "None"]


@pytest.mark.slow
@pytest.mark.parametrize("seed", [1, 2, 3])
def test_senders_keep_their_prefix_under_faults(seed):
    result = Simulation(seed, change=lambda plan: with_senders(quick(small(plan)))).run()
    assert not result.violation
    assert result.tally[JUDGED] > 0
