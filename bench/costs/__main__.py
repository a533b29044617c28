"""The CPU time of every data command, compared with Redis 8, and its growth with the size.

One node with one shard, and one Redis server without persistence, hold the same values. A client
sends pipelines of 100 commands: to one key or scattered over many, plain or from scripts of 10
calls. A cell is the CPU time of the server per command, including the commands that undo it.

Exits with 1 if a command that touches a few members takes more than 15 times Redis' CPU time, or
if a cost grows faster than Redis documents, in one group or across two.

A figure above its bound counts only if longer measurements confirm it. From scripts, ZREM and its
ranges on scattered keys are close to the bound, so a run can fail there. Later commands of a
pipeline wait for each KEYS and SORT_RO, so these are exempt. That Redis has no JSON module:
`--kinds document` measures rafter alone, and fails only if a cost grows faster than the document.

`bench sizes` measures single requests, from small to very large ones.
"""

from __future__ import annotations

import argparse
import statistics
import sys
from collections.abc import Iterator
from contextlib import closing, contextmanager
from fnmatch import fnmatchcase

from bench.costs.across import ACROSS, growing_across
from bench.costs.data import KINDS, ONLY_IN_RAFTER, SIZELESS
from bench.costs.matrix import RATIO_MAX, REPETITIONS, Cell, Matrix, Server
from bench.costs.samples import SAMPLES, Sample, Work
from bench.costs.servers import Running, one_node, one_redis
from bench.pages import add_update_option, machine, markdown, publish
from tests.support.tools import find_tool

SIZES = (10, 100, 400, 10_000)
GROWTH_SIZES = (10_000, 100_000)
QUADRATIC_SIZES = (10, 100)
COLUMNS = ("command", "value", "size", "access", "µs", "Redis", "ratio")


def main() -> None:
    """Print the worst cells, and what grows too fast."""
    parser = argparse.ArgumentParser(prog="python -m bench costs", description=__doc__)
    parser.add_argument("commands", nargs="*", default=["*"], help="names or patterns: HGET 'X*'")
    parser.add_argument("--kinds", nargs="+", choices=KINDS, default=[*KINDS], metavar="KIND")
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES, help="members of a value")
    parser.add_argument("--members", type=int, default=400_000, help="of all scattered keys")
    parser.add_argument("--seconds", type=float, default=0.006, help="of CPU time for each cell")
    parser.add_argument("--rows", type=int, default=40, help="how many of the worst cells to print")
    parser.add_argument("--no-growth", action="store_true", help="skip the check of growth")
    add_update_option(parser)
    options = parser.parse_args()
    program = find_tool("redis-server") or parser.error("Redis 8 is not installed: make servers")
    chosen = [
        sample
        for sample in SAMPLES
        if sample.kind in options.kinds
        and any(fnmatchcase(sample.name, pattern.upper()) for pattern in options.commands)
    ] or parser.error("no command matches")
    cells: list[Cell] = []
    growing: list[str] = []
    with _node(1) as rafter, _redis(program) as redis:
        matrix = Matrix(rafter, redis, options.seconds, options.members)
        for kind in dict.fromkeys(sample.kind for sample in chosen):
            print(f"measuring: {kind}", file=sys.stderr)
            samples = [sample for sample in chosen if sample.kind == kind]
            for size in options.sizes[: 1 if kind in SIZELESS else None]:
                if possible := [each for each in samples if _is_possible(each, size)]:
                    cells += matrix.cells(possible, size)
            if not options.no_growth and kind not in SIZELESS:
                growing += too_fast_growing(matrix, samples)
    names = {sample.name for sample in chosen}
    across = [each for each in ACROSS if each.name in names and each.kind in options.kinds]
    if across and not options.no_growth:
        print("measuring: two groups", file=sys.stderr)
        with _node(2) as server:
            growing += growing_across(server, across, GROWTH_SIZES)
    alone = [cell for cell in cells if cell.sample.kind in ONLY_IN_RAFTER]
    cells = [cell for cell in cells if cell.sample.kind not in ONLY_IN_RAFTER]
    cells.sort(key=lambda cell: cell.ratio, reverse=True)
    print(markdown(COLUMNS, map(_row, cells[: options.rows])))
    if cells:
        publish({"costs": summary(cells)}, options.update)
    print(by_size(alone))
    failing = [" ".join(_row(cell)) + " times Redis" for cell in cells if cell.is_too_slow]
    print(*failing, *growing, sep="\n")
    sys.exit(1 if growing or failing else 0)


