"""`rafter-cli backup` and `restore`: whole clusters, while clients write and nodes die."""

import json
import os
import random
import subprocess
import threading
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from itertools import chain
from pathlib import Path
from typing import Any

import pytest
import redis

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint, Unavailable
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.tools.backup.backup_entries import snapshot_content
from rafter_kv.tools.backup.backup_file import BackupReader
from rafter_kv.tools.backup.backup_source import BackupSource
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.states import stop_and_compare
from tests.cluster.workload import connect
from tests.support import warm
from tests.support.scale import scaled
from tests.support.waiting import wait_for

ACCOUNTS = 12
START = 100
BACKUPS = scaled(1, 3)


def cli(
    cluster: Cluster, *arguments: str, directory: Path = warm.ROOT
) -> subprocess.CompletedProcess[bytes]:
    surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    return warm.run("rafter_kv.cli", *arguments, environment=surroundings, directory=directory)


def strings_of(path: Path) -> dict[bytes, bytes]:
    """Return the strings in database 0 of a backup."""
    found = {}
    with path.open("rb") as file:
        for image in BackupReader(file).groups():
            for entry in snapshot_content(image.chunks, image.ahead_ms):
                if isinstance(entry, Entry) and isinstance(entry.value, bytes):
                    found[entry.key] = entry.value
    return found


def fill(client: Any) -> None:
    """Make keys of all types, small ones in two databases, and those that need several parts."""
    for database, name, count in ((7, "small", 10), (0, "small", 10), (0, "large", 3_000)):
        client.select(database)
        members = {b"%0100d" % number: number for number in range(count)}
        client.hset(f"{name}:hash", mapping=members)
        client.sadd(f"{name}:set", *members)
        client.rpush(f"{name}:list", *members)
        client.zadd(f"{name}:sorted", members)
        client.set(f"{name}:string", os.urandom(500 * count))
        for start in range(0, count, 500):
            pipeline = client.pipeline(transaction=False)
            for number in range(start, min(start + 500, count)):
                pipeline.xadd(f"{name}:stream", {"text": b"%0100d" % number}, f"{1 + number}-1")
            pipeline.execute()
        client.xgroup_create(f"{name}:stream", "readers", 0)
        client.xreadgroup("readers", "me", {f"{name}:stream": ">"}, count=3)
        client.pexpireat(f"{name}:hash", 4_000_000_000_123 + count)


def content(client: Any) -> dict[tuple[int, bytes], object]:
    """Return the values of those keys in a form that can be compared, with their deadlines."""
    found: dict[tuple[int, bytes], object] = {}
    readers = {
        b"hash": client.hgetall,
        b"set": client.smembers,
        b"list": lambda key: client.lrange(key, 0, -1),
        b"zset": lambda key: client.zrange(key, 0, -1, withscores=True),
        b"string": client.get,
        b"stream": lambda key: (
            client.xrange(key),
            client.xinfo_groups(key),
            client.xpending_range(key, "readers", "-", "+", 100, consumername="me")[0][
                "message_id"
            ],
        ),
    }
    for database in (0, 7):
        client.select(database)
        for key in [*client.scan_iter("small:*"), *client.scan_iter("large:*")]:
            value = readers[client.type(key)](key)
            found[database, key] = value, client.pexpiretime(key)
    client.select(0)
    return found


@contextmanager
def money_moves(cluster: Cluster) -> Iterator[None]:
    """Let clients move money between accounts, and count in two groups, one after the other."""
    is_over = threading.Event()
    strange: list[str] = []
    moved = [0] * 4

    def work(port: int, seed: int) -> None:
        generator = random.Random(seed)
        client: Any = connect(port)
        with closing(client):
            number = 0
            while not is_over.is_set():
                one, other = generator.sample(range(ACCOUNTS), 2)
                pipeline = client.pipeline()
                pipeline.decrby(f"account:{one}", 7).incrby(f"account:{other}", 7)
                try:
                    pipeline.execute()
                    number += 1
                    # The second is sent when the first is answered.
                    client.set(f"first:{seed}", number)
                    client.set(f"then:{seed}", number)
                    moved[seed] += 1
                except redis.RedisError as error:
                    strange.append(str(error))

    threads = [
        threading.Thread(target=work, args=(cluster[1 + seed % 3].client_port, seed))
        for seed in range(4)
    ]
    for thread in threads:
        thread.start()
    try:
        wait_for(lambda: all(moved) and sum(moved) > 50, "each client moves money")
        yield
    finally:
        is_over.set()
        for thread in threads:
            thread.join()
    assert strange == []


