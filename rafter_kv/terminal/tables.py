"""Tables on a terminal. However narrow it is, no word or number that fits on a line is cut."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping, Sequence
from typing import Final

from rich.cells import cell_len
from rich.console import Console
from rich.table import Table
from rich.text import Text

_BREAKS: Final = re.compile(r"(?<=[ ,])(?![KMGT]?i?B\b)")
"""After a space or comma, but not between a size and its unit."""


def print_table(
    title: str, columns: Sequence[str], rows: Sequence[Sequence[str]], styles: Mapping[str, str]
) -> None:
    """Print a table with borders, without them, or as a list of fields: the first that fits."""
    # Without a colour system rich writes no escape sequence at all, not even for bold.
    plain = bool(os.environ.get("NO_COLOR"))
    console = Console(color_system=None if plain else "auto", markup=False, highlight=False)
    cells = [*zip(columns, *rows, strict=True)]
    table = Table(title=title or None, title_justify="left")
    widths = _widths(cells, console.width - 3 * len(columns) - 1)
    if widths is None:
        table.box, table.pad_edge = None, False
        widths = _widths(cells, console.width - 2 * (len(columns) - 1))
    if widths is not None:
        for column in columns:
            table.add_column(column, overflow="fold")
        for row in rows:
            lines = map(_wrapped, row, widths)
            table.add_row(*map(Text, lines, (styles.get(cell, "") for cell in row)))
        console.print(table)
        return
    if title:
        console.print(title)
    indent = max(map(len, columns)) + 2
    for row in rows:
        for column, cell in zip(columns, row, strict=True):
            text = _wrapped(cell, console.width - indent).replace("\n", "\n" + " " * indent)
            console.print(Text.assemble(column.ljust(indent), (text, styles.get(cell, ""))))
        console.print()


def _widths(cells: Sequence[Sequence[str]], total: int) -> list[int] | None:
    """Divide a width among columns; None if their longest words do not fit."""
    widths = [max(map(cell_len, column)) for column in cells]
    if sum(widths) <= total:
        return widths
    least = [
        max(cell_len(word.rstrip()) for cell in column for word in _BREAKS.split(cell))
        for column in cells
    ]
    if sum(least) > total:
        return None
    for _ in range(sum(widths) - total):
        widths[max(range(len(widths)), key=lambda at: widths[at] - least[at])] -= 1
    return widths


def _wrapped(cell: str, width: int) -> str:
    lines = [""]
    for word in _BREAKS.split(cell):
        if lines[-1] and cell_len((lines[-1] + word).rstrip()) > width:
            lines.append("")
        lines[-1] += word
    return "\n".join(map(str.rstrip, lines))
