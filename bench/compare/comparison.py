"""Runs of each load on each server in turn, and their medians."""

from __future__ import annotations

import contextlib
import shutil
import statistics
from collections.abc import Callable, Iterator, Sequence
from typing import NamedTuple

from bench.compare import load
from bench.compare.etcd_members import EtcdMembers, running_etcd
from bench.compare.members import Members, directory_of
from bench.compare.rafter_members import RafterMembers, Settings, running_rafter
from bench.compare.redis_members import RedisMembers, running_redis
from bench.compare.rows import Row

PACKAGES = {"etcd": ("etcd", "etcd-server"), "redis": ("redis-server", "redis-server")}
"""Program and Debian package of the servers that are not ours."""


class Measured(NamedTuple):
    """The median of each figure over the runs of one load on one server."""

    row: Row
    server: str
    runs: tuple[load.Run, ...]

    def median(self, figure: str) -> float:
        """Return the median of a field of `Run`."""
        return float(statistics.median(getattr(run, figure) for run in self.runs))


def missing_packages(servers: Sequence[str]) -> list[str]:
    """Return Debian's packages that are needed to compare these servers, and are not there."""
    programs = [PACKAGES[server] for server in servers if server in PACKAGES]
    missing = [package for program, package in programs if not shutil.which(program)]
    return missing + load.missing_packages()


@contextlib.contextmanager
def running(
    server: str, settings: Settings
) -> Iterator[RafterMembers | EtcdMembers | RedisMembers]:
    """Run three members of a server, with nothing in them, for the length of a with statement."""
    with directory_of(server) as directory:
        if server == "rafter":
            with running_rafter(directory, settings) as rafter:
                yield rafter
        elif server == "etcd":
            with running_etcd(directory) as etcd:
                yield etcd
        else:
            with running_redis(directory) as primary:
                yield primary


def measure(members: Members, row: Row, seconds: float) -> load.Run:
    """Put a load on running servers."""
    program = load.build()
    data = [
        "-keys", str(row.keys), "-value-bytes", str(row.value_bytes),
        "-writes", row.writes, "-members", str(row.members),
    ]  # fmt: skip
    spoken = members.load()
    if row.get_percent:
        load.call(program, ["-task", "fill", *spoken, *data])
    shape = [
        "-clients", str(row.clients), "-pipeline", str(row.pipeline),
        "-gets", str(row.get_percent), "-pids", ",".join(map(str, members.pids())),
    ]  # fmt: skip
    return load.run(program, [*spoken, *data, *shape], seconds)


def compare(
    rows: Sequence[Row],
    servers: Sequence[str],
    seconds: float,
    rounds: int,
    settings: Settings,
    tell: Callable[[str], None],
) -> Iterator[list[Measured]]:
    """Measure all loads on all servers, and that `rounds` times, from fresh servers each time.

    Yields all that is measured so far after each run. So that a machine whose speed drifts treats
    all alike, the loads with the same clients follow each other.
    """
    runs: dict[tuple[Row, str], list[load.Run]] = {
        (row, server): [] for row in rows for server in servers if server in row.servers
    }
    in_turns = sorted(runs, key=lambda run: (run[0].clients, run[0].pipeline))
    for number in range(rounds):
        for row, server in in_turns:
            with running(server, settings) as members:
                run = measure(members, row, seconds)
            runs[row, server].append(run)
            tell(
                f"{row.name} {server}, {number + 1} of {rounds}: {run.rate:,.0f} ops/s, "
                f"p50 {run.p50_ms:.2f} ms, CPU {run.cpu_us:.1f} µs"
            )
            yield [Measured(*which, tuple(done)) for which, done in runs.items() if done]
