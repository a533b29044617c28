"""CPU time and wake-ups of three idle nodes, by number of groups.

Each node has one shard. Only the shard process is measured, once its groups are asleep.
"""

from __future__ import annotations

import argparse
import tempfile
import time
from pathlib import Path

from bench.figures import Figure, show
from tests.cluster.kit import Cluster

GROUPS = (8, 64, 1000)
EXTRA_PERCENT_MAX = 1.0
"""The allowed CPU difference between the most and the fewest groups, in percent of a core."""
START_SECONDS_MAX = 300.0
SETTLE_SECONDS = 6.0
MEASURE_SECONDS = 10.0


def main() -> None:
    """Measure one cluster for each number of groups, one after the other."""
    about = __doc__.splitlines()[0]
    parser = argparse.ArgumentParser(prog="python -m bench idle", description=about)
    parser.add_argument("--groups", type=int, action="append", help="only so many, such as 1000")
    parser.add_argument("--seconds", type=float, default=MEASURE_SECONDS, help="for each of them")
    parser.add_argument("--awake", action="store_true", help="with raft.quiesce_after_ticks = 0")
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    figures: list[Figure] = []
    fewest: float | None = None
    for groups in arguments.groups or GROUPS:
        percent, wakeups = measure(groups, arguments.seconds, is_awake=arguments.awake)
        goal = "for comparison"
        if fewest is None:
            fewest = percent
        else:
            goal = f"<= {fewest + EXTRA_PERCENT_MAX:.2f}"
        figures.append(Figure(f"idle_{groups}_groups_cpu", percent, "% of a core", goal))
        figures.append(Figure(f"idle_{groups}_groups_wakeups", wakeups, "/s", "for comparison"))
    show(figures, as_json=arguments.json)


def measure(groups: int, seconds: float, *, is_awake: bool = False) -> tuple[float, float]:
    """Return the CPU time of a shard in percent and its wake-ups a second: means of three nodes."""
    with tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory:
        extra = {"raft": "quiesce_after_ticks = 0"} if is_awake else {}
        cluster = Cluster(Path(directory), 3, groups=groups, extra=extra)
        try:
            for node in cluster:
                node.start()
            for node in cluster:
                node.wait_ready(START_SECONDS_MAX)
            pids = [pid for node in cluster for pid in node.shard_pids()]
            time.sleep(SETTLE_SECONDS)
            began_seconds = time.monotonic()
            before = [usage_of(pid) for pid in pids]
            time.sleep(seconds)
            after = [usage_of(pid) for pid in pids]
            passed_seconds = time.monotonic() - began_seconds
        finally:
            cluster.stop()
    cpu_seconds, switches = (
        sum(end[place] - begin[place] for begin, end in zip(before, after, strict=True))
        / len(pids)
        / passed_seconds
        for place in (0, 1)
    )
    return 100 * cpu_seconds, switches


def usage_of(pid: int) -> tuple[float, int]:
    """Return the seconds that all threads of a process have run, and how often each rested."""
    nanoseconds = switches = 0
    for task in Path(f"/proc/{pid}/task").iterdir():
        nanoseconds += int((task / "schedstat").read_text().split()[0])
        for line in (task / "status").read_text().splitlines():
            if line.startswith("voluntary_ctxt_switches"):
                switches += int(line.split()[1])
    return nanoseconds / 1e9, switches


if __name__ == "__main__":
    main()