@pytest.mark.timeout(300)
def test_a_backup_is_consistent_and_restores_into_a_different_topology(
    tmp_path: Path,
) -> None:
    path = tmp_path / "backup"
    with running_cluster(tmp_path / "old", 3, groups=5) as cluster:
        client: Any = connect(cluster[1].client_port)
        with closing(client):
            fill(client)
            for number in range(ACCOUNTS):
                client.set(f"account:{number}", START)
            client.function_load(
                "#!lua name=l\nredis.register_function('f', function() return 7 end)"
            )
            script = client.script_load("return 8")
            expected = content(client)
        with money_moves(cluster):
            for _ in range(BACKUPS):
                done = cli(cluster, "backup", str(path))
                assert done.returncode == 0, done.stderr
                found = strings_of(path)
                accounts = [int(found[b"account:%d" % number]) for number in range(ACCOUNTS)]
                assert sum(accounts) == ACCOUNTS * START
                for seed in range(4):
                    first, then = (
                        int(found[b"%b:%d" % (name, seed)]) for name in (b"first", b"then")
                    )
                    assert then <= first <= then + 1
        assert stop_and_compare(*cluster) == []
    assert {*os.listdir(tmp_path)} == {"backup", "old"}
    with running_cluster(tmp_path / "new", 1, groups=3) as cluster:
        done = cli(cluster, "restore", str(path), "-o", "json")
        assert done.returncode == 0, done.stderr
        verified = cli(cluster, "backup", "verify", str(path), "-o", "json")
        assert json.loads(done.stdout)["restored"] == json.loads(verified.stdout)["keys"]
        client = connect(cluster[1].client_port)
        with closing(client):
            assert content(client) == expected
            assert client.fcall("f", 0) == 7
            assert client.evalsha(script, 0) == 8
            values = client.mget([f"account:{number}" for number in range(ACCOUNTS)])
            assert sum(map(int, values)) == ACCOUNTS * START
        again = cli(cluster, "restore", str(path))
        assert again.returncode == 1
        assert b"the cluster is not empty" in again.stderr


def test_backups_run_one_at_a_time(three_nodes: Cluster, tmp_path: Path) -> None:
    path = tmp_path / "backup"
    with ExitStack() as stack:
        client = stack.enter_context(Client([Endpoint(HOST, three_nodes[1].client_port)]))
        source = stack.enter_context(BackupSource(client))
        source.prepare()
        refused = cli(three_nodes, "backup", str(path))
        assert refused.returncode == 1
        assert b"BUSY Another backup of this cluster is in progress" in refused.stderr
        assert not path.exists()
    done = cli(three_nodes, "backup", str(path))
    assert done.returncode == 0, done.stderr


def test_a_node_crash_during_a_backup_fails_only_the_backup(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, groups=3) as cluster:
        leader = wait_for(lambda: cluster.leader_of(1), "group 1 has a leader")
        survivor = Endpoint(HOST, cluster[leader % 3 + 1].client_port)
        with Client([survivor]) as client, BackupSource(client) as source:
            source.prepare()
            cluster[leader].kill()
            cluster[leader].start()
            cluster[leader].wait_ready()
            images = (source.chunks(group) for group in source.groups)
            with pytest.raises(Unavailable, match="run the backup again"):
                list(chain.from_iterable(images))
        done = cli(cluster, "backup", str(tmp_path / "backup"))
        assert done.returncode == 0, done.stderr
