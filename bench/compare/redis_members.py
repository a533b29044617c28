"""Redis: a primary and two replicas, each of which syncs its append-only file at every write."""

from __future__ import annotations

import contextlib
import time
from collections.abc import Iterator
from pathlib import Path

import redis

from bench.compare.members import Processes
from tests.cluster.workload import connect
from tests.support.ports import HOST, free_ports
from tests.support.redis_server import redis_command
from tests.support.waiting import wait_for


class RedisMembers(Processes):
    """Server 0 is the primary; the others, if any, replicate it."""

    def __init__(self, directory: Path, servers: int = 3) -> None:
        super().__init__(directory)
        self._base = free_ports(servers)
        self._servers = servers
        self.address = f"{HOST}:{self._base}"

    def start_all(self) -> None:
        """Start the servers and wait until the replicas have what the primary has."""
        for server in range(self._servers):
            self._start(server)
        wait_for(self._is_complete, "Redis answers and has its replicas")

    def restart(self) -> float:
        """Stop the primary in order, start it again, and return when that was."""
        self.terminate(0)
        started = time.monotonic()
        self._start(0)
        return started

    def _start(self, server: int) -> None:
        data = self.directory / f"s{server}"
        data.mkdir(exist_ok=True)
        replicates = ["--replicaof", HOST, str(self._base)] if server else []
        # Without snapshots beside the append-only file, which is never written anew, and without a
        # pause before replicas get their first copy. That spares it work, and memory that a child
        # shares would count half.
        self.start(server, redis_command(
            self._base + server, data, "--appendonly", "yes", "--appendfsync", "always",
            "--auto-aof-rewrite-percentage", "0",
            "--repl-diskless-sync-delay", "0", *replicates,
        ))  # fmt: skip

    def load(self) -> list[str]:
        """Return the load generator's options. Each write waits for one replica."""
        return ["-addresses", self.address, "-wait", "1"]

    def _is_complete(self) -> bool:
        self.check()
        try:
            with connect(self._base) as client:
                state = client.info("replication")
        except redis.RedisError:
            return False
        replicas = [state.get(f"slave{number}", {}) for number in range(self._servers - 1)]
        return all(replica.get("state") == "online" for replica in replicas)


@contextlib.contextmanager
def running_redis(directory: Path, servers: int = 3) -> Iterator[RedisMembers]:
    """Run Redis for the length of a with statement."""
    members = RedisMembers(directory, servers)
    try:
        members.start_all()
        yield members
    finally:
        members.stop()
