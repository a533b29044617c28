"""Goodput and p99 against the offered load, up to five times the capacity, on rafter and on Redis.

Each request is a script that writes. It is sized so that each server answers about 1,000 a second,
since one client process has to offer five times as many. Every point gets a new server.
"""

from __future__ import annotations

import argparse
import gc
import resource
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import uvloop

from bench.overload.load import Clients, Point, Pool, Shared, capacity, offer
from bench.overload.plot import Curves, plot
from bench.overload.servers import NAMES, running
from bench.pages import PAGES, ROOT, add_update_option, machine, markdown, publish
from tests.support.raw_client import request

CLIENTS: dict[str, type[Clients]] = {"Pool": Pool, "Shared connections": Shared}
FACTORS = (0.5, 0.9, 1.2, 2.0, 5.0)
CAPACITY = 1000
SCRIPT = b"for i = 1, ARGV[1] do redis.call('HINCRBY', KEYS[1], i % 16, 1) end return 1"


class Work(NamedTuple):
    """The number of writes in a server's script, and how many scripts it answers per second."""

    writes: int
    capacity: float
    version: str


def script(writes: int) -> bytes:
    """Return a request."""
    return request(b"EVAL", SCRIPT, b"1", b"counts", b"%d" % writes)


def calibrate(name: str, seconds: float) -> Work:
    """Size the script for a server, and measure its capacity with that."""
    writes = 100
    with running(name) as server:
        for _ in range(2):
            rate = uvloop.run(capacity(Shared(server.port, script(writes)), seconds / 8))
            writes = max(1, round(writes * rate / CAPACITY))
        rate = uvloop.run(capacity(Shared(server.port, script(writes)), seconds / 2))
    return Work(writes, rate, server.version)


def measure(name: str, work: Work, kind: type[Clients], factor: float, seconds: float) -> Point:
    """Return one point, with rates as shares of the capacity."""
    # Redis answers deep pipelines in rounds of seconds, which no fixed interval counts fairly.
    drains = kind is Shared
    seconds /= max(1.0, factor) if drains else 1.0
    gc.collect()
    with running(name) as server:
        clients = kind(server.port, script(work.writes))
        offered, goodput, p99 = uvloop.run(
            offer(clients, factor * work.capacity, seconds, drains=drains)
        )
    if offered < 0.9 * factor * work.capacity:
        print(
            f"{name}: the clients reached a load of {offered / work.capacity:.1f}, not {factor:g}"
        )
    return Point(offered / work.capacity, goodput / work.capacity, p99)


def table(rows: Mapping[str, Curves], factors: Sequence[float], note: str) -> str:
    """Return the points as Markdown."""

    def cell(point: Point) -> str:
        return f"{point.goodput:.2f}, {1000 * point.p99_seconds:,.0f} ms" if point.goodput else "0"

    lines = [
        [f"{clients}, {name}", *map(cell, points)]
        for clients, curves in rows.items()
        for name, points in curves.items()
    ]
    return markdown(
        ["Goodput and p99 at a load of", *(f"{each:g}" for each in factors)], lines, note
    )


def main() -> None:
    """Measure, print a table and write a plot."""
    parser = argparse.ArgumentParser(prog="python -m bench overload", description=__doc__)
    parser.add_argument("--seconds", type=float, default=10.0, help="of each point")
    parser.add_argument("--factors", type=float, nargs="+", default=FACTORS, help="of the capacity")
    parser.add_argument("--plot", type=Path, default=ROOT / "build" / "overload.svg")
    add_update_option(parser)
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    gc.disable()  # its pauses would count as the server's
    works = {name: calibrate(name, options.seconds) for name in NAMES}
    rows = {
        clients: {
            name: [measure(name, work, kind, factor, options.seconds) for factor in options.factors]
            for name, work in works.items()
        }
        for clients, kind in CLIENTS.items()
    }
    capacities = "; ".join(
        f"{name} {work.version}, {work.capacity:,.0f} scripts/s of {work.writes:,} writes"
        for name, work in works.items()
    )
    note = f"Capacities: {capacities}. One run of {options.seconds:g} s per point. {machine()}."
    path = PAGES[1].with_name("overload.svg") if options.update else options.plot
    path.write_text(plot(rows), "utf-8")
    image = f"![Goodput and p99 against the offered load]({path.name if options.update else path})"
    publish({"overload": f"{image}\n\n{table(rows, options.factors, note)}"}, options.update)


if __name__ == "__main__":
    main()
