"""How the CPU time of an operation grows with its size, beside Redis and another build.

    python -m bench sizes                            all rows
    python -m bench sizes '^json|SORT' --seed 1      some rows, with other sizes and data
    python -m bench sizes '^cli' --against OLD       beside `pip install --target OLD`

One node with one shard and one group runs the rows. Those with several keys then run in three
groups. Up to eight clients send one request at a time, and all processes share one core. The
control is a Redis 8 that syncs every write. It has no feeds, CLI or library, and needs `--module`
for JSON, search and Bloom filters. Rows of the gateway, the CLI and the library's socket count
the processes at both ends. `bench costs` measures pipelines of every command.

A cell is `size: microseconds (ours ÷ Redis) [the other build ÷ ours]`, of the cheapest of up to 9
rounds. Its marks compare it with the size before: `!` means that the cost per unit has more than
doubled, and `^` that the ratio has. In rows marked `=`, the size should not matter, and the unit
is the operation. A cliff is a `!` at which the ratio grows by half and ends above half of its
bound or, without Redis, at which the cost per unit triples.

It exits with 1 for a cliff, a refusal, or a ratio above 10, or above 20 in three groups; a few rows
have bounds of their own. Without a pattern, the geometric means must also be at most 2.0 and 5.5.
These leave out modules, eviction and the gateway, and count a ratio below 1 as 1.
"""

from __future__ import annotations

import argparse
import re
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

from bench.pages import machine
from bench.sizes import stages
from bench.sizes.cells import MEAN_MAX, Cell, Side, cells_of, mean_gain, mean_ratio, measure
from bench.sizes.data import Seed
from bench.sizes.rows import ROWS, Row
from bench.sizes.stages import LIKE_REDIS, MODULES, Stage
from bench.versions.__main__ import on_one_core, other_build
from rafterd.supervisor.forking import raise_descriptor_limit
from tests.support.tools import find_tool

WORST_SHOWN = 15


def main() -> None:
    """Print the table, the worst cells and the cliffs."""
    parser = argparse.ArgumentParser(
        prog="python -m bench sizes",
        description=__doc__,
        formatter_class=argparse.RawDescriptionHelpFormatter,
    )
    add = parser.add_argument
    add("pattern", nargs="?", default="", help="a regular expression for `family: name`")
    add("--groups", type=int, choices=MEAN_MAX, help="run all chosen rows in so many groups")
    add("--seed", type=int, default=0, help="draw other data, and 0.4 to 1.3 times each size")
    add("--scale", type=float, default=1.0, help="multiply all sizes")
    add("--against", type=other_build, metavar="DIRECTORY", help="also measure this build")
    add("--redis", default=find_tool("redis-server"), metavar="PROGRAM", help="the control")
    add("--module", type=_module, action="append", default=[], metavar="KIND=FILE",
        help="load it into the control of the rows of json, search or bloom")  # fmt: skip
    add("--save", type=Path, metavar="FILE", help="write all figures, separated by tabs")
    options = parser.parse_args()
    chosen = [row for row in ROWS if re.search(options.pattern, row.title)]
    if not chosen:
        families = ", ".join(dict.fromkeys(row.family for row in ROWS))
        parser.error(f"no row matches {options.pattern!r}; the families are: {families}")
    if not options.redis:
        parser.error("Redis 8 is not installed: run `make servers`, or name one with --redis")
    spanning = [row for row in chosen if row.spans]
    plan = {options.groups: chosen} if options.groups else {1: chosen, 3: spanning}
    print(f"{machine()}; seed {options.seed}, scale {options.scale:g}")
    raise_descriptor_limit()
    cells: list[Cell] = []
    with on_one_core([]):  # the clock of a process that is not running is exact
        for groups, rows in plan.items():
            if rows:
                print("\nIn one group" if groups == 1 else f"\nIn {groups} groups", flush=True)
            for stage in dict.fromkeys(row.stage for row in rows):
                cells += _run([row for row in rows if row.stage is stage], stage, groups, options)
    print(*summary(cells), sep="\n")
    if options.save:
        options.save.write_text("".join(map(_record, cells)))
    sys.exit("; ".join(failures(cells, not options.pattern and not options.groups)) or 0)


