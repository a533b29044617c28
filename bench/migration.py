"""How long `rafter-cli reshard` takes for each GiB, and how long a client waits meanwhile.

Three nodes go from one group to two and back, in turns. Each step moves half of the keys.

One client sends GET and SET for keys of both groups. GiB counts the keys and values that move, and
the time includes the start of `rafter-cli`.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import sys
import time

from bench.compare import load
from bench.compare.members import directory_of
from bench.moves import WATCHED_KEYS, watched
from bench.pages import machine, markdown
from tests.cluster.kit import Cluster, running_cluster
from tests.cluster.workload import connect

KEY_BYTES = 16
STEP_SECONDS_MAX = 1200.0
COLUMNS = (
    "values", "keys moved", "s per GiB", "keys per second", "longest wait, ms",
    "without a migration",
)  # fmt: skip


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench migration", description=__doc__)
    parser.add_argument("--small", type=int, default=1_000_000, help="keys with 64 bytes")
    parser.add_argument("--large", type=int, default=250_000, help="keys with 1 KiB")
    parser.add_argument("--turns", type=int, default=3, help="migrations for each size (3)")
    options = parser.parse_args()
    rows = []
    for keys, value_bytes in ((options.small, 64), (options.large, 1024)):
        with (
            directory_of("rafter") as directory,
            running_cluster(directory, 3, groups=1, shards=0) as cluster,
        ):
            rows.append(measure(cluster, keys, value_bytes, options.turns))
    note = (
        f"Median speed and longest wait of {options.turns} migrations. "
        f"Three nodes share {machine()}."
    )
    print(markdown(COLUMNS, rows, note))


def measure(
    cluster: Cluster, keys: int, value_bytes: int, turns: int, rest_seconds: float = 5.0
) -> list[str]:
    """Fill an empty cluster and return a row. Raises RuntimeError if keys are lost."""
    node = cluster[1]
    load.fill(node.endpoint, keys, value_bytes)
    time.sleep(rest_seconds)
    with watched(node) as still_ms:
        time.sleep(rest_seconds)
    times, longest_ms = [], 0.0
    command = [sys.executable, "-m", "rafter_kv.cli", "--endpoints", node.endpoint, "reshard"]
    for turn in range(turns):
        groups = str(2 - turn % 2)
        with watched(node) as pauses_ms:
            began = time.monotonic()
            subprocess.run(
                [*command, groups], check=True, stdout=subprocess.DEVNULL, timeout=STEP_SECONDS_MAX
            )
            times.append(time.monotonic() - began)
            time.sleep(rest_seconds)  # the source removes its copies
        print(f"reshard {groups}: {times[-1]:.1f} s, {max(pauses_ms):.0f} ms", file=sys.stderr)
        longest_ms = max(longest_ms, *pauses_ms)
    with connect(node.client_port) as client:
        client.delete(*WATCHED_KEYS)
        if (found := client.dbsize()) != keys:
            raise RuntimeError(f"{found} of {keys} keys are there after the migrations")
    moved, seconds = keys // 2, statistics.median(times)
    gibibytes = moved * (KEY_BYTES + value_bytes) / 2**30
    figures = (moved, seconds / gibibytes, round(moved / seconds, -2), longest_ms, max(still_ms))
    return [f"{value_bytes:,} bytes", *(f"{figure:,.0f}" for figure in figures)]


if __name__ == "__main__":
    main()
