"""Runs docs/guides/migrating.md, with Celery, Redis with Sentinel, and three nodes."""

import os
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

import pytest

from tests.cluster import manual
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.kv.data.rdb.contents import call, contents
from tests.programs.environment import next_line, running
from tests.support.ports import free_ports
from tests.support.redis_server import running_redis_port
from tests.support.tools import need_tool
from tests.support.waiting import wait_for

WORKER = ("-A", "celery_migration", "-q", "worker", "--pool", "solo")
ALONE = ("--without-mingle", "--without-gossip", "--without-heartbeat")


class Reader:
    """Types the blocks of the guide into one shell, in their order, with local addresses."""

    def __init__(self, shell: subprocess.Popen[str], log: Path, ports: dict[str, int]) -> None:
        self.blocks = manual.examples("migrating")
        self.ports = ports
        self._shell = shell
        self._log = log

    def run(self, beginning: str) -> str:
        (block,) = (each for each in self.blocks if each.startswith(beginning))
        self.blocks.remove(block)
        for address, port in self.ports.items():
            for separator in ": ":
                block = block.replace(address.replace(":", separator), f"{HOST}{separator}{port}")
        return self.type(block)

    def type(self, text: str) -> str:
        print(f"{text}\necho END", file=self._shell.stdin, flush=True)
        return "\n".join(iter(lambda: next_line(self._shell, self._log), "END"))


@contextmanager
def reading(directory: Path, ports: dict[str, int]) -> Iterator[Reader]:
    folders = Path(sys.executable).parent, Path(need_tool("redis-cli")).parent, os.environ["PATH"]
    log = directory / "shell.log"
    with log.open("w") as errors, subprocess.Popen(
        ["timeout", "300", "bash", "-e", "-o", "pipefail"],
        stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=errors, text=True, cwd=directory,
        env=os.environ | {"PATH": ":".join(map(str, folders))}, start_new_session=True,
    ) as shell:  # fmt: skip
        try:
            yield Reader(shell, log, ports)
        finally:
            with suppress(ProcessLookupError):
                os.killpg(shell.pid, signal.SIGKILL)


class Application:
    """A producer and a worker, configured by the shell's $BROKER alone."""

    def __init__(self, reader: Reader, directory: Path, stack: ExitStack) -> None:
        self._log = directory / "celery.log"
        self._settings = {"BROKER": reader.type('echo "$BROKER"'), "LEDGER": f"{directory}/ledger"}
        self._producer = stack.enter_context(
            running(self._log, "python", "celery_migration.py", url="", **self._settings)
        )

    @contextmanager
    def working(self) -> Iterator[None]:
        with running(self._log, "celery", *WORKER, *ALONE, url="", **self._settings):
            yield

    def add(self, first: int, end: int) -> None:
        assert self._ask("add", first, end) == [end - first]

    def collect(self, end: int) -> None:
        assert self._ask("collect", 0, end) == [number**2 for number in range(end)]

    def _ask(self, *words: object) -> list[int]:
        print(*words, file=self._producer.stdin, flush=True)
        return [*map(int, next_line(self._producer, self._log).split())]


@pytest.mark.long
def test_celery_moves_from_redis_and_the_data_move_back(tmp_path: Path) -> None:
    server = need_tool("redis-server")
    settings = ("--appendonly", "yes", "--repl-diskless-sync-delay", "0")
    with (
        running_redis_port(tmp_path, *settings, program=server) as redis,
        running_cluster(tmp_path / "cluster") as cluster,
    ):
        ports = {f"node{node.node}:7379": node.client_port for node in cluster}
        ports |= {"redis1:6379": redis, "redis1:26379": free_ports()}
        with reading(tmp_path, ports) as reader:
            _start_sentinel(reader, tmp_path)
            _move_in(reader, tmp_path)
            _work_through_a_failure(reader, tmp_path, cluster)
            assert sorted(map(int, (tmp_path / "ledger").read_text().split())) == [*range(120)]
            survivor = ports["node1:7379"] = next(n.client_port for n in cluster if n.is_running)
            reader.run("rafter-cli export")
            for name in ("dump.rdb", "copy.rdb"):
                with running_redis_port(tmp_path, "--dbfilename", name, program=server) as loaded:
                    assert contents(loaded) == contents(survivor)
                    assert call(loaded, "DBSIZE") >= 120
            call(survivor, "FLUSHALL")
            call(redis, "SAVE")
            reader.run("rafter-cli import --dry-run")
            assert contents(survivor) == contents(redis)
            assert reader.run("redis-cli -u redis://redis1:6379 SET").split() == ["OK"] * 3
            assert [call(port, "GET", "greeting") for port in (redis, survivor)] == [b"hello", None]
            assert not reader.blocks


def _start_sentinel(reader: Reader, directory: Path) -> None:
    port, primary = reader.ports["redis1:26379"], reader.ports["redis1:6379"]
    (directory / "sentinel.conf").write_text(
        f"bind {HOST}\nport {port}\nsentinel monitor mymaster {HOST} {primary} 1\n"
    )
    reader.type(": > sentinel.log; redis-server sentinel.conf --sentinel >> sentinel.log &")
    wait_for(lambda: "+monitor" in (directory / "sentinel.log").read_text(), "Sentinel runs")


def _move_in(reader: Reader, directory: Path) -> None:
    reader.run("export BROKER='sentinel://redis1")
    with ExitStack() as stack:
        application = Application(reader, directory, stack)
        with application.working():
            application.add(0, 30)
            application.collect(30)
            assert "ready for cutover" in reader.run("export RAFTERCLI_ENDPOINTS")
            application.add(30, 60)
            application.collect(60)
        application.add(60, 90)  # these are queued during the cutover
    assert "the cluster equals the source" in reader.run("kill $follower")


def _work_through_a_failure(reader: Reader, directory: Path, cluster: Cluster) -> None:
    reader.run("export BROKER='sentinel://node1")
    with ExitStack() as stack:
        application = Application(reader, directory, stack)
        with application.working():
            application.collect(90)
            first = cluster[1].client_port
            wait_for(lambda: not call(first, "EXISTS", "unacked"), "all jobs are acknowledged")
            _, port = call(first, "SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
            next(node for node in cluster if node.client_port == int(port)).kill()
            wait_for(lambda: all(map(cluster.leader_of, (1, 2, 3))), "all groups have leaders")
            application.add(90, 120)
            application.collect(120)
