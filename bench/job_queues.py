"""Jobs per second of BullMQ and Celery, on rafter and on Redis.

The programs are unmodified and have their default settings; `make programs` installs them. Redis
is one server with `appendfsync always`. Each round tops the queue up to backlog + jobs, which is
not timed, starts the workers, and times them from the first completed job to the last. The servers
take turns in each round. A ratio is the median of the rounds' ratios.

With `--kill`, BullMQ instead works off the jobs on three nodes while the leader of its queue is
killed with SIGKILL. The exit status is 1 unless every job ends up completed, with its result.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import shutil
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.compare.members import directory_of
from bench.compare.redis_members import running_redis
from bench.figures import Figure, show
from rafter_kv.compilation import describe
from rafter_kv.slots import group_by_slot, slot_of
from tests.cluster.kit import HOST, Cluster, running_cluster
from tests.cluster.workload import connect
from tests.programs.environment import PROGRAMS, running
from tests.support.waiting import wait_for

POLL_SECONDS = 0.05
REDIS = "Redis"


class Program(NamedTuple):
    """A job queue library: how its script is run, and the list that holds its waiting jobs."""

    interpreter: str
    script: str
    waiting_key: bytes


LIBRARIES = {
    "bullmq": Program(shutil.which("node") or "node", "bullmq_load.js", b"bull:load:wait"),
    "celery": Program("python", "celery_load.py", b"celery"),
}


class JobQueue:
    """The queue of one program on one server. Methods raise RuntimeError if the program fails."""

    def __init__(self, program: Program, port: int, directory: Path) -> None:
        self._program = program
        self._port = port
        self._log = directory / "program.log"
        self._ledger = directory / "ledger"

    def fill(self, waiting: int, seconds: float) -> None:
        """Add jobs until `waiting` of them wait, within `seconds`."""
        with connect(self._port) as client:
            missing = waiting - client.llen(self._program.waiting_key)
        if missing <= 0:
            return
        with self._running("add", missing) as producer:
            try:
                if producer.wait(seconds):
                    raise self._failure("cannot add jobs")
            except subprocess.TimeoutExpired:
                problem = f"adding {missing:,} jobs takes over {seconds:g} s: raise --fill-seconds"
                raise self._failure(problem) from None

    @contextlib.contextmanager
    def working(self, workers: int) -> Iterator[None]:
        """Run workers for the length of a with statement, which begins after their first job."""
        self._ledger.write_bytes(b"")
        with self._running("work", workers) as process:
            wait_for(lambda: self.completed() or process.poll() is not None, "a job is completed")
            yield
            if process.poll() is not None:
                raise self._failure("the workers have exited")

    def completed(self) -> int:
        """Return how many jobs the latest workers have completed."""
        return self._ledger.read_bytes().count(b"\n")

    def rate(self, jobs: int, workers: int, seconds: float) -> float:
        """Work off `jobs`, or as many as `seconds` allow; return jobs per second."""
        with self.working(workers):
            is_done = _poll(lambda: self.completed() >= jobs, seconds)
            completed = self.completed()
        if not is_done:
            return completed / seconds
        times = sorted(float(line.split()[1]) for line in self._ledger.read_text().splitlines())
        return (jobs - 1) / (times[jobs - 1] - times[0])

    def _running(
        self, action: str, count: int
    ) -> contextlib.AbstractContextManager[subprocess.Popen[str]]:
        return running(
            self._log, self._program.interpreter, self._program.script, action, count,
            url=f"redis://{HOST}:{self._port}",
            LEDGER=str(self._ledger), NODE_PATH=str(PROGRAMS / "node_modules"),
        )  # fmt: skip

    def _failure(self, problem: str) -> RuntimeError:
        return RuntimeError(f"{self._program.script}: {problem}\n{self._log.read_text()[-2000:]}")


def _poll(condition: Callable[[], bool], seconds: float) -> bool:
    """Return whether `condition` became true within `seconds`."""
    deadline = time.monotonic() + seconds
    while not condition():
        if time.monotonic() > deadline:
            return False
        time.sleep(POLL_SECONDS)
    return True


def compare(library: str, backlog: int, options: argparse.Namespace) -> list[Figure]:
    """Measure one library with one backlog, on new servers."""
    program, title = LIBRARIES[library], f"{library}, {backlog:,} waiting"
    with contextlib.ExitStack() as stack:
        directory = stack.enter_context(directory_of("redis"))
        address = stack.enter_context(running_redis(directory, 1)).address
        queues = {REDIS: JobQueue(program, int(address.rpartition(":")[2]), directory)}
        for groups in options.groups:
            directory = stack.enter_context(directory_of("rafter"))
            cluster = stack.enter_context(
                running_cluster(directory, options.nodes, groups=groups, shards=options.shards)
            )
            queues[f"groups={groups}"] = JobQueue(program, cluster[1].client_port, directory)
        rates: dict[str, list[float]] = {server: [] for server in queues}
        for number in range(options.rounds):
            for server in reversed(queues) if number % 2 else queues:
                queues[server].fill(backlog + options.jobs, options.fill_seconds)
                rate = queues[server].rate(options.jobs, options.workers, options.seconds)
                rates[server].append(rate)
                print(f"{title}, {server}: {rate:,.0f} jobs/s", file=sys.stderr)
    return summarize(title, rates)


def summarize(title: str, rates: dict[str, list[float]]) -> list[Figure]:
    """Return each server's median rate, and its median ratio to Redis in the same round."""
    figures = []
    for server, own in rates.items():
        name = f"{title}, {server}"
        figures.append(Figure(name, statistics.median(own), "jobs/s", ""))
        if server != REDIS:
            ratios = [rate / other for rate, other in zip(own, rates[REDIS], strict=True)]
            figures.append(Figure(f"{name} / Redis", statistics.median(ratios), "ratio", ""))
    return figures


