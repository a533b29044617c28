"""The servers on which rows run, and the CPU time that they use."""

from __future__ import annotations

import resource
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from enum import Enum
from pathlib import Path

from bench.clocks import cpu_time
from bench.compare.members import directory_of
from bench.costs.servers import NO_SNAPSHOTS, PATIENT, Refused, Running, one_node, one_redis
from tests.cluster.gateways import environment_of, running_gateway
from tests.cluster.kit import HOST, Node
from tests.kv.tls_kit import client_tls
from tests.support.ports import free_ports
from tests.transport.tls_support import Authority

_SYNCING = "--appendonly", "yes", "--appendfsync", "always", "--auto-aof-rewrite-percentage", "0"
_LIBRARY_PROGRAM = Path(__file__).with_name("library_program.py")
_IDLE_SECONDS, _IDLE_READINGS = 0.25, 4


class Stage(Enum):
    """The kind of server that a row needs."""

    PLAIN = "plain"
    TLS = "tls"
    GATEWAY = "gateway"
    JSON = "json"
    SEARCH = "search"
    BLOOM = "bloom"
    FEEDS = "feeds"
    EVICTION = "eviction"
    TOOLS = "tools"
    """A node that takes snapshots as usual."""
    LIBRARY = "library"
    LIBRARY_SOCKET = "library socket"


LIKE_REDIS = (Stage.PLAIN, Stage.TLS)
"""The means of all rows are of these."""
MODULES = (Stage.JSON, Stage.SEARCH, Stage.BLOOM)


class Server:
    """A running build of rafter, or Redis. `build` is None for Redis and for this checkout."""

    def __init__(self, running: Running, directory: Path, build: Path | None = None) -> None:
        self.running = running
        self._directory = directory
        self._build = build
        self._idle_share = 0.0

    def calibrate(self) -> None:
        """Measure what it uses while idle, which `cpu_seconds` then leaves out."""
        self.running.load_kernels()
        shares = (self.running.busy_share(_IDLE_SECONDS) for _ in range(_IDLE_READINGS))
        self._idle_share = min(shares)

    def cpu_seconds(self, work: Callable[[], object]) -> float:
        """Return the CPU time that some work costs the server, and `rafter-cli` if that runs."""
        self.running.settle()
        used, began = self._used(), time.monotonic()
        work()
        self.running.settle()
        seconds = self._used() - used
        return max(seconds - self._idle_share * (time.monotonic() - began), seconds / 2)

    def run_cli(self, arguments: str) -> None:
        """Run the `rafter-cli` of the same build. Raises Refused if it fails."""
        endpoint = f"{HOST}:{self.running.port}"
        result = subprocess.run(
            [sys.executable, "-m", "rafter_kv.cli", "--endpoints", endpoint, *arguments.split()],
            cwd=self._directory, env=environment_of(self._build), capture_output=True, text=True,
            check=False,
        )  # fmt: skip
        if result.returncode:
            raise Refused(result.stderr.strip()[-200:])

    def _used(self) -> float:
        children = resource.getrusage(resource.RUSAGE_CHILDREN)
        return cpu_time(self.running.pids) + children.ru_utime + children.ru_stime


def has_stage(build: Path, stage: Stage) -> bool:
    """Return whether another build can run the rows of a stage."""
    return stage is not Stage.GATEWAY or (build / "rafterd" / "shard" / "gateway").is_dir()


@contextmanager
def rafter(stage: Stage, groups: int = 1, build: Path | None = None) -> Iterator[Server]:
    """Run this checkout, or the packages in `build`."""
    with directory_of("sizes") as directory, ExitStack() as stack:
        if stage in (Stage.LIBRARY, Stage.LIBRARY_SOCKET):
            running = _library(stack, stage, directory, build)
        else:
            running = _node(stack, stage, groups, directory, build)
        yield Server(running, directory, build)


def _node(
    stack: ExitStack, stage: Stage, groups: int, directory: Path, build: Path | None
) -> Running:
    extra, tls = dict(PATIENT if stage is Stage.TOOLS else NO_SNAPSHOTS), None
    if stage is Stage.TLS:
        authority = Authority(directory)
        tls = client_tls(authority)
        extra["client"] += '\ntls_certificate = "{}"\ntls_key = "{}"'.format(*authority.issue(HOST))
    cluster = stack.enter_context(one_node(groups, build, extra))
    if stage is not Stage.GATEWAY:
        return Running(cluster[1].client_port, _pids(cluster[1]), tls)
    gateway = stack.enter_context(
        running_gateway(cluster, directory, is_warm=False, packages=build)
    )
    gateway.wait_ready()
    return Running(gateway.client_port, _pids(cluster[1]) + _pids(gateway))


def _pids(node: Node) -> list[int]:
    assert node.process is not None
    return [node.process.pid, *node.shard_pids()]


def _library(stack: ExitStack, stage: Stage, directory: Path, build: Path | None) -> Running:
    port, pids = free_ports(3), []
    roles = [("node", port, port + 1), ("client", port + 2, port)]
    for role, own, other in roles[: 1 if stage is Stage.LIBRARY else 2]:
        command = [sys.executable, str(_LIBRARY_PROGRAM), role, str(own), str(other)]
        process = stack.enter_context(
            subprocess.Popen(
                command, cwd=directory, env=environment_of(build), stdout=subprocess.PIPE
            )
        )
        stack.callback(process.kill)
        assert process.stdout is not None
        if not process.stdout.readline():
            raise RuntimeError(f"the library's {role} did not start")
        pids.append(process.pid)
    return Running(own, pids)


def has_redis(stage: Stage, modules: Mapping[str, str]) -> bool:
    """Return whether Redis can run the rows of a stage."""
    return stage in (*LIKE_REDIS, Stage.GATEWAY, Stage.EVICTION) or stage.value in modules


@contextmanager
def redis(program: str, stage: Stage, modules: Mapping[str, str]) -> Iterator[Server]:
    """Run a Redis that syncs every write."""
    settings = [*_SYNCING]
    if stage.value in modules:
        settings += "--loadmodule", modules[stage.value]
    with directory_of("sizes") as directory:
        if stage is Stage.TLS:
            authority, port = Authority(directory), free_ports()
            certificate, key = map(str, authority.issue(HOST))
            settings += "--tls-port", str(port), "--tls-auth-clients", "no"
            settings += "--tls-cert-file", certificate, "--tls-key-file", key
        with one_redis(program, *settings) as running:
            is_plain = stage is not Stage.TLS
            served = running if is_plain else Running(port, running.pids, client_tls(authority))
            yield Server(served, directory)
