"""Operators see the clients of all nodes and gateways, and their load, each once."""

from __future__ import annotations

import asyncio
import re
from typing import Any

import hiredis
import pytest

from rafter_core.features import CLUSTER_CLIENTS_LEVEL
from rafter_kv.client.cluster_status import parse_status
from rafter_kv.tools.cli.diagnosis import diagnose
from rafterd.counters import Counter
from rafterd.serving.connections import cluster_queries
from rafterd.supervisor.metrics import NodeCollector
from tests.sim.gateways import GATEWAY
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, hold_at, let_pass, scripted
from tests.sim.simulation import Cluster
from tests.sim.survivors import strike

pytestmark = pytest.mark.slow

OTHER = GATEWAY + 1
PLACES = 1, 2, 3, GATEWAY, OTHER


class Client(asyncio.Protocol):
    """A connection that stays open."""

    def __init__(self, cluster: Cluster, place: int, name: str = "") -> None:
        self.is_closed = False
        self._world, self._reader = cluster.world, hiredis.Reader()
        self._replies: list[Any] = []
        self._loop, host = cluster._make_loop("of a test"), cluster.entrances[place].host
        opening = self._loop.create_task(
            self._loop.create_connection(lambda: self, host, CLIENT_PORT)
        )
        self._world.wait(5.0, opening.done)
        self._transport = opening.result()[0]
        self.call(f"CLIENT SETNAME {name or f'at-{place}'}")

    def data_received(self, data: bytes) -> None:
        self._reader.feed(data)
        while (reply := self._reader.gets()) is not False:
            self._replies.append(reply)

    def connection_lost(self, exc: Exception | None) -> None:
        self.is_closed = True

    def call(self, line: str) -> Any:
        self._loop.call_soon(self._transport.write, line.encode() + b"\r\n")
        self._world.wait(20.0, lambda: bool(self._replies))
        return self._replies.pop()

    def names(self) -> list[int]:
        return sorted(map(int, re.findall(rb" name=at-(\d+) ", self.call("CLIENT LIST"))))

    def top(self) -> dict[bytes, Any]:
        return fields(self.call("RAFTER.TOP 60"))


def process(cluster: Cluster, place: int) -> Any:
    return cluster.entrances[place]


