"""Workers and producers of Celery, RQ and BullMQ, whose jobs last until the file `gate` exists."""

import contextlib
import subprocess
from pathlib import Path

from tests.cluster.kit import HOST
from tests.programs.environment import MODULES, ask, node_with, running

SECONDS_MAX = 90.0

# A producer reads lines. A number adds a job; an empty line prints the last job's result or state.
PYTHON = """
import os, pathlib, sys, time

def wait_until(condition):
    deadline = time.monotonic() + float(os.environ["SECONDS_MAX"])
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.1)  # polls in a worker, which cannot import the helpers of the tests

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

    def __init__(self, name: str, directory: Path, port: int, code: str, rq_worker: str) -> None:
        """`code` connects the library, and `rq_worker` is a command. Both name rafter:7379."""
        self.name, self._directory, self._port = name, directory, port
        self._rq_worker = self._at_port(rq_worker).split()
        self._path = directory / ("jobs.js" if name == "bullmq" else f"{name}_jobs.py")
        self._path.write_text(self._at_port(code) + PROGRAMS[name])
        self._log, self._runs = directory / f"{name}.log", directory / f"{name}.runs"
        self._runs.touch()

    def _at_port(self, text: str) -> str:
        text = text.replace("7379", str(self._port))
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
        self.worker = self._run(stack, *(self._rq_worker if self.name == "rq" else command))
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
