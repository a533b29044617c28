"""A rafter node with one shard, or a Redis server. Both sync every write."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from typing import NamedTuple

from bench.compare.members import directory_of
from bench.compare.redis_members import running_redis
from rafter_kv.version import RAFTER_VERSION
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect

NAMES = ("rafter", "Redis")


class Server(NamedTuple):
    """A running server."""

    port: int
    pids: list[int]
    version: str


@contextlib.contextmanager
def running(name: str) -> Iterator[Server]:
    """Run one of NAMES, without data."""
    with directory_of(name) as directory:
        if name == "rafter":
            with running_cluster(directory, 1, groups=1, shards=1) as cluster:
                yield Server(cluster[1].client_port, cluster[1].shard_pids(), RAFTER_VERSION)
        else:
            with running_redis(directory, 1) as members:
                port = int(members.address.rpartition(":")[2])
                with connect(port) as client:
                    version = client.info()["redis_version"]
                yield Server(port, members.pids(), version)
