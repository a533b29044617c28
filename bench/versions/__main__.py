"""The CPU time per operation of two or more versions of rafter: whether a change pays.

    pip wheel --no-deps -w wheels PATH && pip install --no-deps --target old wheels/*.whl
    python -m bench versions old new

Each argument is a directory with the packages of a version; all run on this Python. Ordinary runs
differ by a quarter, mostly in how commands fall into batches. So here:

- The nodes and the load share one core, under SCHED_BATCH: a process that wakes another does not
  lose the core to it. Clients send in lock step, so every run forms the same batches.
- The logs are in memory, in /dev/shm.
- All versions run at the same time, and take short turns in random order.

A gain is the CPU time of the first version's shards divided by that of another's. It is the median
of the turns of one start, and of these the mean with its standard error: a process is a little
faster or slower by where its memory lies. Name one directory twice to see the resolution.

The loads of `bystanders` measure errors and latency instead: once, and one version at a time.
"""

from __future__ import annotations

import argparse
import os
import random
import shutil
import statistics
import subprocess
import sys
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.builds import refuse_draft_in
from bench.clocks import cpu_time
from bench.compare.rafter_members import ONE_LEADER
from bench.figures import Figure, show
from bench.versions.bystanders import TROUBLES, observe
from bench.versions.loads import LOADS, Load, fill
from rafter_kv.compilation import is_compiled
from tests.cluster.kit import Cluster
from tests.programs.environment import MODULES

CONFIG = {
    # By default each shard chooses how it syncs, and two versions might choose differently.
    "storage": 'sync = "inline"\nsegment_bytes = 16777216',
    # Snapshots and heartbeats follow the clock more than the load.
    "snapshot": f"log_bytes = {1 << 30}\nlog_entries = {1 << 30}",
    "raft": "tick_milliseconds = 500",
    # A command that is preempted is not slow.
    "client": "slowlog_microseconds = 9000000",
}

Turns = list[list[float]]
"""Of one start: for each version, the microseconds per operation in each turn."""


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m bench versions", description=__doc__.splitlines()[0]
    )
    add = parser.add_argument
    add("versions", nargs="+", type=Path, metavar="DIRECTORY")
    add("--loads", nargs="+", choices=[*LOADS, *TROUBLES], default=[*LOADS, *TROUBLES])
    add("--nodes", type=int, choices=(1, 3), default=3)
    add("--starts", type=int, default=4)
    add("--turns", type=int, default=15)
    add("--gain-min", type=float, default=0.0, help="exit with 1 if a gain is lower")
    add("--json", action="store_true")
    options = parser.parse_args()
    if problem := setup_problem(options.versions, options.loads):
        parser.error(problem)
    if options.starts < 1 or options.turns < 1:
        parser.error("--starts and --turns must be positive")
    starts: dict[str, list[Turns]] = {name: [] for name in options.loads if name in LOADS}
    for start in range(options.starts if starts else 0):
        step = -1 if start % 2 else 1  # the version that starts first is slightly slower
        with ExitStack() as stack:
            clusters = [
                stack.enter_context(running(version.resolve(), options.nodes))
                for version in options.versions[::step]
            ][::step]
            with on_one_core([pid for cluster in clusters for pid in shards(cluster)]):
                for name, found in starts.items():
                    found.append(measure(clusters, LOADS[name], options.turns))
    rows = [row for name, found in starts.items() for row in figures(name, found)]
    for name in filter(TROUBLES.__contains__, options.loads):
        for number, version in enumerate(options.versions, 1):
            with TROUBLES[name](version.resolve()) as node:
                rows += observe(f"{name}, version {number}", node)
    show(rows, as_json=options.json)
    require_gain(rows, options.gain_min)


def setup_problem(versions: Sequence[Path], loads: Sequence[str], modules: Path = MODULES) -> str:
    """Return why a comparison would fail or mislead, or an empty string."""
    for version in versions:
        if not (version / "rafterd").is_dir():
            return f"{version} has no package rafterd"
        refuse_draft_in(version)
    if "bullmq" in loads and not (shutil.which("node") and (modules / "bullmq").exists()):
        return "BullMQ or Node.js is not installed: run `make programs`, or choose other --loads"
    compiled = [str(version) for version in versions if _runs_compiled(version)]
    if 0 < len(compiled) < len(versions):
        return f"only {', '.join(compiled)} would run compiled: compile all versions, or none"
    return ""


