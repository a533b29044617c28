"""A command waits while its client stays and its leader shows life. The timeout ends an outage."""

import pytest

from rafter_kv.version import OWN_CLIENT_NAMES
from rafterd.kv_service.router import lanes
from tests.sim.gateways import GATEWAY
from tests.sim.load import GAVE_UP, Application, charge_for_scripts, make_long, script
from tests.sim.outages import Client
from tests.sim.scripted import ask, let_pass, scripted, send

TIMEOUT_SECONDS, PATIENCE_SECONDS, LONG_SECONDS = 4.0, 5.0, 7.0
BUSY, IDLE = b"{b}n", b"{a}n"
"""Of two groups, the first runs the long command."""
LONG = {
    "write": (b"ZUNIONSTORE", b"{b}all", b"1", b"{b}part"),
    "read": (b"ZUNION", b"1", b"{b}part"),
    "script": script(LONG_SECONDS, b"{b}done"),
    "script across groups": script(LONG_SECONDS, b"{b}done", BUSY, IDLE),
}
INCR = (b"INCR", BUSY)
MULTI = [(b"MULTI",), INCR, (b"INCR", IDLE), (b"EXEC",)]
REQUESTS = {
    "command": [INCR],
    "pipeline": [(b"GET", BUSY), INCR, (b"GET", BUSY)],
    "beyond the window": [INCR] * 100,
    "script": [script(0, BUSY)],
    "MULTI across groups": MULTI,
    "script across groups": [script(0, BUSY, IDLE)],
}


@pytest.fixture(autouse=True)
def _long_commands(monkeypatch):
    charge_for_scripts(monkeypatch)
    for name in b"ZUNIONSTORE", b"ZUNION":
        make_long(monkeypatch, name, LONG_SECONDS)


def begin(cluster, command):
    owner = Application(cluster, "owner", node=1)
    owner.send([command])
    let_pass(cluster, 0.1)
    return owner


def count(cluster):
    return int(ask(cluster, 1, f"INCRBY {BUSY.decode()} 0")[0])


@pytest.mark.parametrize(
    ("kind", "nodes"),
    [pytest.param("write", 1, marks=pytest.mark.quick), *[(kind, 3) for kind in LONG]],
)
def test_behind_a_long_command_only_the_writes_of_clients_that_stay_are_executed(kind, nodes):
    with scripted(nodes, groups=2) as cluster:
        owner = begin(cluster, LONG[kind])
        staying = Application(cluster, "staying")
        leaving = Application(cluster, "leaving", PATIENCE_SECONDS)
        requests = [*REQUESTS.values()] * nodes
        for at, request in enumerate(requests):
            for each in (staying, leaving)[:: 1 if at % 2 else -1]:
                each.send(request)
                let_pass(cluster, 0.01)
        assert leaving.finish()[GAVE_UP] == len(requests)
        assert staying.finish() == {"ok": sum(map(len, requests))}
        assert owner.finish() == {"ok": 1}
        assert count(cluster) == 105 * nodes


@pytest.mark.parametrize(("kind", "seconds"), [("write", 1.0), ("script", 1.0), ("script", 5.0)])
def test_nobody_gets_an_error_if_the_leader_dies_within_a_long_command(kind, seconds):
    with scripted(groups=2, gateways=1) as cluster:
        clients = Application(cluster, "clients", node=GATEWAY)
        clients.send([LONG[kind]])
        let_pass(cluster, 0.1)
        for request in REQUESTS.values():
            clients.send(request)
        let_pass(cluster, seconds)
        ((leader, _),) = cluster._leader(cluster._group_of(b"b"))
        cluster.nodes[leader].is_kept_down = True
        cluster.nodes[leader].kill()
        let_pass(cluster, 1.5)
        for request in REQUESTS.values():
            clients.send(request)
        assert clients.finish() == {"ok": 1 + 2 * sum(map(len, REQUESTS.values()))}
        assert ask(cluster, GATEWAY, "GET {b}n") == ["210"]


@pytest.mark.parametrize("busy", [b"{a}", b"{b}"], ids=["coordinator", "participant"])
def test_a_transaction_that_its_client_has_left_is_dropped_wherever_it_waits(busy):
    with scripted(nodes=1, groups=2) as cluster:
        owner = begin(cluster, (b"ZUNIONSTORE", busy + b"all", b"1", busy + b"part"))
        leaving = Application(cluster, "leaving", PATIENCE_SECONDS)
        leaving.send(MULTI)
        assert leaving.finish()[GAVE_UP] == 1
        owner.finish()
        assert ask(cluster, 1, "EXISTS {a}n {b}n") == ["0"]


@pytest.mark.parametrize("name", OWN_CLIENT_NAMES)
def test_what_our_own_client_has_left_is_dropped_too(name):
    blocking = [(b"BLMOVE", b"{b}jobs", b"{b}taken", b"LEFT", b"LEFT", b"1")]
    paused = [(b"SET", b"{b}pad", bytes(20_000)), INCR] * 50
    requests = [*REQUESTS.values(), blocking, paused]
    with scripted(nodes=1, groups=2) as cluster:
        ask(cluster, 1, "RPUSH {b}jobs first")
        owner = begin(cluster, LONG["write"])
        leaving = Application(cluster, "leaving", PATIENCE_SECONDS)
        for request in requests:
            leaving.send([(b"CLIENT", b"SETNAME", name), *request])
        assert leaving.finish()[GAVE_UP] == len(requests)
        owner.finish()
        let_pass(cluster, 1.0)
        assert ask(cluster, 1, "EXISTS {a}n {b}n {b}taken {b}pad") == ["0"]