@contextmanager
def _node(groups: int) -> Iterator[Server]:
    with one_node(groups) as cluster:
        running = Running(cluster[1].client_port, cluster[1].shard_pids())
        running.load_kernels()
        with closing(Server(running.port, running.pids)) as server:
            yield server


@contextmanager
def _redis(program: str) -> Iterator[Server]:
    with (
        one_redis(program) as running,
        closing(Server(running.port, running.pids, is_redis=True)) as server,
    ):
        yield server


def _is_possible(sample: Sample, size: int) -> bool:
    return sample.work is not Work.QUADRATIC or size <= QUADRATIC_SIZES[-1]


def too_fast_growing(matrix: Matrix, samples: list[Sample]) -> Iterator[str]:
    """Describe the samples of one kind whose cost grows more than their `Work` allows."""
    for sizes in (GROWTH_SIZES, QUADRATIC_SIZES):
        some = [
            each for each in samples if (each.work is Work.QUADRATIC) == (sizes is QUADRATIC_SIZES)
        ]
        pairs: list[tuple[Cell, Cell]] = []
        for repetitions in (1, REPETITIONS[-1]):
            if some:
                small, large = ([*matrix.cells(some, size, True, repetitions)] for size in sizes)
                pairs = [
                    (one, other)
                    for one, other in zip(small, large, strict=True)
                    if other.rafter > one.sample.work.value * one.rafter
                ]
                some = [one.sample for one, _ in pairs]
        for one, other in pairs:
            yield (
                f"{_title(one.sample)} grows too fast: {one.rafter:.1f} µs at {one.size:,} "
                f"members, {other.rafter:.1f} µs at {other.size:,}"
            )


def by_size(cells: list[Cell]) -> str:
    """Return the CPU times of plain JSON commands on a hot key, with a column for each size."""
    rows: dict[Sample, list[str]] = {}
    for cell in cells:
        if cell.access == "hot" and cell.sample.kind == "document":
            title = cell.sample.lines[0].format(k="key", o="other", m="field", u=1, dump="…")
            rows.setdefault(cell.sample, [f"`{title}`"]).append(f"{cell.rafter:,.0f}")
    sizes = [f"{size:,}" for size in dict.fromkeys(cell.size for cell in cells)]
    note = f"Microseconds by the number of fields. {machine()}."
    return markdown(("command", *sizes), rows.values(), note) if rows else ""


def summary(cells: list[Cell]) -> str:
    """Return the medians, and the worst cell of each sample that is above RATIO_MAX."""
    worst: dict[Sample, Cell] = {}
    for cell in sorted(cells, key=lambda cell: cell.ratio, reverse=True):
        if cell.ratio > RATIO_MAX:
            worst.setdefault(cell.sample, cell)
    medians = [
        f"{statistics.median(ratios):.1f} {title}"
        for is_script, title in ((False, "for plain commands"), (True, "from scripts"))
        if (ratios := [cell.ratio for cell in cells if cell.is_script == is_script])
    ]
    above = sum(cell.ratio > RATIO_MAX for cell in cells)
    few = sum(cell.is_too_slow for cell in cells)
    note = (
        f"The median ratio is {', and '.join(medians)}. Of {len(cells):,} cells, {above} are above "
        f"{RATIO_MAX}, and {few} of those touch only a few members, and so fail the bound. "
        f"The table has the worst for each command. {machine()}."
    )
    return markdown(COLUMNS, map(_row, worst.values()), note)


def _title(sample: Sample) -> str:
    """Return the name and the options of the measured command."""
    return " ".join(
        word for word in sample.lines[0].split() if word.isupper() and word[0].isalpha()
    )


def _row(cell: Cell) -> list[str]:
    size = "" if cell.sample.kind in SIZELESS else f"{cell.size:,}"
    figures = f"{cell.rafter:,.1f}", f"{cell.redis:,.1f}", f"{cell.ratio:.0f}"
    return [_title(cell.sample), cell.sample.kind, size, cell.access, *figures]


if __name__ == "__main__":
    main()