def _module(text: str) -> tuple[str, str]:
    kind, _, path = text.partition("=")
    if kind not in [stage.value for stage in MODULES] or not Path(path).is_file():
        raise argparse.ArgumentTypeError("give json=FILE, search=FILE or bloom=FILE")
    return kind, str(Path(path).resolve())


def _run(rows: list[Row], stage: Stage, groups: int, options: argparse.Namespace) -> list[Cell]:
    table = [cells_of(row, groups, options.seed, options.scale) for row in rows]
    cells, modules = [cell for line in table for cell in line], dict(options.module)
    sides = {Side.OURS: stages.rafter(stage, groups)}
    if stages.has_redis(stage, modules):
        sides[Side.REDIS] = stages.redis(options.redis, stage, modules)
    if options.against and stages.has_stage(options.against, stage):
        sides[Side.OTHER_BUILD] = stages.rafter(stage, groups, options.against)
    with ExitStack() as stack:
        servers = {side: stack.enter_context(start) for side, start in sides.items()}
        for server in servers.values():
            server.calibrate()
        measure(cells, servers, Seed.of(options.seed))
    for row, line in zip(rows, table, strict=True):
        print(f"{row.title:48}", *[f"{cell!s:34}" for cell in line], flush=True)
    return cells


def summary(cells: list[Cell]) -> Iterator[str]:
    """Yield the means, the worst cell of the worst rows, and the cliffs."""
    yield "\nGeometric means:"
    for groups in dict.fromkeys(cell.groups for cell in cells):
        some = [cell for cell in cells if cell.groups == groups]
        parts: dict[str, list[Cell]] = {}
        for cell in some:
            parts.setdefault(cell.row.family, []).append(cell)
        for name, part in {**parts, "all that Redis has": _like_redis(cells, groups)}.items():
            ratio, gain = mean_ratio(part), mean_gain(part)
            if figures := f" ({ratio:.2f})" * bool(ratio) + f" [{gain:.2f}]" * bool(gain):
                yield f"  {name + _where(groups):48}{figures}"
    by_ratio = sorted((cell for cell in cells if cell.ratio), key=lambda cell: cell.ratio)
    worst = {(cell.row.title, cell.groups): cell for cell in by_ratio}.values()
    for heading, listed in (
        ("The worst cells, one for each row:", sorted(worst, key=lambda c: -c.ratio)[:WORST_SHOWN]),
        ("Cliffs:", [cell for cell in cells if cell.is_cliff]),
    ):
        yield heading
        lines = [f"  {cell.row.title + _where(cell.groups):48} {cell}" for cell in listed]
        yield from lines or ["  none"]


def failures(cells: list[Cell], is_complete: bool) -> Iterator[str]:
    """Yield what misses its bound. The means count only for a complete table."""
    for name, count in (
        ("cliffs", sum(cell.is_cliff for cell in cells)),
        ("cells above their bound", sum(cell.is_slow for cell in cells)),
        ("refused cells", sum(bool(cell.refusal) for cell in cells)),
    ):
        if count:
            yield f"{name}: {count}"
    for groups, bound in MEAN_MAX.items() if is_complete else ():
        if (mean := mean_ratio(_like_redis(cells, groups))) > bound:
            yield f"the mean{_where(groups)} is {mean:.2f}, above {bound}"


def _like_redis(cells: list[Cell], groups: int) -> list[Cell]:
    return [cell for cell in cells if cell.groups == groups and cell.row.stage in LIKE_REDIS]


def _where(groups: int) -> str:
    return f" in {groups} groups" * (groups > 1)


def _record(cell: Cell) -> str:
    times = (f"{cell.microseconds.get(side, 0):.1f}" for side in Side)
    return "\t".join([cell.row.title, str(cell.groups), str(cell.size), *times, cell.marks]) + "\n"


if __name__ == "__main__":
    main()