def fields(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def metric(cluster: Cluster, name: str, **labels: str) -> list[float]:
    """Return the sum of the matching samples at each node."""
    sums = []
    for node in cluster.nodes.values():
        front = node.shards[0].services.front
        families = NodeCollector(front._config, front._shared, list).collect()
        samples = [each for family in families for each in family.samples if each.name == name]
        sums.append(sum(each.value for each in samples if labels.items() <= each.labels.items()))
    return sums


def test_every_client_lists_and_closes_those_of_all_nodes_and_gateways() -> None:
    with scripted(shards=2, gateways=2) as cluster:
        places = sorted([*PLACES, *PLACES, 1, 1, 1, 1])
        clients = [Client(cluster, place) for place in places]
        assert {each.call("CLIENT ID") % 2 for each in clients[:6]} == {0, 1}, "on both shards"
        for client in clients:
            assert client.names() == places
        for asker in PLACES:
            for place in PLACES:
                victim = Client(cluster, place, "victim")
                number = victim.call("CLIENT ID")
                assert ask(cluster, asker, f"CLIENT LIST ID {number}")[0].count("=victim ") == 1
                assert ask(cluster, asker, f"CLIENT KILL ID {number}") == ["1"]
                let_pass(cluster, 0.02)
                assert victim.is_closed
        (own,) = ask(cluster, 2, "CLIENT LIST", port=CLIENT_PORT + 1)
        assert set(re.findall(r" name=at-(\d+) ", own)) <= {"2"}, "a shard port has its own"
        let_pass(cluster, 0.02)
        assert clients[-1].call("CLIENT KILL TYPE normal") == len(clients) - 1
        assert clients[-1].names() == [OTHER]
        assert "at-102" in ask(cluster, GATEWAY, "MULTI", "CLIENT LIST", "EXEC")[2]
        let_pass(cluster, 0.02)
        assert ask(cluster, 1, "CLIENT KILL USER default SKIPME no") == ["2"]


@pytest.mark.parametrize("frozen", [1, OTHER])
def test_a_silent_process_hides_only_its_own_clients_and_fails_a_kill(frozen: int) -> None:
    with scripted(gateways=2) as cluster:
        clients = {place: Client(cluster, place) for place in PLACES}
        number = clients[3].call("CLIENT ID")
        strike(process(cluster, frozen), "freeze")
        for asker in 2, GATEWAY:
            assert clients[asker].names() == [each for each in PLACES if each != frozen]
        assert str(clients[2].call("CLIENT KILL TYPE pubsub")).startswith("TIMEOUT")
        assert clients[2].call(f"CLIENT KILL ID {number}") == 1


def test_a_node_that_is_down_fails_nothing_and_long_lists_are_refused(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    with scripted(gateways=1) as cluster:
        client, _other = Client(cluster, GATEWAY), Client(cluster, 2)
        strike(cluster.nodes[1], "kill")
        let_pass(cluster, 0.1)
        assert client.call("CLIENT KILL TYPE pubsub") == 0
        monkeypatch.setattr(cluster_queries, "HELD_BYTES_MAX", 900)
        for _ in range(3):
            assert client.names() == [2, GATEWAY]
        _more = Client(cluster, 3), Client(cluster, 3)
        assert "exceed" in str(client.call("CLIENT LIST"))


def test_a_loopback_address_closes_no_client_on_another_machine() -> None:
    with scripted(nodes=1, gateways=1) as cluster:
        here, there = Client(cluster, 1), Client(cluster, GATEWAY)
        (connection,) = process(cluster, GATEWAY).shard.services.front.clients.connections.values()
        connection.peer_address = "127.0.0.1:5000"
        assert here.call("CLIENT KILL ADDR 127.0.0.1:5000") == 0
        connection.peer_address = "192.0.2.1:5000"
        assert here.call("CLIENT KILL 192.0.2.1:5000") == b"OK"
        assert there.is_closed


def test_below_its_level_each_process_sees_only_itself(monkeypatch: pytest.MonkeyPatch) -> None:
    hold_at(monkeypatch, CLUSTER_CLIENTS_LEVEL - 1)
    with scripted(gateways=1, settings={"cluster.hold_upgrade": True}) as cluster:
        clients = {place: Client(cluster, place) for place in (1, 2, GATEWAY)}
        for place, client in clients.items():
            assert client.names() == [place]
        let_pass(cluster, 2.0)
        assert sum(metric(cluster, "rafter_gateway_commands_total")) == 0


def test_the_load_of_a_gateway_counts_once_while_nodes_freeze_in_turn() -> None:
    with scripted(gateways=1) as cluster:
        client = Client(cluster, GATEWAY)
        client.call("CONFIG SET slowlog-log-slower-than 0")
        for node in cluster.nodes.values():
            thaw = strike(node, "freeze")
            before = sum(metric(cluster, "rafter_errors_total", error="WRONGTYPE"))
            client.call("INCR counter")
            client.call("LPOP counter")
            let_pass(cluster, 2.5)
            assert sum(metric(cluster, "rafter_errors_total", error="WRONGTYPE")) == before + 1
            thaw()
            let_pass(cluster, 2.0)
        calls = metric(cluster, "rafter_command_duration_seconds_count", command="incr")
        assert sum(calls) == 3
        assert max(calls) < 3, "the gateway has changed its node"
        assert sum(metric(cluster, "rafter_gateway_commands_total")) == 8
        assert sum(metric(cluster, "rafter_commands_total")) >= 8
        assert metric(cluster, "rafter_gateway_clients") == [1, 1, 1]
        logs = [Client(cluster, node).call("SLOWLOG GET -1") for node in cluster.nodes]
        assert [entry[3][0] for log in logs for entry in log].count(b"INCR") == 3


def test_what_a_gateway_suffers_without_a_quorum_shows_in_the_metrics_of_the_alerts() -> None:
    with scripted(gateways=1) as cluster:
        client = Client(cluster, GATEWAY)
        client.call("SET a 1")
        thaws = [strike(node, "freeze") for node in cluster.nodes.values()]
        assert str(client.call("SET a 2")).startswith("TIMEOUT")
        process(cluster, GATEWAY).shard.services._counters[Counter.IS_SATURATED] = 1
        for thaw in thaws:
            thaw()
        let_pass(cluster, 4.0)
        assert sum(metric(cluster, "rafter_timeouts_total")) == 1
        assert sum(metric(cluster, "rafter_client_wait_seconds_total")) > 1
        assert metric(cluster, "rafter_gateway_saturated") == [1, 1, 1]
        assert diagnose(parse_status(client.call("RAFTER.STATUS"))).verdict == "Saturated"


def test_one_node_has_the_samples_of_a_gateway_and_says_when_they_are_missing() -> None:
    with scripted(shards=2, gateways=1) as cluster:
        viewers, client = (
            [Client(cluster, node) for node in cluster.nodes],
            Client(cluster, GATEWAY),
        )
        for viewer in viewers:
            viewer.top()
        for _ in range(5):
            client.call("INCR hot")
        reports = [viewer.top() for viewer in viewers]
        rows = [fields(row) for report in reports for row in report[b"keys"]]
        assert [(row[b"key"], row[b"calls"]) for row in rows] == [(b"hot", 5)]
        assert {(each[b"shards"], each[b"gateways_missing"]) for each in reports} == {(2, 0)}
        strike(process(cluster, GATEWAY), "freeze")
        assert viewers[0].top()[b"gateways_missing"] == 1
