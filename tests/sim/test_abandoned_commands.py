"""Clients that give up during a failover: they send again, so their first attempts must not run."""

import asyncio

import pytest

from rafter_core.slices import WAITING
from rafter_kv.server.dispatch import splitter
from rafter_kv.server.dispatch.splitter import splitting
from rafter_kv.version import CLIENT_NAME
from tests.sim.load import GAVE_UP, Application
from tests.sim.outages import FAR, NEAR, OUTAGE_SECONDS, failover, leader_of, lengths, push, talk_to
from tests.sim.scripted import ask, let_pass, scripted

TIMEOUT_SECONDS = 0.4
PUSH_TO_ALL = b"for _, key in ipairs(KEYS) do redis.call('RPUSH', key, 'job') end return 1"


def multi(*commands):
    return [(b"MULTI",), *commands, (b"EXEC",)]


def script(*keys):
    return (b"EVAL", PUSH_TO_ALL, b"%d" % len(keys), *keys)


@pytest.mark.parametrize(
    ("layout", "request_"),
    [
        pytest.param({}, [push(FAR)], id="command", marks=pytest.mark.quick),
        pytest.param({}, [push(FAR), (b"LLEN", FAR), push(NEAR)], id="pipeline"),
        pytest.param({}, [*[(b"LLEN", FAR)] * 100, push(FAR)], id="beyond the window"),
        pytest.param({}, [push(FAR, bytes(20_000))], id="long value"),
        pytest.param({}, multi(push(FAR), push(NEAR)), id="MULTI"),
        pytest.param({}, multi(*[push(FAR)] * 300), id="long MULTI"),
        pytest.param({}, [script(FAR)], id="script"),
        pytest.param({"nodes": 4, "replication": 3}, [push(FAR)], id="node without a replica"),
        pytest.param({"groups": 2}, [push(FAR)], id="one of two groups"),
        pytest.param({"groups": 2}, [push(FAR), push(NEAR)], id="pipeline across groups"),
        pytest.param({"groups": 2}, multi(push(FAR), push(NEAR)), id="MULTI across groups"),
        pytest.param({"groups": 2}, [script(NEAR, FAR)], id="script across groups"),
        pytest.param({"groups": 2}, [push(FAR), script(NEAR), push(NEAR)], id="held back"),
    ],
)
def test_only_the_requests_of_clients_that_still_wait_are_executed(layout, request_):
    with scripted(**layout) as cluster:
        first = Application(cluster, "first", node=1)
        first.send(request_)
        first.finish()
        once = lengths(cluster, 1)
        with failover(cluster) as node:
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            staying = Application(cluster, "staying", node=node)
            for each in leaving, staying, leaving, staying, leaving:
                each.send(request_)
                let_pass(cluster, 0.01)
        assert leaving.finish()[GAVE_UP] == 3
        assert staying.finish() == {"ok": 2 * len(request_)}
        assert lengths(cluster, node) == [3 * each for each in once]
        let_pass(cluster, 0.1)
        assert "connected_clients:1\r" in ask(cluster, node, "INFO clients")[0]


@pytest.mark.parametrize("group", [1, 2])
def test_a_dropped_transaction_leaves_no_lock_whichever_group_decides(group):
    with scripted(groups=2) as cluster:
        with failover(cluster, group=group) as node:
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            leaving.send(multi(push(FAR), push(NEAR)))
            let_pass(cluster, OUTAGE_SECONDS)  # until the other group's leader misses its quorum
        leaving.finish()
        assert ask(cluster, node, "RPUSH a job", "RPUSH b job") == ["1", "1"]


def test_what_our_own_client_gives_up_is_dropped_too():
    with scripted() as cluster:
        with failover(cluster) as node:
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            leaving.send([(b"CLIENT", b"SETNAME", CLIENT_NAME), push(FAR)])
        assert leaving.finish()[GAVE_UP] == 1
        assert lengths(cluster, node) == [0, 0]


def test_what_a_silent_leader_has_received_is_executed_but_nothing_behind_it():
    with scripted(settings={"raft.batches_in_flight_max": 1}) as cluster:
        with failover(cluster, is_silent=True) as node:
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            leaving.send([push(FAR), *[(b"LLEN", FAR)] * 100, push(NEAR)])
            for _ in range(8):
                let_pass(cluster, 0.01)
                leaving.send([push(FAR)])
        assert leaving.finish() == {GAVE_UP: 9}
        assert lengths(cluster, node) == [1, 0]


@pytest.mark.parametrize("groups", [1, 2])
@pytest.mark.parametrize("count", [1, 2000], ids=["short", "long"])
def test_a_client_that_sends_and_closes_is_served(groups, count):
    with scripted(groups=groups) as cluster:
        with failover(cluster) as node:
            sender = Application(cluster, "sender", node=node)
            sender.send([push(FAR), script(NEAR), *[push(FAR)] * count], reads=False)
        sender.finish()
        assert lengths(cluster, node) == [1 + count, 1]


@pytest.mark.parametrize(("wait_seconds", "reply"), [(0.05, "1"), (TIMEOUT_SECONDS, "CLUSTERDOWN")])
def test_a_client_that_half_closes_is_served_or_told_that_it_was_not(wait_seconds, reply):
    async def talk(connection):
        connection.send([push(FAR)])
        await asyncio.sleep(wait_seconds)
        connection._writer.write_eof()
        return str(await connection.receive(10.0))

    with scripted() as cluster:
        with failover(cluster) as node:
            task = talk_to(cluster, node, talk)
        assert task.result().split()[0] == reply
        assert lengths(cluster, node) == [reply == "1", 0]


