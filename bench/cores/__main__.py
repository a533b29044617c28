"""How throughput grows with the cores of one node and of three, for plain, TLS and cluster clients.

Each shard needs a core, and the load needs some more. On a smaller machine, every process gets an
emulated core that is several times slower than a real one. That needs a C compiler, and a machine
that does nothing else. Exits with 1 if other programs have disturbed the run, or if clients are
slower when they are spread over three nodes.

An emulated core sleeps in proportion to its CPU time. Every sleep cools the CPU caches, which the
processes share, and counts toward a shard's load: one with very short turns can seem a quarter
busier than it is. Single runs of a cell differ severalfold, so compare medians (`--rounds`).
`sharding.free_cores_min` is 0 and the request timeout 30 s, since real cores and real time say
nothing about emulated ones.
"""

from __future__ import annotations

import argparse
import math
import os
import sys
from collections import defaultdict
from statistics import median_low

from bench.compare.members import directory_of
from bench.cores.plot import plot
from bench.cores.running import CLIENTS, LAYOUTS, LOADS, Result, emulation, running_servers
from bench.pages import ROOT, machine, markdown, publish

PAGE = ROOT / "docs" / "reference" / "scaling.md"
PLOT = PAGE.with_suffix(".svg")
USABLE_SHARE = 0.75
"""The part of the real cores that the shards may take. The rest is for the load."""
OTHER_SHARE_MAX = 0.2
"""If other programs take more of the real cores, the figures are not published."""
SPREAD_RATIO_MIN = 0.9
"""Smaller differences between spread clients and those at the leader are noise."""

Results = dict[tuple[str, str, str], Result]
Runs = dict[tuple[str, str, str], list[Result]]


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench cores", description=__doc__)
    parser.add_argument("--loads", nargs="+", choices=LOADS, default=["GET", "SET"])
    parser.add_argument("--layouts", nargs="+", choices=LAYOUTS, default=[*LAYOUTS])
    parser.add_argument("--clients", nargs="+", choices=CLIENTS, default=CLIENTS)
    parser.add_argument("--seconds", type=float, default=5.0, help="time of a measurement (5)")
    parser.add_argument("--settle", type=float, default=40.0, help="most seconds to settle (40)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each, in turns (3)")
    parser.add_argument("--slowdown", type=int, help="of a core; 1 turns the emulation off")
    parser.add_argument(
        "--update", action="store_true", help=f"also write {PAGE.name} and its plot"
    )
    options = parser.parse_args()
    shards = max(LAYOUTS[name].nodes * LAYOUTS[name].shards for name in options.layouts)
    slowdown = options.slowdown or needed_slowdown(shards, len(os.sched_getaffinity(0)))
    measured = _run(options, slowdown)
    results = {key: median_low(found) for key, found in measured.items()}
    kind = "Real cores" if slowdown == 1 else f"Emulation: cores {slowdown} times slower"
    runs = "one run each" if options.rounds == 1 else f"medians of {options.rounds} runs"
    used = max(result.real_cores for result in results.values())
    note = f"{kind}; {runs}. Nodes and clients share {machine()}; the nodes used up to {used:.1f}."
    text = table(measured, note)
    others = max(result.other_cores for result in results.values())
    if others > OTHER_SHARE_MAX * len(os.sched_getaffinity(0)):
        print(text)
        sys.exit(f"these figures are too low: other programs used up to {others:.1f} cores")
    image = f"![Throughput by number of shards. {kind}]({PLOT.name})"
    publish({"cores": f"{image}\n\n{text}"}, [PAGE] if options.update else [])
    if options.update:
        rates = {(load, _label(at), who): each.rate for (load, at, who), each in results.items()}
        PLOT.write_text(plot(rates, f"{kind}; {runs}"), "utf-8")
    if slower := slower_when_spread(results):
        sys.exit(f"slower when spread over three nodes: {', '.join(slower)}")


def needed_slowdown(shards: int, cores: int) -> int:
    """Return how much slower a core must be for this machine to give each shard one."""
    return math.ceil(shards / (USABLE_SHARE * cores))


def slower_when_spread(results: Results) -> list[str]:
    """Return the loads and clients that lose by using all three nodes."""
    return [
        f"{load} of {clients} clients"
        for (load, layout, clients), result in results.items()
        if layout == "3x4"
        and (spread := results.get((load, "3x4 spread", clients)))
        and spread.rate < SPREAD_RATIO_MIN * result.rate
    ]


def table(runs: Runs, note: str) -> str:
    """Return the median rates in Markdown, each with the range of its runs and its groups."""
    loads, layouts, kinds = ([*dict.fromkeys(names)] for names in zip(*runs, strict=True))
    rows = []
    for load in loads:
        for clients in kinds:
            found = [runs.get((load, layout, clients)) for layout in layouts]
            rows.append([f"{load}, {clients}", *[_cell(each) if each else "" for each in found]])
    return markdown(
        ["1,000 commands per second (range; groups)", *map(_label, layouts)], rows, note
    )


def _cell(runs: list[Result]) -> str:
    middle, lowest, highest = median_low(runs), min(runs).rate / 1000, max(runs).rate / 1000
    return f"{middle.rate / 1000:.1f} ({lowest:.1f}-{highest:.1f}; {middle.groups})"


def _label(name: str) -> str:
    nodes, shards, is_spread = LAYOUTS[name]
    if nodes > 1:
        return f"{nodes} x {shards}, {'spread' if is_spread else 'at the leader'}"
    return f"{shards} shard{'s' * (shards > 1)}"


def _run(options: argparse.Namespace, slowdown: int) -> Runs:
    """Run the loads in turn on each layout, which keeps the groups of the earlier ones."""
    runs = defaultdict(list)
    cases = [
        (name, clients)
        for name in options.layouts
        for clients in options.clients
        if clients != "cluster" or LAYOUTS[name].nodes == 1 or LAYOUTS[name].is_spread
    ]
    with directory_of("emulation") as tools:
        environment = emulation(tools, slowdown)
        for name, clients in cases * options.rounds:
            with (
                directory_of("rafter") as directory,
                running_servers(directory, LAYOUTS[name], clients, environment) as servers,
            ):
                for load in options.loads:
                    result = servers.measure(LOADS[load], options.seconds, options.settle)
                    runs[load, name, clients].append(result)
                    print(f"{_label(name)}, {clients} {load}: {result}", file=sys.stderr)
    return runs


if __name__ == "__main__":
    main()
