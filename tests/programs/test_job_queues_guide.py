"""Runs the workers of docs/guides/job-queues.md while the majority of the nodes is frozen.

Each worker has begun a job before the stall, and finishes it during the stall.
"""

import configparser
import contextlib
import os
import re
import signal
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.manual import example, examples
from tests.cluster.modes import CLUSTER_MODE_LINE
from tests.cluster.workload import connect
from tests.faults.proxy import Proxy
from tests.programs.job_queues import SECONDS_MAX, JobQueue
from tests.support.waiting import wait_for

GUIDE = "job-queues"
SERVER, UNIT = "[client]", "[Service]"
CLIENTS = {"celery": "from celery", "bullmq": "const { Queue", "rq": "from redis"}
"""How each example begins."""
CONNECTED = "close_when_cut_off = false"
"""With this, workers get the errors. Otherwise they may be disconnected first, and survive."""


def as_in_guide(name: str, directory: Path, port: int, without: str) -> JobQueue:
    """Lines of the guide that contain `without` are left out."""
    lines = example(GUIDE, CLIENTS[name]).splitlines(keepends=True)
    code = "".join(line for line in lines if not without or without not in line)
    unit = configparser.ConfigParser()
    unit.read_string(example(GUIDE, UNIT))
    assert unit["Service"]["Restart"] == "always"
    return JobQueue(name, directory, port, code, unit["Service"]["ExecStart"].partition("/bin/")[2])


class Site:
    """Three nodes, and queues that use the first."""

    def __init__(self, directory: Path, stack: contextlib.ExitStack, settings: str) -> None:
        self._directory, self.stack = directory, stack
        self._cluster: Cluster = stack.enter_context(
            running_cluster(
                directory, groups=1, extra={"client": f"{settings}\n{CLUSTER_MODE_LINE}"}
            )
        )
        self._proxy = stack.enter_context(Proxy((HOST, self._cluster[1].client_port)))
        self._client = stack.enter_context(connect(self._cluster[1].client_port))

    def busy_queues(self, *names: str, without: str = "") -> list[JobQueue]:
        """Start queues, and wait until each worker is in its first job."""
        ports = dict.fromkeys(names, self._cluster[1].client_port) | {"celery": self._proxy.port}
        queues = [as_in_guide(name, self._directory, ports[name], without) for name in names]
        for queue in queues:
            queue.start(self.stack)
        for queue in queues:
            queue.add(2)
            wait_for(queue.runs, f"{queue.name} begins its job", SECONDS_MAX)
        return queues

    def _has_no_leader(self) -> bool:
        return str(self._client.cluster("INFO")["cluster_state"]) == "fail"

    def has_failed_a_script(self) -> bool:
        """Of these libraries, BullMQ runs scripts to finish a job."""
        counts = self._client.info("commandstats")
        rows = [counts.get(name, {}) for name in ("cmdstat_eval", "cmdstat_evalsha")]
        return any(row.get("failed_calls") or row.get("rejected_calls") for row in rows)

    def interrupt_brpop(self) -> None:
        """Make Celery send new commands: a BRPOP that a frozen leader has got waits for minutes."""
        self._proxy.reset()

    @contextlib.contextmanager
    def stall(self, *, is_early: bool = False) -> Iterator[None]:
        """Freeze the other nodes and let the jobs finish, for the length of a with statement.

        The jobs finish once the leader is missed, or with `is_early` while it still gets commands.
        """
        pids: list[int] = []
        for node in self._cluster[2], self._cluster[3]:
            assert node.process is not None
            pids += [node.process.pid, *node.shard_pids()]  # a supervisor kills frozen shards
        try:
            for pid in pids:
                os.kill(pid, signal.SIGSTOP)
            wait_for(lambda: is_early or self._has_no_leader(), "the leader is missed")
            (self._directory / "gate").touch()
            yield
        finally:
            for pid in reversed(pids):
                with contextlib.suppress(ProcessLookupError):
                    os.kill(pid, signal.SIGCONT)
        for node in self._cluster:
            node.wait_ready()


@pytest.fixture
def make_site(tmp_path: Path) -> Iterator[Callable[[str], Site]]:
    with contextlib.ExitStack() as stack:
        yield lambda settings: Site(tmp_path, stack, settings)


@pytest.mark.quick
def test_every_example_is_run():
    starts = SERVER, *CLIENTS.values(), UNIT
    assert examples(GUIDE) == [example(GUIDE, start) for start in starts]


@pytest.mark.parametrize("length", [5.5, pytest.param(15, marks=pytest.mark.long)])
def test_with_the_longer_request_timeout_no_worker_notices_a_stall(make_site, length):
    site = make_site(example(GUIDE, SERVER).removeprefix(SERVER))
    queues = site.busy_queues(*CLIENTS)
    with site.stall():
        time.sleep(length)  # beyond the default timeout; nothing is to happen
    for queue in queues:
        assert queue.result() == "4", queue.log()
        queue.assert_goes_on()
        assert "Error" not in queue.log()


@pytest.mark.parametrize(
    ("timeout", "is_early"), [(2, False), pytest.param(4, True, marks=pytest.mark.long)]
)
def test_celery_and_bullmq_go_on_after_a_stall_that_outlasts_the_timeout(
    make_site, timeout, is_early
):
    site = make_site(f"{CONNECTED}\nrequest_timeout_seconds = {timeout}")
    celery, bullmq = site.busy_queues("celery", "bullmq")
    with site.stall(is_early=is_early):
        site.interrupt_brpop()
        wait_for(site.has_failed_a_script, "BullMQ gets an error", SECONDS_MAX)
        noticed = re.compile(r"consumer: .*(ClusterDown|No Raft leader|TIMEOUT)|Unrecoverable")
        wait_for(lambda: noticed.search(celery.log()), "Celery gets an error", SECONDS_MAX)
    assert bullmq.result() == "4", bullmq.log()
    for queue in celery, bullmq:
        queue.assert_goes_on()


@pytest.mark.long
def test_without_its_setting_celery_exits(make_site):
    site = make_site(CONNECTED)
    (celery,) = site.busy_queues("celery", without="broker_channel_error_retry")
    with site.stall():
        site.interrupt_brpop()
        wait_for(lambda: "Unrecoverable error" in celery.log(), "it gives up", SECONDS_MAX)
    wait_for(celery.has_exited, "the worker exits", SECONDS_MAX)


@pytest.mark.long
def test_without_its_setting_bullmq_fails_or_repeats_a_finished_job(make_site):
    site = make_site(CONNECTED)
    (bullmq,) = site.busy_queues("bullmq", without="reconnectOnError")
    with site.stall():
        wait_for(site.has_failed_a_script, "BullMQ gets an error", SECONDS_MAX)
    assert (bullmq.result(), bullmq.runs()) != ("4", ["2"])


@pytest.mark.long
def test_rq_exits_with_status_0_and_goes_on_after_a_restart(make_site):
    site = make_site(CONNECTED)
    (rq,) = site.busy_queues("rq")
    with site.stall():
        wait_for(lambda: "quitting" in rq.log(), "it gives up", SECONDS_MAX)
    wait_for(rq.has_exited, "the worker exits", SECONDS_MAX)
    assert rq.worker.returncode == 0
    rq.start_worker(site.stack)
    rq.assert_goes_on()
