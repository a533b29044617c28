"""A node accepts only what it can hold and load again, and returns the memory that it frees."""

import os
import re
import resource
from collections.abc import Iterator
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis

from tests.cluster.kit import Node, running_cluster
from tests.cluster.resident import catch_up_by_snapshot
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

MIB = 1 << 20
COPIES = "for n = 1, 200 do redis.call('COPY', 'template', n) end"


def shard_bytes(node: Node, field: str) -> int:
    status = Path(f"/proc/{node.shard_pids()[0]}/status").read_text()
    return 1024 * int(re.findall(rf"{field}:\s+(\d+)", status)[0])


@pytest.fixture(scope="module")
def limited(module_path: Path) -> Iterator[Node]:
    with running_cluster(module_path, 1, groups=1, extra={"node": 'maxmemory = "40mb"'}) as cluster:
        yield cluster[1]


@pytest.fixture
def client(limited: Node) -> Iterator[Any]:
    with connect(limited.client_port, seconds=30.0) as client:
        client.flushall()
        wait_for(lambda: limited.metric("rafter_memory_limit_ratio") < 0.5, "memory is free")
        client.set("template", bytes(MIB))
        yield client


@pytest.mark.parametrize("at_once", [1, 200])
@pytest.mark.parametrize("command", ["COPY template {}", "SETBIT {} 8388607 1"])
def test_values_that_share_memory_count_in_full(client: Any, command: str, at_once: int) -> None:
    pipeline = client.pipeline(transaction=False)
    for number in range(200):
        pipeline.execute_command(*command.format(number).split())
        if len(pipeline) == at_once:
            replies = pipeline.execute(raise_on_error=False)
    assert isinstance(replies[-1], redis.OutOfMemoryError)
    assert 20 <= client.dbsize() <= 40 + 18


def test_a_transaction_script_or_sort_that_cannot_fit_changes_nothing(client: Any) -> None:
    transaction = client.pipeline()
    for number in range(200):
        transaction.copy("template", number)
    with pytest.raises(redis.ResponseError, match="OOM"):
        transaction.execute()
    with pytest.raises(redis.ResponseError, match="more memory than the node has left"):
        client.eval(COPIES, 0)
    client.rpush("names", *["template"] * 200)
    with pytest.raises(redis.OutOfMemoryError):
        client.sort("names", by="nosort", get="*", store="pages")
    assert client.dbsize() == 2
    assert client.sort("names", 0, 3, by="nosort", get="*", store="pages") == 3


def test_deleted_data_is_returned_to_the_system(client: Any, limited: Node) -> None:
    for first in range(0, 1200, 40):
        client.mset({number: os.urandom(20_000) for number in range(first, first + 40)})
    full_bytes = shard_bytes(limited, "RssAnon")
    client.flushall()
    wait_for(lambda: shard_bytes(limited, "RssAnon") < full_bytes - 16 * MIB, "memory is returned")


@pytest.mark.parametrize("policy", ["noeviction", "volatile-lru"])
def test_clients_cost_others_neither_writes_nor_keys_during_or_after_their_stay(
    client: Any, limited: Node, policy: str
) -> None:
    client.flushall()
    client.config_set("maxmemory-policy", policy)
    for first in range(0, 1800, 20):  # 86% of the limit
        pipeline = client.pipeline(transaction=False)
        for number in range(first, first + 20):
            pipeline.set(number, bytes(20_000), ex=3600)
        pipeline.execute()

    def write_while_measured() -> None:
        cpu_seconds = partial(limited.metric, "rafter_cpu_seconds_total")  # sampled once a second
        before = cpu_seconds()
        wait_for(lambda: cpu_seconds() > before, "the node has measured its memory")
        assert client.set("0", bytes(20_000), ex=3600)
        assert client.dbsize() == 1800

    with ExitStack() as stack:
        for number in range(200):
            other = stack.enter_context(RawClient(limited.client_port, 60))
            if number % 50:
                other.command(b"SUBSCRIBE", *[b"%d:%d" % (number, at) for at in range(120)])
            else:
                other.send(request(b"SET", b"half", bytes(MIB))[:-10])
        write_while_measured()
    wait_for(lambda: client.info("clients")["connected_clients"] == 1, "they have left")
    write_while_measured()
    client.config_set("maxmemory-policy", "noeviction")


@pytest.mark.long
def test_without_maxmemory_writes_stop_before_the_address_space_ends(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        node = cluster[1]
        limit_address_space(node, 300 * MIB)
        with connect(node.client_port, seconds=30.0) as client:
            client.config_set("maxmemory-policy", "allkeys-lru")
            with pytest.raises(redis.OutOfMemoryError):
                all(client.set(str(number), bytes(MIB // 4)) for number in range(2000))
            count = client.dbsize()
            client.save()
        restart_shard(node)
        with connect(node.client_port) as client:
            assert (client.dbsize(), client.get("0")) == (count, bytes(MIB // 4))
            assert client.delete("0") == 1
        assert "MemoryError" not in node.log()


def limit_address_space(node: Node, added_bytes: int) -> None:
    assert node.process is not None
    limit = shard_bytes(node, "VmSize") + added_bytes
    resource.prlimit(node.process.pid, resource.RLIMIT_AS, (limit, limit))
    restart_shard(node)


def restart_shard(node: Node) -> None:
    (pid,) = node.shard_pids()
    os.kill(pid, 9)
    wait_for(lambda: {*node.shard_pids()} - {pid}, "the shard is restarted")
    node.wait_ready()


def test_a_request_that_does_not_fit_the_address_space_is_refused(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        node = cluster[1]
        limit_address_space(node, 100 * MIB)
        with RawClient(node.client_port, 60) as client:
            assert client.command(b"SET", b"key", bytes(2 * MIB)) == b"+OK\r\n"
            assert client.command(b"SET", b"key", bytes(64 * MIB)).startswith(b"-OOM the request")
            client.command(b"MULTI")
            replies = {client.command(b"SET", b"key", bytes(MIB // 2))[:4] for _ in range(120)}
            assert b"-OOM" in replies
            assert client.command(b"EXEC").startswith(b"-EXECABORT")
            assert client.command(b"STRLEN", b"key") == b":%d\r\n" % (2 * MIB)
        assert "MemoryError" not in node.log()


def test_a_write_that_a_follower_cannot_hold_is_refused(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 2, groups=1) as cluster:
        limit_address_space(cluster[2], 100 * MIB)
        large = bytes(64 * MIB)
        with RawClient(cluster[1].client_port, 60) as client:

            def is_known() -> bool:
                return client.command(b"PUBLISH", b"nobody", large).startswith(b"-OOM")

            wait_for(is_known, "node 1 knows the limit of node 2", 60)
            assert client.command(b"SET", b"key", large).startswith(b"-OOM the request")
            wait_for(lambda: client.command(b"EXISTS", b"key") == b":0\r\n", "the group serves")
        assert "MemoryError" not in cluster[2].log()


@pytest.mark.long
def test_a_replica_does_not_hold_two_states_while_it_catches_up(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=1) as cluster:
        leader = cluster[wait_for(lambda: cluster.leader_of(1), "a leader")]
        node = cluster[leader.node % 3 + 1]
        empty_bytes = shard_bytes(node, "VmRSS")
        with connect(leader.client_port, seconds=30.0) as client:
            for number in range(800):
                client.set(str(number), bytes(MIB // 8))
        catch_up_by_snapshot(node, leader)
        assert shard_bytes(node, "VmHWM") - empty_bytes < 133 * MIB
