"""Jobs per second from one producer to workers that wait in BRPOP, on a slow disk.

The producer sends LPUSH, and the next one when it has the reply. Each worker asks again as soon as
it has a job. So the queue is always empty, and the rate depends on how many syncs a job waits for.
One node has one shard and one group. With `--against`, two builds take turns, and the gain is the
median of the rounds' gains.
"""

from __future__ import annotations

import argparse
import os
import statistics
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from unittest.mock import patch

from bench import slow_node
from bench.costs.servers import Link, one_node
from bench.figures import Figure, show
from bench.versions.__main__ import other_build
from tests.cluster.kit import Node
from tests.support.waiting import wait_for

END = b"end"


@contextmanager
def on_slow_disk(build: Path | None, sync_seconds: float) -> Iterator[Node]:
    """Run this checkout, or the packages in `build`."""
    with (
        patch.dict(os.environ, {slow_node.VARIABLE: str(sync_seconds)}),
        one_node(build=build, module=slow_node.__name__) as cluster,
    ):
        yield cluster[1]


def jobs_per_second(port: int, workers: int, jobs: int) -> float:
    """Hand over some jobs, and return their rate until the last has reached a worker."""

    def work() -> list[float]:
        arrivals = []
        with closing(Link(port)) as link:
            while link.run([("BRPOP", "jobs", 0)])[0][1] != END:
                arrivals.append(time.monotonic())
        return arrivals

    with closing(Link(port)) as producer, ThreadPoolExecutor(workers) as pool:
        results = [pool.submit(work) for _ in range(workers)]
        try:
            blocked = b"blocked_clients:%d\r" % workers
            wait_for(lambda: blocked in producer.run([("INFO", "clients")])[0], "workers wait")
            began = time.monotonic()
            for job in range(jobs):
                producer.run([("LPUSH", "jobs", job)])
        finally:
            producer.run([("LPUSH", "jobs", *[END] * workers)])
    arrivals = [each for result in results for each in result.result()]
    assert len(arrivals) == jobs
    return jobs / (max(arrivals) - began)


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench idle_workers", description=__doc__)
    add = parser.add_argument
    add("--against", type=other_build, metavar="DIRECTORY", help="also measure this build")
    add("--sync-ms", type=float, default=5.0, help="added to each sync; default: 5")
    add("--workers", type=int, default=8)
    add("--jobs", type=int, default=100, help="of each round")
    add("--rounds", type=int, default=5)
    add("--json", action="store_true")
    options = parser.parse_args()
    builds = [None, options.against] if options.against else [None]
    with ExitStack() as stack:
        nodes = [stack.enter_context(on_slow_disk(each, options.sync_ms / 1000)) for each in builds]
        rounds = [
            [jobs_per_second(node.client_port, options.workers, options.jobs) for node in nodes]
            for _ in range(options.rounds)
        ]
    rates = map(statistics.median, zip(*rounds, strict=True))
    names = "this checkout", "the other build"
    figures = [Figure(name, rate, "jobs/s", "") for name, rate in zip(names, rates, strict=False)]
    if options.against:
        gain = statistics.median(own / other for own, other in rounds)
        figures.append(Figure("gain", gain, "", ""))
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
