"""Import progress: a bar on a terminal, otherwise periodic lines."""

from __future__ import annotations

import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Final

from rafter_kv.terminal.printing import complain

LINE_SECONDS: Final = 10.0
"""Between two lines."""
_BAR_SECONDS: Final = 0.1

Progress = Callable[[int, int], None]
"""Receives the number of keys and of bytes read, after each key or run of keys."""


def _lines(size_bytes: int | None) -> Progress:
    """Print a line with the current speed every LINE_SECONDS."""
    shown, shown_keys = time.monotonic(), 0

    def show(keys: int, offset: int) -> None:
        nonlocal shown, shown_keys
        if (seconds := time.monotonic() - shown) >= LINE_SECONDS:
            share = f", {offset / size_bytes:.0%} of the file" if size_bytes else ""
            complain(f"{keys:,} keys{share}, {(keys - shown_keys) / seconds:,.0f} keys/s")
            shown, shown_keys = shown + seconds, keys

    return show


@contextmanager
def shown_progress(name: str, size_bytes: int | None) -> Iterator[Progress]:
    """Show on standard error how far the import of a file is, for the length of the block."""
    if sys.stderr is None or not sys.stderr.isatty():
        yield _lines(size_bytes)
        return
    # Imported here: it is slow, and other commands do without.
    from rich.console import Console
    from rich.progress import BarColumn, TaskProgressColumn, TextColumn, TimeRemainingColumn
    from rich.progress import Progress as Bars

    console = Console(stderr=True, markup=False, highlight=False)
    columns = (
        TextColumn("{task.description}", markup=False),
        BarColumn(),
        TaskProgressColumn(),
        TextColumn("{task.fields[keys]:,} keys, {task.fields[speed]:,.0f} keys/s"),
        TimeRemainingColumn(),
    )
    with Bars(*columns, console=console, transient=True) as bars:
        task = bars.add_task(name, total=size_bytes, keys=0, speed=0.0)
        started = shown = time.monotonic()

        def show(keys: int, offset: int) -> None:
            nonlocal shown
            now = time.monotonic()
            if now - shown >= _BAR_SECONDS:
                shown = now
                bars.update(task, completed=offset, keys=keys, speed=keys / (now - started))

        yield show
