"""The table, for a terminal or as Markdown."""

from __future__ import annotations

import statistics
from collections.abc import Mapping, Sequence

from rich import box
from rich.console import Console
from rich.table import Table

from bench.compare.comparison import Measured
from bench.compare.storage import Stored

COLUMNS = ("load", "server", "ops/s", "p50 ms", "p99 ms", "CPU µs", "x SET", "ratio")
NAMES = {"rafter": "rafter", "etcd": "etcd", "redis": "Redis"}
FAILOVER_COLUMNS = ("leader killed", "server", "median s", "longest s")
STORAGE_COLUMNS = ("keys", "server", "each a", "start s", "memory MiB", "bytes a key")
REDIS_NOTES = (
    "Redis: a SET counts when one replica has received it too (WAIT 1), synced there or not.",
    "Redis: a GET is answered by the primary alone, and may be stale; others are linearizable.",
)


def cells(measured: Sequence[Measured]) -> list[tuple[str, ...]]:
    """Return the rows of the table, grouped by load."""
    ours = {one.row.name: one.median("rate") for one in measured if one.server == "rafter"}
    lines: list[tuple[str, ...]] = []
    for one in measured:
        rate = one.median("rate")
        ratio = ours.get(one.row.name, 0) / rate
        lines.append((
            one.row.title, NAMES[one.server], f"{rate:,.0f}", f"{one.median('p50_ms'):.2f}",
            f"{one.median('p99_ms'):.2f}", f"{one.median('cpu_us'):.1f}", _times_set(one, measured),
            f"{ratio:.2f}" if ratio and one.server != "rafter" else "",
        ))  # fmt: skip
    return lines


def _times_set(one: Measured, measured: Sequence[Measured]) -> str:
    """Return how many times the CPU of SET another write takes: the median of the rounds."""
    name = one.row.name.replace(one.row.writes, "set")
    for plain in measured:
        if plain is not one and (plain.row.name, plain.server) == (name, one.server):
            pairs = zip(one.runs, plain.runs, strict=False)  # the last round may be unfinished
            return f"{statistics.median(run.cpu_us / other.cpu_us for run, other in pairs):.2f}"
    return ""


def failover_cells(seconds: Mapping[str, Sequence[float]]) -> list[tuple[str, ...]]:
    """Return a row of outage times for each server."""
    return [
        ("until the next write", NAMES[server], f"{statistics.median(one):.2f}", f"{max(one):.2f}")
        for server, one in seconds.items()
    ]


def storage_cells(stored: Sequence[Stored]) -> list[tuple[str, ...]]:
    """Return a line for each server that was started with its keys."""
    return [
        (
            f"{one.keys:,}", NAMES[one.server], one.content.title, f"{one.start_seconds:.1f}",
            f"{one.memory_bytes / 2**20:,.0f}", f"{one.memory_bytes / one.keys:.0f}",
        )
        for one in stored
    ]  # fmt: skip


def notes(measured: Sequence[Measured]) -> list[str]:
    """Return notes on the method and on interference from other processes."""
    runs = [run for one in measured for run in one.runs]
    servers = {one.server for one in measured}
    lines = ["CPU µs: user and system time of all members together, for one command."]
    if any(_times_set(one, measured) for one in measured):
        lines.append("x SET: that CPU ÷ the CPU of SET with the same server and clients.")
    if len(servers) > 1:
        lines.append("ratio: ops/s of rafter ÷ ops/s of this server.")
    if "redis" in servers:
        lines += REDIS_NOTES
    lines.append(
        f"The load generator took {min(run.load_cpu_us for run in runs):.1f} to "
        f"{max(run.load_cpu_us for run in runs):.1f} µs of CPU for a command; all else on the "
        f"machine kept up to {max(run.other_cores for run in runs):.2f} cores busy."
    )
    for one in measured:
        errors = sum(run.errors for run in one.runs)
        if errors:
            reason = next(run.first_error for run in one.runs if run.errors)
            lines.append(f"{one.row.title}: {errors} commands failed at {one.server}: {reason}")
    return lines


def show(columns: Sequence[str], lines: Sequence[Sequence[str]], *, as_markdown: bool) -> None:
    """Print a table; the first two columns are text, the others figures."""
    if as_markdown:
        marks = ["---" if place < 2 else "---:" for place in range(len(columns))]
        for line in (columns, marks, *lines):
            print(f"| {' | '.join(line)} |")
        return
    table = Table(box=box.SIMPLE)
    for place, column in enumerate(columns):
        table.add_column(column, justify="left" if place < 2 else "right", no_wrap=True)
    for line in lines:
        table.add_row(*line)
    Console().print(table)
