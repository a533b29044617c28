"""Scripts on real nodes: kills, limits, large effects, and what other clients see of them."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.slots import group_by_slot, slot_of
from tests.cluster.backups import Archive
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.resident import is_refused
from tests.cluster.states import stop_and_compare
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

GROUPS = 2
ANSWER_SECONDS = 100.0
SINGLE_GROUP = ("{a}1", "{a}2")
CROSS_GROUP = ("{a}1", "{b}2")
WRITE = "redis.call('INCR', KEYS[1]) redis.call('INCR', KEYS[2]) "
SPINNING = "the script has written"
SPIN = WRITE + f"redis.log(redis.LOG_WARNING, '{SPINNING}') while true do end"
STOPPED = "The script was stopped and has changed nothing"

Keys = tuple[str, str]
in_any_groups = pytest.mark.parametrize(
    "keys", [SINGLE_GROUP, CROSS_GROUP], ids=["single-group", "cross-group"]
)


@pytest.fixture(scope="module")
def nodes(module_path: Path) -> Iterator[Cluster]:
    """Three nodes with the default limits, whose replicas must be equal after all tests."""
    assert len({group_by_slot(GROUPS)[slot_of(key.encode())] for key in CROSS_GROUP}) == 2
    extra = {"client": 'notify_keyspace_events = "El"', "raft": 'first_leader = "none"'}
    with running_cluster(module_path, 3, groups=GROUPS, extra=extra) as cluster:
        yield cluster
        assert stop_and_compare(*cluster) == []


@pytest.fixture
def clients(nodes: Cluster) -> Iterator[list[Any]]:
    """A client of each node. The cluster has no keys."""
    with ExitStack() as stack:
        opened = [
            stack.enter_context(connect(node.client_port, seconds=ANSWER_SECONDS)) for node in nodes
        ]
        opened[0].flushall()
        yield opened


def spins(nodes: Cluster) -> int:
    """Return how often SPIN has reached its loop."""
    return sum(node.log().count(SPINNING) for node in nodes)


def terms(nodes: Cluster) -> float:
    total = max(node.metric("rafter_raft_term") for node in nodes)
    assert total > 0
    return total


def kill(client: Any, kind: str) -> bool:
    (reply,) = client.pipeline(False).execute_command(kind, "KILL").execute(raise_on_error=False)
    assert reply == b"OK" or "NOTBUSY" in str(reply)
    return bool(reply == b"OK")


@in_any_groups
@pytest.mark.parametrize("kind", ["SCRIPT", "FUNCTION"])
def test_a_script_that_has_written_is_killed_from_another_node_and_changes_nothing(
    nodes: Cluster, clients: list[Any], keys: Keys, kind: str
) -> None:
    library = f"#!lua name=spin\nredis.register_function('spin', function(KEYS) {SPIN} end)"
    clients[0].function_load(library, replace=True)
    name, program = ("EVAL", SPIN) if kind == "SCRIPT" else ("FCALL", "spin")
    leader = nodes.leader_of(group_by_slot(GROUPS)[slot_of(b"a")])
    caller, killer = clients[leader % 3], clients[(leader + 1) % 3]
    before = spins(nodes)
    with ThreadPoolExecutor() as pool:
        script = pool.submit(caller.execute_command, name, program, 2, *keys)
        wait_for(lambda: spins(nodes) > before, SPINNING)
        wait_for(lambda: kill(killer, kind), "it is killed")
        assert f"Script killed by user with {kind} KILL" in str(script.exception())
    assert [killer.incr(key) for key in keys] == [1, 1]


@pytest.mark.long
@in_any_groups
def test_commands_wait_for_an_endless_script_to_be_stopped_and_then_run_once(
    nodes: Cluster, clients: list[Any], keys: Keys
) -> None:
    """The default limit is longer than the default request timeout."""
    spins_before, terms_before = spins(nodes), terms(nodes)
    with ThreadPoolExecutor(8) as pool:
        script = pool.submit(clients[0].eval, SPIN, 2, *keys)
        wait_for(lambda: spins(nodes) > spins_before, SPINNING)
        waiting = {
            "write 1": pool.submit(clients[0].incr, keys[0]),
            "write 2": pool.submit(clients[1].incr, keys[1]),
            "read": pool.submit(clients[2].get, keys[0]),
            "script 1": pool.submit(clients[0].eval, WRITE, 2, *keys),
            "script 2": pool.submit(clients[1].eval, WRITE, 2, *keys),
            "multi": pool.submit(clients[2].pipeline().incr(keys[0]).incr(keys[1]).execute),
        }
    assert STOPPED in str(script.exception())
    assert "client.script_cpu_seconds" in str(script.exception())
    for name, each in waiting.items():
        assert each.exception() is None, name
    assert clients[2].mget(keys) == [b"4", b"4"]
    assert terms(nodes) == terms_before


@in_any_groups
@pytest.mark.parametrize(
    ("step", "reason"),
    [
        ("kept[at] = at .. text", "memory"),
        pytest.param(
            "redis.call('SET', KEYS[2], text)", "it wrote more|CPU time", marks=pytest.mark.long
        ),
    ],
    ids=["memory", "written-bytes"],
)
def test_a_script_that_exceeds_a_size_limit_changes_nothing_and_causes_no_election(
    nodes: Cluster, clients: list[Any], keys: Keys, step: str, reason: str
) -> None:
    before = terms(nodes)
    script = f"{WRITE} local kept, text = {{}}, ARGV[1] for at = 1, 2000 do {step} end"
    with pytest.raises(redis.ResponseError, match=reason):
        clients[0].eval(script, 2, *keys, bytes(1 << 20))
    assert [clients[1].incr(key) for key in keys] == [1, 1]
    assert terms(nodes) == before


@pytest.mark.slow
@in_any_groups
def test_effects_and_replies_larger_than_the_value_limit_arrive_whole(
    clients: list[Any], keys: Keys
) -> None:
    script = """
    for at = 1, 40 do redis.call('RPUSH', KEYS[2], at .. ARGV[1]) end
    redis.call('SET', KEYS[1], ARGV[1])
    return redis.call('LRANGE', KEYS[2], 0, -1)
    """
    text = b"x" * (256 << 10)
    expected = [b"%d%b" % (number, text) for number in range(1, 41)]
    for client in clients[:2]:  # at least one of them is not at the leader
        assert client.eval(script, 2, *keys, text) == expected
        assert clients[2].lpop(keys[1], 100) == expected
        assert clients[2].getdel(keys[0]) == text


@in_any_groups
def test_subscribers_and_blocked_clients_see_the_effects_of_a_script(
    clients: list[Any], keys: Keys
) -> None:
    script = "redis.call('RPUSH', KEYS[2], 'job') redis.call('PUBLISH', 'news', 'pushed')"
    expected = {b"news": b"pushed", b"__keyevent@0__:rpush": keys[1].encode()}
    with clients[1].pubsub() as subscriber, ThreadPoolExecutor() as pool:
        subscriber.subscribe(*expected)
        messages = subscriber.listen()
        assert [next(messages)["type"] for _ in expected] == ["subscribe"] * 2
        blocked = pool.submit(clients[2].blpop, keys[1], 30)
        wait_for(lambda: clients[2].info("clients")["blocked_clients"], "a client is blocked")
        clients[0].eval(script, 2, *keys)
        assert blocked.result() == (keys[1].encode(), b"job")
        received = [next(messages) for _ in expected]
        assert {each["channel"]: each["data"] for each in received} == expected


@pytest.mark.slow
def test_an_archive_restores_the_effects_of_scripts(
    nodes: Cluster, clients: list[Any], tmp_path: Path
) -> None:
    script = """
    redis.call('SADD', KEYS[1], 1, 2, 3, 4, 5, 6, 7, 8, 9)
    redis.call('SET', KEYS[2], redis.call('SPOP', KEYS[1]) .. redis.call('TIME')[2], 'EX', 1000)
    """
    client, archive = clients[0], Archive(nodes, tmp_path)

    def content() -> list[object]:
        strings = [(client.get(key), client.ttl(key) > 0) for key in ("{a}2", "{b}2")]
        return [client.smembers("{a}1"), *strings]

    with archive.service():
        archive.moment(client)
        for keys in (SINGLE_GROUP, CROSS_GROUP):
            client.eval(script, 2, *keys)
        restore_point, expected = archive.moment(client), content()
    client.flushall()
    client.function_flush()
    archive.restore(nodes, restore_point)
    assert content() == expected


@pytest.mark.slow
def test_at_maxmemory_scripts_may_delete_and_rename_but_not_add(tmp_path: Path) -> None:
    with (
        running_cluster(tmp_path, 1, groups=GROUPS, extra={"node": 'maxmemory = "30mb"'}) as full,
        connect(full[1].client_port) as client,
    ):
        for key in ("{a}1", "{a}2", "{b}2"):
            client.set(key, 1)
        # A script that has begun to write may finish above the limit, but not far above it.
        fill = "for at = 1, ARGV[2] do redis.call('SET', '{a}fill' .. at, ARGV[1]) end"
        with pytest.raises(redis.ResponseError, match="more memory than the node has left"):
            client.eval(fill, 1, "a", b"x" * (1 << 20), 60)
        assert client.dbsize() == 3
        wait_for(lambda: client.info()["used_memory"] < 8 << 20, "its memory is free")
        client.eval(fill, 1, "a", b"x" * (1 << 20), 33)
        wait_for(lambda: all(is_refused(client, f"SET {key} x") for key in "ab"), "it is full")
        for keys in (SINGLE_GROUP, CROSS_GROUP):
            with pytest.raises(redis.OutOfMemoryError):
                client.eval(WRITE, 2, *keys)
            assert client.eval("return redis.call('DEL', KEYS[2])", 2, *keys) == 1
            assert client.rename(*keys)
            client.eval("redis.call('RENAME', KEYS[2], KEYS[1])", 2, *keys)
            assert client.mget(keys) == [b"1", None]


def test_a_restricted_user_releases_a_lock_but_reaches_no_other_keys(tmp_path: Path) -> None:
    users = tmp_path / "users.acl"
    users.write_text("user worker on >secret ~lock:* +@all -@dangerous\n")
    users.chmod(0o600)
    extra = {"client": f'acl_file = "{users}"\nrequirepass = "admin"'}
    with running_cluster(tmp_path, 2, groups=GROUPS, extra=extra) as cluster:
        for node in cluster:
            with redis.Redis(HOST, node.client_port, username="worker", password="secret") as user:
                with user.lock("lock:1", timeout=1000, blocking=False) as lock:
                    assert lock.extend(1000)
                assert not user.exists("lock:1")
                for keys in (["lock:{a}"], ["lock:{a}", "lock:{b}"]):
                    with pytest.raises(redis.ResponseError, match="ACL failure in script"):
                        user.eval("redis.call('SET', '{a}other', 1)", len(keys), *keys)