@pytest.mark.parametrize("mode", [b"OFF", b"SKIP"])
def test_a_client_that_wants_no_reply_is_served_whenever_it_closes(mode):
    async def talk(connection):
        connection.send([(b"CLIENT", b"REPLY", mode), push(FAR)])
        await asyncio.sleep(TIMEOUT_SECONDS)

    with scripted() as cluster:
        with failover(cluster) as node:
            talk_to(cluster, node, talk)
        assert lengths(cluster, node) == [1, 0]


def test_without_a_failover_a_client_that_closes_after_waiting_is_served():
    with scripted(nodes=1, groups=2) as cluster:
        leaving, disk = Application(cluster, "leaving", TIMEOUT_SECONDS), cluster.nodes[1].disk
        usual, disk.sync_seconds = disk.sync_seconds, (1.0, 1.0)
        for _ in range(3):
            leaving.send([push(FAR), script(NEAR, FAR), *multi(push(FAR), push(NEAR))])
            let_pass(cluster, 0.01)
        disk.sync_seconds = usual
        assert leaving.finish() == {GAVE_UP: 3}
        let_pass(cluster, 3.0)
        assert lengths(cluster, 1) == [9, 6]


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_commands_are_dropped_however_quick_the_election_is(seed):
    with scripted(seed=seed, settings={"raft.batches_in_flight_max": 1}) as cluster:
        lost = leader_of(cluster, 1)
        for loop in cluster.nodes[lost].loops:
            loop.pause(60.0)
        others = [node for node in cluster.nodes if node != lost]
        clients = [Application(cluster, "leaving", 0.22, node) for node in others]
        for key in FAR, NEAR:
            for each in clients:
                each.send([push(key)])
            let_pass(cluster, 0.01)
        assert [each.finish() for each in clients] == [{GAVE_UP: 2}] * 2
        let_pass(cluster, 3.0)
        assert lengths(cluster, others[0]) == [2, 0]


def test_a_batch_that_the_old_leader_has_logged_runs_once_beside_an_abandoned_command():
    with scripted(settings={"raft.batches_in_flight_max": 1}) as cluster:
        node = next(node for node in cluster.nodes if node != leader_of(cluster, 1))
        leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
        staying = Application(cluster, "staying", node=node)
        for each in cluster.nodes.values():
            each.disk.sync_seconds = (0.05, 0.05)
        for each in staying, leaving, staying:
            each.send([push(NEAR)])
            let_pass(cluster, 0.01)
        cluster.world.wait(1.0, lambda: staying.outcomes)
        let_pass(cluster, 0.02)
        with failover(cluster):
            pass
        assert leaving.finish() == {GAVE_UP: 1}
        assert staying.finish() == {"ok": 2}
        assert ask(cluster, node, "RPUSH a job") == ["4"]


def test_a_command_for_a_healthy_group_is_dropped_if_it_has_waited_behind_the_failover():
    async def talk(connection):
        for key in FAR, NEAR:
            connection.send([push(key)])
            await asyncio.sleep(0.01)
        await asyncio.sleep(TIMEOUT_SECONDS)

    with scripted(groups=2) as cluster:
        with failover(cluster, is_silent=True) as node:
            talk_to(cluster, node, talk)
        assert lengths(cluster, node) == [1, 0]


@pytest.mark.parametrize(("count", "size"), [(1, 20_000), (100, 200)])
def test_a_close_that_a_paused_socket_reports_late_drops_nothing(count, size):
    with scripted() as cluster:
        with failover(cluster) as node:
            assert ask(cluster, node, "CLIENT PAUSE 500 WRITE") == ["OK"]
            sender = Application(cluster, "sender", node=node)
            sender.send([push(FAR, bytes(size))] * count, reads=False)
        sender.finish()
        assert lengths(cluster, node) == [count, 0]


@pytest.mark.interpreted
def test_a_large_command_that_was_being_divided_is_dropped_with_those_before_it(monkeypatch):
    def slowly(*arguments):
        loop = asyncio.get_running_loop()
        done = loop.time() + 4.0
        loop.call_at(done + 0.1, slices.wake)
        while loop.time() < done:
            yield WAITING
        return (yield from splitting(*arguments))

    monkeypatch.setattr(splitter, "splitting", slowly)
    with scripted() as cluster:
        with failover(cluster) as node:
            slices = cluster.nodes[node].shards[0].services.front.slices
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            leaving.send([push(FAR), (b"RPUSH", NEAR, *[b"job"] * 300)])
        assert leaving.finish() == {GAVE_UP: 1}
        assert lengths(cluster, node) == [0, 0]


def test_a_failover_that_is_over_drops_nothing():
    with scripted() as cluster:
        with failover(cluster) as node:
            leaving = Application(cluster, "leaving", TIMEOUT_SECONDS, node)
            leaving.send([push(FAR)])
        for each in cluster.nodes.values():
            each.disk.sync_seconds = (0.5, 0.5)
        leaving.send([push(FAR), *[(b"LLEN", FAR)] * 100, push(NEAR)])
        assert leaving.finish() == {GAVE_UP: 2}
        let_pass(cluster, 3.0)
        assert lengths(cluster, node) == [1, 1]
