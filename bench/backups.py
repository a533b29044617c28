"""The duration of backup and restore, and their effect on client latency.

One shard holds values of 1,000 bytes, which compress to half. A client sends SET, GET and PING in
turn, without pipelining. *Alone* is its baseline.

*Held* is the latency minus the time that runnable threads waited for a CPU. For PING, that is how
long the node's loop was busy. A GET may also wait for earlier writes, and so for the disk.
"""

from __future__ import annotations

import argparse
import os
import random
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

from bench.children import Child, Stream
from bench.figures import Figure, show
from bench.pauses import PAUSE_TARGET_MS
from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from tests.cluster.kit import HOST, Node, running_cluster

MIB = 1024
VALUE_BYTES = 1000
BATCH_KEYS = 500
ALONE_SECONDS = 10.0


class Seen(NamedTuple):
    """A client's latencies, in seconds."""

    waits: list[float]
    get_held: list[float]
    ping_held: list[float]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m bench backups", description=__doc__.splitlines()[0]
    )
    parser.add_argument("--mib", type=int, default=MIB, help=f"of values; default {MIB}")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    keys = arguments.mib * (1 << 20) // VALUE_BYTES
    with tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory:
        show(list(figures(Path(directory), keys)), as_json=arguments.json)


def figures(directory: Path, keys: int) -> Iterator[Figure]:
    """Fill a node, back it up, and restore it into another one."""
    backup = directory / "backup"
    with running_cluster(directory / "old", 1) as cluster:
        fill(cluster[1], keys)
        with asking(cluster[1], keys) as alone:
            time.sleep(ALONE_SECONDS)
        yield from latencies("alone", alone)
        yield from measured("backup", cluster[1], keys, ["backup", str(backup)])
    yield Figure("backup_size", backup.stat().st_size / (1 << 20), "MiB", "")
    with running_cluster(directory / "new", 1) as cluster:
        command = ["restore", "--continue", str(backup)]
        yield from measured("restore", cluster[1], keys, command)


def fill(node: Node, keys: int) -> None:
    """Write the keys."""
    with Client([Endpoint(HOST, node.client_port)]) as client:
        for start in range(0, keys, BATCH_KEYS):
            numbers = range(start, min(start + BATCH_KEYS, keys))
            client.call_many(
                [
                    [b"SET", b"key:%d" % number, os.urandom(VALUE_BYTES // 2).hex().encode()]
                    for number in numbers
                ]
            )


def measured(name: str, node: Node, keys: int, command: list[str]) -> Iterator[Figure]:
    """Run a command of rafter-cli while a client asks."""
    threads = Threads(*node.shard_pids())
    before, _ = threads.seconds()
    with asking(node, keys) as seen:
        started = time.monotonic()
        arguments = ["--endpoints", node.endpoint, *command]
        process = subprocess.Popen([sys.executable, "-m", "rafter_kv.cli", *arguments])
        _, status, used = os.wait4(process.pid, 0)
        process.returncode = os.waitstatus_to_exitcode(status)
        assert process.returncode == 0
        seconds = time.monotonic() - started
        after, _ = threads.seconds()
    yield Figure(f"{name}_wall", seconds, "s", "for comparison")
    yield Figure(f"{name}_cpu_of_node", after - before, "s", "with the client's commands")
    yield Figure(f"{name}_cpu_of_cli", used.ru_utime + used.ru_stime, "s", "")
    yield from latencies(name, seen)


def latencies(name: str, seen: Seen) -> Iterator[Figure]:
    """Format a client's latencies."""
    parts = statistics.quantiles(seen.waits, n=1000, method="inclusive")
    for label, value in (("p50", parts[499]), ("p99", parts[989]), ("p99.9", parts[998])):
        yield Figure(f"{name}_{label}", value * 1e3, "ms", "")
    yield Figure(f"{name}_longest", max(seen.waits) * 1e3, "ms", f"of {len(seen.waits):,}")
    yield Figure(f"{name}_get_held", max(seen.get_held) * 1e3, "ms", "for comparison")
    yield Figure(f"{name}_ping_held", max(seen.ping_held) * 1e3, "ms", f"<= {PAUSE_TARGET_MS:.0f}")


class Threads:
    """What Linux counts of the threads of some processes, those that have ended included."""

    def __init__(self, *processes: int) -> None:
        self._processes = processes
        self._counts: dict[str, tuple[int, int]] = {}

    def seconds(self) -> tuple[float, float]:
        """Return how long they have run, and how long they have waited for a processor."""
        for process in self._processes:
            for task in os.listdir(f"/proc/{process}/task"):
                with suppress(OSError), open(f"/proc/{process}/task/{task}/schedstat") as file:
                    run, waited, _ = map(int, file.read().split())
                    self._counts[task] = run, waited
        run_times, waits = zip(*self._counts.values(), strict=True)
        return sum(run_times) / 1e9, sum(waits) / 1e9


@contextmanager
def asking(node: Node, keys: int) -> Iterator[Seen]:
    """Let a client ask meanwhile; afterwards there is what it has seen."""
    seen = Seen([], [], [])

    def ask(stream: Stream) -> None:
        generator = random.Random(1)
        threads = Threads(*node.shard_pids(), os.getpid())
        value = b"x" * VALUE_BYTES
        with socket.create_connection((HOST, node.client_port)) as connection:
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            while not select.select([stream.socket], [], [], 0)[0]:
                key = b"key:%d" % generator.randrange(keys)
                seen.waits.append(exchange(connection, b"SET", key, value))
                _, delayed = threads.seconds()
                for command, held in (((b"GET", key), seen.get_held), ((b"PING",), seen.ping_held)):
                    seconds = exchange(connection, *command)
                    before, (_, delayed) = delayed, threads.seconds()
                    seen.waits.append(seconds)
                    held.append(max(0.0, seconds - (delayed - before)))
        stream.receive()
        stream.send(seen)

    with Child(ask) as child:
        yield seen
        child.stream.send("stop")
        for own, found in zip(seen, child.stream.receive(), strict=True):
            own.extend(found)


def exchange(connection: socket.socket, *command: bytes) -> float:
    """Send a command, and return how many seconds its reply took."""
    parts = b"".join(b"$%d\r\n%b\r\n" % (len(part), part) for part in command)
    started = time.perf_counter()
    connection.sendall(b"*%d\r\n%b" % (len(command), parts))
    reply = connection.recv(1 << 16)
    while reply.count(b"\r\n") < 1 + reply.startswith(b"$"):
        reply += connection.recv(1 << 16)
    return time.perf_counter() - started


if __name__ == "__main__":
    main()
