"""Sentinel clients that all work on one cluster while its master fails. Also for bench.failover."""

from __future__ import annotations

import contextlib
import os
import shutil
import signal
import subprocess
import threading
import time
from collections.abc import Iterator
from itertools import pairwise
from pathlib import Path

import redis

from tests.cluster.kit import HOST, Cluster, Node, running_cluster
from tests.programs.environment import PROGRAMS, running
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

CLIENT_LOGIN, SENTINEL_LOGIN = "for-data", "for-sentinels"
TIMEOUT_SECONDS = 1.0
RECOVERY_SECONDS = 120.0
COMMANDS = {
    "redis-py": "python sentinel_counter.py redis-py",
    "django-redis": "python sentinel_counter.py django-redis",
    "ioredis": "node sentinel_ioredis.js",
    "Sidekiq jobs": "sidekiq --require ./sentinel_sidekiq.rb --concurrency 1",
    "Celery producer": "python sentinel_celery.py send",
    "Celery results": "python sentinel_celery.py results",
}
"""Each prints a growing number whenever it has completed an operation."""
_WORKER = (
    "celery --quiet --app sentinel_celery worker --pool solo "
    "--without-gossip --without-heartbeat --without-mingle"
)
_SYSTEM_PROGRAMS = ("node", "sidekiq")


def missing_programs() -> list[str]:
    """Return what has to be installed first."""
    missing = [name for name in _SYSTEM_PROGRAMS if shutil.which(name) is None]
    return missing if (PROGRAMS / "node_modules/ioredis").exists() else [*missing, "make programs"]


class Progress(threading.Thread):
    """Collects the numbers that a program prints, with the times of their arrival."""

    def __init__(self, process: subprocess.Popen[str], log: Path) -> None:
        super().__init__(daemon=True)
        self.numbers: list[int] = []
        self._times: list[float] = []
        self._process = process
        self._log = log

    def run(self) -> None:
        assert self._process.stdout is not None
        for line in self._process.stdout:
            if line.strip().isdigit():
                self.numbers.append(int(line))
                self._times.append(time.monotonic())

    def outage_after(self, moment: float) -> float:
        """Wait for several operations after a moment; return the longest pause among them."""

        def later() -> list[float] | None:
            assert self._process.poll() is None, "the program has ended"
            times = [each for each in self._times if each > moment]
            return times if len(times) >= 5 else None

        try:
            times = wait_for(later, f"{self._log.stem} works", RECOVERY_SECONDS)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self._log.read_text()[-3000:]}") from None
        return max(second - first for first, second in pairwise([moment, *times]))


def outages(programs: dict[str, Progress]) -> dict[str, float]:
    """Wait until all programs work; return for how long each did not, from now on."""
    now = time.monotonic()
    return {name: progress.outage_after(now) for name, progress in programs.items()}


class Drill:
    """A cluster with passwords and dedicated Sentinel ports, and the programs that use it."""

    def __init__(self, cluster: Cluster, ports: dict[int, int]) -> None:
        self.cluster = cluster
        self.ports = ports
        self.programs: dict[str, Progress] = {}

    def master(self) -> Node:
        """Wait until all nodes name the same master and know each other."""

        def agreed() -> Node | None:
            states = set()
            for port in self.ports.values():
                with redis.Redis(HOST, port, password=SENTINEL_LOGIN, protocol=2) as client:
                    state = client.sentinel_masters().get("mymaster", {})
                states.add((state.get("port"), state.get("num-other-sentinels")))
            return next((node for node in self.cluster if states == {(node.client_port, 2)}), None)

        return wait_for(agreed, "the sentinels agree")

    def fail(self, node: Node, fault: signal.Signals) -> dict[str, float]:
        """Send a signal to all processes of a node, and return `outages`."""
        assert node.process is not None
        for pid in (node.process.pid, *node.shard_pids()):
            with contextlib.suppress(ProcessLookupError):
                os.kill(pid, fault)
        return outages(self.programs)


@contextlib.contextmanager
def running_drill(directory: Path, groups: int) -> Iterator[Drill]:
    """Run three nodes and all programs. These ask the master's sentinel first: the worst case."""
    ports = {node: free_ports() for node in (1, 2, 3)}
    logins = f'requirepass = "{CLIENT_LOGIN}"\nsentinel_requirepass = "{SENTINEL_LOGIN}"'
    extra = {node: {"client": f"{logins}\nsentinel_port = {port}"} for node, port in ports.items()}
    with contextlib.ExitStack() as stack:
        cluster = running_cluster(directory, groups=groups, extra_of_node=extra)
        drill = Drill(stack.enter_context(cluster), ports)
        first = drill.master().node
        order = sorted(ports.values(), key=lambda port: port != ports[first])
        drill.programs = stack.enter_context(running_programs(directory, order))
        yield drill


@contextlib.contextmanager
def running_programs(
    directory: Path, ports: list[int], commands: dict[str, str] | None = None
) -> Iterator[dict[str, Progress]]:
    """Run programs, by default COMMANDS, with these sentinels, and wait until they work."""
    programs = {}
    with contextlib.ExitStack() as stack:
        for name, line in (commands or {**COMMANDS, "Celery worker": _WORKER}).items():
            command, *arguments = line.split()
            command = str(shutil.which(command)) if command in _SYSTEM_PROGRAMS else command
            log = directory / f"{name}.log"
            program = running(
                log, command, *arguments, url="", NODE_PATH=str(PROGRAMS / "node_modules"),
                PASSWORD=CLIENT_LOGIN, SENTINEL_PASSWORD=SENTINEL_LOGIN,
                TIMEOUT=str(TIMEOUT_SECONDS),
                SENTINEL_PORTS=" ".join(map(str, ports)),
            )  # fmt: skip
            process = stack.enter_context(program)
            if line != _WORKER:
                progress = programs[name] = Progress(process, log)
                progress.start()
                stack.callback(progress.join)
            stack.callback(process.kill)
        outages(programs)
        yield programs
