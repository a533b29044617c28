"""Tables in Markdown, and their places in the documents.

A table stands between the lines `<!-- NAME -->` and `<!-- end -->`.
"""

from __future__ import annotations

import argparse
import os
import platform
import re
import textwrap
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path

from bench.figures import Figure
from rafter_core.release import VERSION
from rafter_kv.compilation import is_compiled

ROOT = Path(__file__).parents[1]
PAGES = (ROOT / "README.md", ROOT / "docs" / "reference" / "performance.md")
_PLACE = re.compile(r"^<!-- ([a-z-]+) -->\n(.*?)^<!-- end -->$", re.DOTALL | re.MULTILINE)


def markdown(columns: Sequence[str], rows: Iterable[Sequence[str]], note: str = "") -> str:
    """Return a table whose first column is text, with a paragraph below it."""
    marks = ["---", *["---:"] * (len(columns) - 1)]
    table = "".join(f"| {' | '.join(row)} |\n" for row in (columns, marks, *rows))
    return f"{table}\n{textwrap.fill(note, 100)}\n" if note else table


def grid(corner: str, figures: Iterable[Figure], note: str) -> str:
    """Return a table of figures whose names have the form "row: column"."""
    cells = {tuple(each.name.split(": ")): each.value for each in figures}
    rows, columns = map(dict.fromkeys, zip(*cells, strict=True))
    lines = [[row, *(f"{cells[row, column]:,.1f}" for column in columns)] for row in rows]
    return markdown([corner, *columns], lines, note)


def machine() -> str:
    """Describe this machine and the build."""
    model = re.search(r"model name\s*: (.*)", Path("/proc/cpuinfo").read_text())
    return (
        f"{len(os.sched_getaffinity(0))} cores ({model[1] if model else platform.machine()}), "
        f"Python {platform.python_version()}, rafter {VERSION}, "
        f"{'compiled' if is_compiled() else 'interpreted'}"
    )


def tables_of(page: Path) -> dict[str, str]:
    """Return the tables of a document by name."""
    return dict(_PLACE.findall(page.read_text("utf-8")))


def add_update_option(parser: argparse.ArgumentParser) -> None:
    """Add `--update`, whose value is the `pages` of `publish`."""
    parser.add_argument(
        "--update", action="store_const", const=PAGES, default=(),
        help="also write the tables into README.md and docs/reference/performance.md",
    )  # fmt: skip


def publish(tables: Mapping[str, str], pages: Sequence[Path]) -> None:
    """Print tables, and replace those of the same names in `pages`."""
    print("\n".join(tables.values()))

    def replace(place: re.Match[str]) -> str:
        name = place[1]
        return f"<!-- {name} -->\n\n{tables[name]}\n<!-- end -->" if name in tables else place[0]

    for page in pages:
        page.write_text(_PLACE.sub(replace, page.read_text("utf-8")), "utf-8")
