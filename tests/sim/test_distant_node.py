"""A distant node delays only the clients that need it."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Iterator
from statistics import median

import pytest

from tests.nemesis.clients import Connection
from tests.sim.load import Application
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import ask, let_pass, scripted, send
from tests.sim.simulation import Cluster

DELAY_SECONDS = 0.1
SCRIPT = "redis.call('INCR',KEYS[1]);redis.call('INCR',KEYS[2]);redis.call('PUBLISH','news','x')"


@contextlib.contextmanager
def with_distant_node(shards: int, **settings: int) -> Iterator[tuple[Cluster, int, int]]:
    """Yield the cluster, the node that has the key b, and the distant one, which has a."""
    with scripted(shards=shards, replication=1, groups=3, settings=settings) as cluster:
        owners = {
            group: number
            for number, node in cluster.nodes.items()
            for shard in range(shards)
            for group in node.shards[shard].services.host.services
        }
        delay, host = cluster.network._delay, cluster.nodes[owners[3]].host
        cluster.network._delay = lambda source, target: (  # type: ignore[method-assign]
            DELAY_SECONDS if source != target == host else delay(source, target)
        )
        yield cluster, owners[1], owners[3]


def latencies(cluster: Cluster, node: int, lines: list[str], seconds: float) -> list[float]:
    """Repeat each command on a connection of its own, and return its median time."""
    world, end_seconds = cluster.world, cluster.world.now + seconds

    async def repeat(line: str) -> float:
        times, address = [], (cluster.nodes[node].host, CLIENT_PORT)
        with contextlib.closing(await Connection.open(address)) as connection:
            while (began := world.now) < end_seconds:
                connection.send([tuple(line.encode().split())])
                assert not isinstance(await connection.receive(5.0), Exception)
                times.append(world.now - began)
                await asyncio.sleep(world.between(0.01, 0.05))
        return median(times)

    loop = cluster._make_loop("of a test")
    tasks = [loop.create_task(repeat(line)) for line in lines]
    world.wait(30.0, lambda: all(task.done() for task in tasks))
    return [task.result() for task in tasks]


def subscribe(cluster: Cluster, node: int) -> None:
    send(cluster, node, "SUBSCRIBE news", "PING", gap_seconds=60.0)
    let_pass(cluster, 1.5)


def test_only_the_connection_of_a_script_waits_for_a_distant_subscriber(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    # An injected relocation may choose the distant node.
    monkeypatch.setattr("tests.sim.nodes.SimNode._buggify", lambda _node, _point: False)
    with with_distant_node(shards=2) as (cluster, near, far):
        subscribe(cluster, far)
        others = ["GET b", "INCR c", "EVAL return(redis.call('INCR',KEYS[1])) 1 {b}other"] * 2
        for keys in ("b b", "c c", "b c"):
            times = latencies(cluster, near, [f"EVAL {SCRIPT} 2 {keys}"] * 3 + others, 0.6)
            assert all(DELAY_SECONDS < each < 1.5 * DELAY_SECONDS for each in times[:3]), keys
            assert max(times[3:]) < DELAY_SECONDS / 5, keys


def test_a_script_is_answered_if_its_leader_dies_before_its_message_has_arrived() -> None:
    with with_distant_node(shards=2) as (cluster, near, far):
        subscribe(cluster, far)
        ask(cluster, near, "GET c")
        reply = send(cluster, near, f"EVAL {SCRIPT} 2 c c")
        let_pass(cluster, DELAY_SECONDS / 2)
        cluster.nodes[6 - near - far].kill()
        assert reply() == ["None"]


def test_writes_of_near_groups_do_not_wait_for_the_commits_of_a_distant_one() -> None:
    with with_distant_node(shards=1) as (cluster, near, _):
        lines = [f"MSET {{{tag}}}{at} 1 {{b}}{at} 1" for at, tag in enumerate("aaaaaaccc")]
        times = latencies(cluster, near, lines, 1.2)
        assert min(times[:6]) > DELAY_SECONDS > 5 * max(times[6:])


@pytest.mark.parametrize("keys", ["b b", "b c"])
def test_a_script_does_not_wait_for_the_messages_of_others_in_its_commit(
    keys: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    # An injected relocation may choose the distant node.
    monkeypatch.setattr("tests.sim.nodes.SimNode._buggify", lambda _node, _point: False)
    quiet = "redis.call('INCR',KEYS[1]);redis.call('SET','{'..KEYS[2]..'}post','PUBLISHED')"
    with with_distant_node(shards=2) as (cluster, near, far):
        subscribe(cluster, far)
        ask(cluster, near, f"EVAL {quiet} 2 {keys}")
        lines = [f"EVAL {SCRIPT} 2 {keys}", f"EVAL {quiet} 2 {keys}"] * 8
        times = latencies(cluster, near, lines, 0.009)
        assert min(times[::2]) > DELAY_SECONDS > max(times[1::2])


@pytest.mark.parametrize("is_relocated", [False, True])
@pytest.mark.parametrize("is_atomic", [False, True])
def test_several_scripts_wait_only_for_their_own_messages(
    is_atomic: bool, is_relocated: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("tests.sim.nodes.SimNode._buggify", lambda _node, _point: False)
    quiet = b"redis.call('INCR',KEYS[1]);redis.call('INCR',KEYS[2])"
    calls = b" for i=1,9 do redis.call('STRLEN','{c}large') end" if is_relocated else b""
    key = b"c" if is_relocated else b"b"
    with with_distant_node(2) as (cluster, near, far):
        subscribe(cluster, far)
        ask(cluster, near, "SETRANGE {c}large 20000 x", "GET b")
        publishers, others = (Application(cluster, name, node=near) for name in "po")
        for application, text in [(publishers, SCRIPT.encode()), (others, quiet)] * 6:
            scripts = [(b"EVAL", quiet + calls, b"2", b"b", b"c"), (b"EVAL", text, b"2", key, key)]
            application.send([(b"MULTI",), *scripts, (b"EXEC",)] if is_atomic else scripts)
        assert [*publishers.finish()] == [*others.finish()] == ["ok"]
        assert publishers.longest_seconds > DELAY_SECONDS > others.longest_seconds


def test_excerpts_of_a_distant_value_take_few_round_trips() -> None:
    trips = {
        "SINTER {a}few {b}few": 4,
        "SINTER {a}few {b}many": 4,
        "SUNION {a}few {b}many": 4,
        "SINTERCARD 2 {a}many {b}many LIMIT 1": 5,
        "GEOSEARCHSTORE b {a}geo FROMLONLAT 9 9 BYRADIUS 90 km COUNT 1 ANY": 5,
    }
    with with_distant_node(shards=1) as (cluster, near, far):
        for key, size in ("{a}few", 200), ("{b}few", 200), ("{a}many", 2500), ("{b}many", 2500):
            ask(cluster, far, f"SADD {key} " + " ".join(f"{key[1]}{at}" for at in range(size)))
        ask(cluster, far, "GEOADD {a}geo " + " ".join(f"0 0 {at}" for at in range(200)))
        ask(cluster, near, "GET a")
        times = {line: latencies(cluster, near, [line], 0.05)[0] for line in trips}
        assert {line: int(times[line] / DELAY_SECONDS) for line in trips} == trips
