"""Backups and archives of real clusters, and the data that must survive them."""

from __future__ import annotations

import json
import os
import random
import subprocess
import threading
import time
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Any

import redis

from tests.cluster.kit import Cluster
from tests.cluster.workload import connect
from tests.kv.tools.cli.logged_cluster import opened
from tests.support import warm
from tests.support.waiting import wait_for

ACCOUNTS = 12
START = 100


def cli(
    cluster: Cluster, *arguments: str, directory: Path = warm.ROOT
) -> subprocess.CompletedProcess[bytes]:
    surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    return warm.run("rafter_kv.cli", *arguments, environment=surroundings, directory=directory)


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


class Archive:
    """An archive in a directory of the test."""

    def __init__(self, cluster: Cluster, directory: Path) -> None:
        self.cluster = cluster
        self.directory = directory
        self.path = directory / "archive"
        self.path.mkdir()

    @contextmanager
    def service(self) -> Iterator[None]:
        """Run the service, and kill it."""
        surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": self.cluster.endpoints}
        errors = self.directory / "errors"
        with errors.open("ab") as file:
            process = warm.start(
                "rafter_kv.cli", "archive", str(self.path), "--every", "0.2",
                stderr=file, environment=surroundings, directory=self.directory,
            )  # fmt: skip
        try:
            yield
            assert process.poll() is None, errors.read_text()
        finally:
            process.kill()
            process.wait()

    def moment(self, client: Any) -> str:
        """Wait until all writes are archived, and return a later time."""
        now_ms = time.time() * 1000
        client.set("last", now_ms)  # nothing is archived while nothing changes
        wait_for(lambda: opened(self.path).newest_chunk_ms >= now_ms, "it is archived")
        return str(time.time())

    def restore(self, cluster: Cluster, to: str) -> int:
        """Restore the archive at a time, and return the number of keys."""
        done = cli(cluster, "restore", str(self.path), "--to", to, "-o", "json")
        assert done.returncode == 0, done.stderr
        restored: int = json.loads(done.stdout)["restored"]
        return restored


@contextmanager
def archiver(cluster: Cluster, folder: Path, *options: str) -> Iterator[warm.WarmProcess]:
    """Run an archiver, and kill it. Its messages are in `archivers.log` beside the folder."""
    folder.mkdir(exist_ok=True)
    surroundings = {**os.environ, "RAFTERCLI_ENDPOINTS": cluster.endpoints}
    with (folder.parent / "archivers.log").open("ab") as log:
        process = warm.start(
            "rafter_kv.cli", "archive", str(folder), *options, stderr=log, environment=surroundings
        )
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def active_pid(cluster: Cluster) -> int:
    """Return the process that has the lease, or 0."""
    rows = json.loads(cli(cluster, "status", "-o", "json").stdout or "{}").get("archives")
    return int(rows[0]["archiver"].rpartition(":")[2] or 0) if rows else 0