def other_build(text: str) -> Path:
    """Parse the argument of `--against`. Warns if just one of it and this checkout is compiled."""
    build = Path(text).resolve()
    if not (build / "rafterd").is_dir():
        raise argparse.ArgumentTypeError(f"{text} has no package rafterd: see pip install --target")
    refuse_draft_in(build)
    if _runs_compiled(build) != is_compiled():
        print("only one of the builds runs compiled, so the gains mislead", file=sys.stderr)
    return build


def _runs_compiled(packages: Path) -> bool:
    program = "from rafter_kv.compilation import is_compiled; print(int(is_compiled()))"
    environment = {**os.environ, "PYTHONPATH": str(packages.resolve())}
    command = [sys.executable, "-c", program]
    return bool(int(subprocess.check_output(command, cwd=packages, env=environment)))


def require_gain(rows: Sequence[Figure], gain_min: float) -> None:
    """Exit with the names of the gains that are too low, if there are any."""
    if low := [row.name for row in rows if row.unit.startswith("gain") and row.value < gain_min]:
        raise SystemExit(f"the gain is below {gain_min} for: {'; '.join(low)}")


@contextmanager
def running(packages: Path, nodes: int) -> Iterator[Cluster]:
    """Run a version with one group, which node 1 leads and which has the keys of the loads."""
    with tempfile.TemporaryDirectory(prefix="rafter-bench-", dir="/dev/shm") as directory:
        cluster = Cluster(Path(directory), nodes, groups=1, extra=CONFIG, extra_of_node=ONE_LEADER)
        try:
            cluster.start(packages)
            fill(cluster[1])
            yield cluster
        finally:
            cluster.stop()


def shards(cluster: Cluster) -> list[int]:
    """Return the processes that are measured."""
    return [pid for node in cluster for pid in node.shard_pids()]


@contextmanager
def on_one_core(pids: Sequence[int]) -> Iterator[None]:
    """Have this process, its new children and `pids` share a core without preempting each other."""
    cores = os.sched_getaffinity(0)
    for pid in (0, *pids):
        os.sched_setaffinity(pid, {max(cores)})
        os.sched_setscheduler(pid, os.SCHED_BATCH, os.sched_param(0))
    try:
        yield
    finally:
        os.sched_setscheduler(0, os.SCHED_OTHER, os.sched_param(0))
        os.sched_setaffinity(0, cores)


def measure(clusters: Sequence[Cluster], load: Load, turns: int) -> Turns:
    """Give each cluster one turn of a load to warm up, and `turns` that count."""
    found: Turns = [[] for _ in clusters]
    with ExitStack() as stack:
        sides = [
            (stack.enter_context(load(cluster)), shards(cluster), own)
            for cluster, own in zip(clusters, found, strict=True)
        ]
        for _ in range(turns + 1):
            for turn, pids, own in random.sample(sides, len(sides)):
                turn.prepare()
                before = cpu_time(pids)
                operations = turn.run()
                own.append((cpu_time(pids) - before) / operations * 1e6)
    return [own[1:] for own in found]


def figures(name: str, starts: Sequence[Turns]) -> Iterator[Figure]:
    """Return the first version's time for a load, and the gain of each other version."""
    first = statistics.median(time for turns in starts for time in turns[0])
    yield Figure(f"{name}, version 1", first, "µs", "")
    for version in range(1, len(starts[0])):
        gains = [
            statistics.median(old / new for old, new in zip(turns[0], turns[version], strict=True))
            for turns in starts
        ]
        error = f" ± {statistics.stdev(gains) / len(gains) ** 0.5:.3f}" if gains[1:] else ""
        yield Figure(f"{name}, version {version + 1}", statistics.mean(gains), "gain" + error, "")


if __name__ == "__main__":
    main()
