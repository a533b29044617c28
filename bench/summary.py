"""The README's table: rafter in default settings with ordinary clients, beside etcd and Redis.

Also prints the CPU time per command.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Mapping, Sequence

from bench.compare.comparison import measure, missing_packages, running
from bench.compare.load import Run
from bench.compare.rafter_members import RafterMembers, Settings
from bench.compare.rows import ROWS, SERVERS, Row
from bench.pages import add_update_option, machine, markdown, publish

LOADS = [row for row in ROWS if row.name in ("set-1", "set-64", "set-50x16", "get-64")]
ALL, LEADER = "all nodes", "the leader"
CONTENDERS = {
    ALL: ("rafter", Settings(route="spread")),
    "etcd": ("etcd", Settings()),
    LEADER: ("rafter", Settings(route="leader")),
    "Redis": ("redis", Settings()),
}

Medians = Mapping[Row, Mapping[str, Run]]


def main() -> None:
    """Measure for about seven minutes, and print the tables."""
    parser = argparse.ArgumentParser(prog="python -m bench summary", description=__doc__)
    parser.add_argument("--seconds", type=float, default=5.0, help="measured time of a run (5)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each, in turns (3)")
    add_update_option(parser)
    options = parser.parse_args()
    if missing := missing_packages(SERVERS):
        sys.exit(f"Something is missing. On Debian and Ubuntu: apt-get install {' '.join(missing)}")
    runs = {row: measure_load(row, options.seconds, options.rounds) for row in LOADS}
    medians = {row: {name: median(own) for name, own in runs[row].items()} for row in runs}
    other_cores = statistics.mean(run.other_cores for of in medians.values() for run in of.values())
    method = (
        f"Medians of {options.rounds} alternating runs" if options.rounds > 1 else "Single runs"
    )
    note = f"{method} of {options.seconds:g} s. All servers and clients share {machine()}."
    print(f"Other work on the machine used {other_cores:.1f} cores.", file=sys.stderr)
    tables = {"rates": rates(medians, note), "cpu": cpu(medians)}
    publish(tables, options.update)


def measure_load(row: Row, seconds: float, rounds: int) -> dict[str, list[Run]]:
    """Run a load on new servers, in turns. Raises RuntimeError if a command fails.

    For rafter, `process_cpu_us` has the shards of group 1, the leader first.
    """
    runs: dict[str, list[Run]] = {}
    for _ in range(rounds):
        for name, (server, settings) in CONTENDERS.items():
            if server not in row.servers or (name == ALL and row.clients == 1):
                continue
            with running(server, settings) as members:
                run = measure(members, row, seconds)
                if isinstance(members, RafterMembers):
                    by_pid = dict(zip(members.pids(), run.process_cpu_us, strict=True))
                    shards = tuple(by_pid[pid] for pid in members.pids_of_group(1))
                    run = run._replace(process_cpu_us=shards)
            if run.errors:
                raise RuntimeError(f"{row.title} failed at {name}: {run.first_error}")
            print(f"{row.title}, {name}: {run.rate:,.0f}/s, {run.cpu_us:.1f} µs", file=sys.stderr)
            runs.setdefault(name, []).append(run)
    return runs


def median(runs: Sequence[Run]) -> Run:
    """Return the run with the median rate, so that all figures of a row belong together."""
    return sorted(runs, key=lambda run: run.rate)[(len(runs) - 1) // 2]


def rates(medians: Medians, note: str) -> str:
    """Return the table of commands per second."""
    names = (ALL, LEADER, "etcd", "Redis")
    rows = [
        [row.title, *(_rounded(of[name].rate, 3) if name in of else "" for name in names)]
        for row, of in medians.items()
    ]
    columns = ("commands per second", f"rafter, clients at {ALL}", f"at {LEADER}", *names[2:])
    return markdown(columns, rows, note)


def cpu(medians: Medians) -> str:
    """Return the table of latency, and of CPU time per command."""
    rows = []
    for row, of in medians.items():
        for name in sorted(of, key=(ALL, LEADER, "etcd", "Redis").index):
            run, title, roles = of[name], name, [""] * 3
            if name in (ALL, LEADER):
                leader, *followers = run.process_cpu_us
                rest = max(0.0, run.cpu_us - sum(run.process_cpu_us))
                roles = [f"{each:.1f}" for each in (leader, statistics.mean(followers), rest)]
                title = f"rafter at {name}"
            figures = (f"{each:.1f}" for each in (run.p50_ms, run.p99_ms, run.cpu_us))
            rows.append([f"{row.title}: {title}", *figures, *roles])
    columns = ("", "p50 ms", "p99 ms", "CPU µs", "leader's shard", "each follower's", "all others")
    return markdown(columns, rows)


def _rounded(value: float, digits: int) -> str:
    return f"{float(f'{value:.{digits}g}'):,.0f}"


if __name__ == "__main__":
    main()