@pytest.mark.parametrize("taken", [b"{b}taken", b"{a}taken"], ids=["one group", "two groups"])
def test_a_blocked_client_that_has_left_moves_no_element(taken):
    with scripted(nodes=1, groups=2) as cluster:
        ask(cluster, 1, "RPUSH {b}jobs first second")
        owner = begin(cluster, LONG["write"])
        leaving = Application(cluster, "leaving", PATIENCE_SECONDS)
        leaving.send([(b"BLMOVE", b"{b}jobs", taken, b"LEFT", b"LEFT", b"1")])
        assert leaving.finish() == {GAVE_UP: 1}
        owner.finish()
        let_pass(cluster, 1.0)
        assert ask(cluster, 1, "LLEN {b}jobs") == ["2"]


def test_a_pipeline_is_dropped_although_its_paused_socket_reports_no_close():
    with scripted(nodes=1) as cluster:
        owner = begin(cluster, LONG["write"])
        leaving = Application(cluster, "leaving", PATIENCE_SECONDS)
        leaving.send([INCR] * 5000)
        assert leaving.finish() == {GAVE_UP: 1}
        owner.finish()
        let_pass(cluster, 1.0)
        assert count(cluster) == 0


def test_a_write_that_is_in_the_log_behind_a_long_command_gets_an_error_before_its_client_resends():
    with scripted() as cluster:
        for node in cluster.nodes.values():
            node.disk.sync_seconds = (0.2, 0.2)
        owner = begin(cluster, LONG["write"])
        other = Application(cluster, "other", PATIENCE_SECONDS, node=2)
        other.send([INCR])
        assert other.finish() == {"TIMEOUT": 1}
        assert owner.finish() == {"ok": 1}
        assert count(cluster) == 1


@pytest.mark.parametrize("seconds", [3.0, LONG_SECONDS])
def test_commands_of_clients_that_close_at_once_outlast_the_timeout(seconds):
    with scripted(nodes=1) as cluster:
        owner, senders = begin(cluster, script(seconds)), Application(cluster, "sender")
        for _ in range(10):
            senders.send([INCR], reads=False)
            let_pass(cluster, 0.01)
        owner.finish()
        let_pass(cluster, 0.5)
        assert count(cluster) == 10


@pytest.mark.parametrize("end", ["close", "abort"])
def test_the_limit_of_connections_bounds_the_commands_of_clients_that_close_at_once(end):
    with scripted(nodes=1, settings={"client.connections_max": 5}) as cluster:
        owner = begin(cluster, script(LONG_SECONDS))
        for _ in range(10):
            client = Client(cluster, 1)
            client.send(f"INCR {BUSY.decode()}")
            let_pass(cluster, 0.1)
            client._loop.enter(getattr(client._transport, end))
        owner.finish()
        let_pass(cluster, 0.5)
        assert count(cluster) == 4


def test_a_backlog_refuses_nobody_for_the_time_behind_a_long_command():
    with scripted(nodes=1) as cluster:
        owner, crowd = begin(cluster, LONG["write"]), Application(cluster, "crowd")
        crowd.offer([script(0.02)], 200, 0.5)
        assert crowd.finish() == {"ok": 100}
        owner.finish()


def test_a_backlog_refuses_clients_before_their_timeout_is_learned():
    with scripted(nodes=1) as cluster:
        pool = Application(cluster, "pool", PATIENCE_SECONDS)
        pool.offer([script(0.05)], 60, 4)
        outcomes = pool.finish()
        assert {*outcomes} == {"ok", "BUSY"}
        assert ask(cluster, 1, "GET done") == [str(outcomes["ok"])]


@pytest.mark.interpreted
def test_transactions_that_their_clients_have_left_free_their_lanes(monkeypatch):
    monkeypatch.setattr(lanes, "LANES_MAX", 4)
    with scripted(nodes=1, groups=3) as cluster:
        owner, leaving = begin(cluster, LONG["write"]), Application(cluster, "leaving", 1.0)
        for at in range(4):
            leaving.send([(b"MSET", b"{b}%d" % at, b"1", b"{a}%d" % at, b"1")])
            let_pass(cluster, 0.1)
        assert ask(cluster, 1, "MSET a 1 c 1")[0].startswith("BUSY Too many transactions")
        let_pass(cluster, 5.0)
        assert ask(cluster, 1, "MSET a 1 c 1") == ["OK"]
        assert not owner.outcomes
        owner.finish()


def test_commands_wait_for_the_locks_of_a_long_transaction_in_a_group_that_sleeps():
    with scripted(groups=2) as cluster:
        owner = begin(cluster, script(LONG_SECONDS, b"{a}done", BUSY))
        let_pass(cluster, 0.5)
        waiters = [send(cluster, node, "INCR {b}n") for node in cluster.nodes]
        assert sorted(each() for each in waiters) == [["1"], ["2"], ["3"]]
        assert owner.finish() == {"ok": 1}


def test_with_hung_disks_nobody_waits_for_ever_for_a_lock_that_is_not_committed():
    with scripted(nodes=1, groups=2) as cluster:
        cluster.nodes[1].disk.sync_seconds = (30.0, 30.0)
        transaction, waiter = Application(cluster, "transaction"), Application(cluster, "waiter")
        transaction.send(MULTI)
        let_pass(cluster, 0.1)
        waiter.send([INCR])
        assert waiter.finish() == {"BUSY": 1}
        assert waiter.longest_seconds < TIMEOUT_SECONDS + 1.5
        transaction.finish()
