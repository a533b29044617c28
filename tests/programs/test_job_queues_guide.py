"""Runs the workers of docs/guides/job-queues.md while the majority of the nodes is frozen.

Each worker has begun a job before the stall, and finishes it during the stall.
"""

import configparser
import contextlib
import os
import re
import signal
import subprocess
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.manual import example, examples
from tests.cluster.modes import CLUSTER_MODE_LINE
from tests.cluster.workload import connect
from tests.faults.proxy import Proxy
from tests.programs.environment import MODULES, ask, node_with, running
from tests.support.waiting import wait_for

GUIDE = "job-queues"
SERVER, UNIT = "[client]", "[Service]"
CLIENTS = {"celery": "from celery", "bullmq": "const { Queue", "rq": "from redis"}
"""How each example begins."""
SECONDS_MAX = 90.0
CONNECTED = "close_when_cut_off = false"
"""With this, workers get the errors. Otherwise they may be disconnected first, and survive."""

# A producer reads lines. A number adds a job; an empty line prints the last job's result or state.
PYTHON = """
import os, pathlib, sys, time

def wait_until(condition):
    deadline = time.monotonic() + float(os.environ["SECONDS_MAX"])
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.1)

def square(number):
    with open(os.environ["RUNS"], "a") as runs:
        print(number, file=runs)
    wait_until(pathlib.Path(os.environ["GATE"]).exists)
    return number * number

def produce():
    for line in sys.stdin:
        if line.strip():
            job = add(int(line))
        print("added" if line.strip() else outcome(job), flush=True)
"""
PROGRAMS = {
    "celery": PYTHON
    + """
add = app.task(square).delay

def outcome(job):
    wait_until(job.ready)
    return job.result if job.successful() else job.state
""",
    "rq": PYTHON
    + """
def add(number):
    return queue.enqueue(square, number)

def outcome(job):
    wait_until(lambda: job.is_finished or job.is_failed)
    return job.return_value() or job.get_status()
""",
    "bullmq": """
const fs = require("node:fs");
const sleep = require("node:timers/promises").setTimeout;

async function waitUntil(condition) {
  const deadline = Date.now() + 1000 * process.env.SECONDS_MAX;
  while (!(await condition()) && Date.now() < deadline) await sleep(100);
}

async function square(job) {
  fs.appendFileSync(process.env.RUNS, `${job.data}\\n`);
  await waitUntil(() => fs.existsSync(process.env.GATE));
  return job.data ** 2;
}

async function produce() {
  const queue = new Queue("squares", options);
  const worker = new Worker("squares", square, options);
  for (const each of [queue, worker]) each.on("error", console.error);
  let job;
  for await (const line of require("node:readline").createInterface(process.stdin)) {
    if (line) {
      job = await queue.add("square", Number(line), { jobId: `job-${line}` });
      console.log("added");
      continue;
    }
    await waitUntil(async () => ["completed", "failed"].includes(await job.getState()));
    console.log((await queue.getJob(job.id)).returnvalue ?? (await job.getState()));
  }
}

produce();
""",
}


class JobQueue:
    """The worker and the producer of one library."""

    def __init__(self, name: str, directory: Path, port: int, without: str) -> None:
        """Lines of the guide that contain `without` are left out."""
        self.name, self._directory, self._port = name, directory, port
        lines = self._example(CLIENTS[name]).splitlines(keepends=True)
        code = "".join(line for line in lines if not without or without not in line)
        self._path = directory / ("jobs.js" if name == "bullmq" else f"{name}_jobs.py")
        self._path.write_text(code + PROGRAMS[name])
        self._log, self._runs = directory / f"{name}.log", directory / f"{name}.runs"
        self._runs.touch()

    def _example(self, start: str) -> str:
        text = example(GUIDE, start).replace("7379", str(self._port))
        return text.replace("//rafter:", f"//{HOST}:").replace('"rafter"', f'"{HOST}"')

    def _run(self, stack: contextlib.ExitStack, *command: str) -> subprocess.Popen[str]:
        program = running(
            self._log, *command, url="", PYTHONPATH=str(self._directory), NODE_PATH=str(MODULES),
            RUNS=str(self._runs), GATE=str(self._directory / "gate"), SECONDS_MAX=str(SECONDS_MAX),
        )  # fmt: skip
        return stack.enter_context(program)

    def start(self, stack: contextlib.ExitStack) -> None:
        if self.name == "bullmq":
            self.worker = self._producer = self._run(stack, node_with("bullmq"), str(self._path))
        else:
            self.start_worker(stack)
            module = self._path.stem
            self._producer = self._run(stack, "python", "-c", f"import {module} as m; m.produce()")

    def start_worker(self, stack: contextlib.ExitStack) -> None:
        command = ["celery", "--app", self._path.stem, "worker", "--concurrency", "1"]
        if self.name == "rq":
            unit = configparser.ConfigParser()
            unit.read_string(self._example(UNIT))
            assert unit["Service"]["Restart"] == "always"
            command = unit["Service"]["ExecStart"].partition("/bin/")[2].split()
        self.worker = self._run(stack, *command)
        if self.name == "rq":
            stack.callback(self.worker.kill)  # it is slow to stop, and keeps no child

    def add(self, number: int) -> None:
        assert self._producer.stdin is not None
        self._producer.stdin.write(str(number))
        assert ask(self._producer, self._log, 1) == ["added"]

    def result(self) -> str:
        return ask(self._producer, self._log, 1)[0]

    def runs(self) -> list[str]:
        return self._runs.read_text().split()

    def has_exited(self) -> bool:
        return self.worker.poll() is not None

    def log(self) -> str:
        return self._log.read_text()

    def assert_goes_on(self) -> None:
        assert not self.has_exited(), self.log()
        self.add(3)
        assert self.result() == "9", self.log()
        assert not self.has_exited(), self.log()
        assert self.runs() == ["2", "3"]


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
        queues = [JobQueue(name, self._directory, ports[name], without) for name in names]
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