def lost_through_kill(cluster: Cluster, directory: Path, options: argparse.Namespace) -> int:
    """Kill the leader of BullMQ's queue after a third of the jobs; return how many are lost.

    A job is lost unless the cluster has it as completed, with its result, in the time allowed.
    """
    program, jobs = LIBRARIES["bullmq"], options.jobs
    group = group_by_slot(cluster.groups)[slot_of(program.waiting_key)]
    leader = wait_for(lambda: cluster.leader_of(group), f"group {group} has a leader")
    port = cluster[leader % len(cluster.nodes) + 1].client_port
    queue = JobQueue(program, port, directory)
    queue.fill(jobs, options.fill_seconds)
    with queue.working(options.workers), connect(port) as client:
        _poll(lambda: queue.completed() >= jobs // 3, options.seconds)
        cluster[leader].kill()
        if queue.completed() >= jobs:
            raise RuntimeError("all jobs were completed before the kill: raise --jobs")
        print(f"killed node {leader} after {queue.completed():,} jobs", file=sys.stderr)
        wait_for(lambda: cluster.leader_of(group), f"group {group} has a new leader")
        _poll(lambda: client.zcard("bull:load:completed") >= jobs, options.seconds)
        return sum(
            client.zscore("bull:load:completed", number + 1) is None
            or client.hget(f"bull:load:{number + 1}", "returnvalue") != b"%d" % number**2
            for number in range(jobs)
        )


def parse_options(arguments: list[str]) -> argparse.Namespace:
    """Parse a command line; `--kill` has defaults of its own."""
    parser = argparse.ArgumentParser(
        prog="python -m bench job_queues",
        description=__doc__.splitlines()[0],
        formatter_class=argparse.ArgumentDefaultsHelpFormatter,
    )
    add = parser.add_argument
    add("--program", nargs="+", choices=LIBRARIES, default=[*LIBRARIES], help="what to run")
    add("--groups", nargs="+", type=int, default=[1, 8], help="one cluster for each number")
    add("--shards", type=int, default=1, help="per node")
    add("--nodes", type=int, default=1, help="per cluster")
    add("--backlog", nargs="+", type=int, default=[0, 100_000], help="further jobs waiting")
    add("--jobs", type=int, default=3000, help="timed per round")
    add("--workers", type=int, default=8, help="each runs one job at a time")
    add("--rounds", type=int, default=5, help="per server")
    add("--seconds", type=float, default=20, help="time limit for the workers of a round")
    add("--fill-seconds", type=float, default=600, help="time limit for filling a queue")
    add("--kill", action="store_true", help="check that kill -9 of a leader loses no job")
    add("--json", action="store_true", help="print JSON instead of a table")
    if parser.parse_args(arguments).kill:
        parser.set_defaults(nodes=3, groups=[8], jobs=10_000, seconds=300)
    options = parser.parse_args(arguments)
    if options.jobs < 2 or options.rounds < 1:
        parser.error("a rate needs at least 2 jobs and 1 round")
    if options.kill and options.nodes < 3:
        parser.error("--kill needs at least 3 nodes, so that a majority survives")
    return options


def main() -> None:
    """Measure and print a table, or JSON."""
    options = parse_options(sys.argv[1:])
    if not (PROGRAMS / ".installed").exists():
        sys.exit("BullMQ and Celery are not installed: make programs")
    print(describe(), file=sys.stderr)
    figures = []
    try:
        if options.kill:
            for groups in options.groups:
                layout = {"groups": groups, "shards": options.shards}
                with (
                    directory_of("rafter") as directory,
                    running_cluster(directory, options.nodes, **layout) as cluster,
                ):
                    lost = lost_through_kill(cluster, directory, options)
                name = f"lost of {options.jobs:,}, groups={groups}"
                figures.append(Figure(name, lost, "jobs", "0"))
        else:
            for library, backlog in itertools.product(options.program, options.backlog):
                figures += compare(library, backlog, options)
    except (RuntimeError, FileNotFoundError) as error:
        sys.exit(str(error))
    finally:
        show(figures, as_json=options.json)
    if options.kill and any(figure.value for figure in figures):
        sys.exit(1)


if __name__ == "__main__":
    main()
