"""Import progress: a bar on a terminal, otherwise periodic lines."""

from __future__ import annotations

import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final, Protocol

from rafter_kv.terminal.printing import complain

LINE_SECONDS: Final = 10.0
"""Between two lines."""
_BAR_SECONDS: Final = 0.1
_KEYS_BETWEEN_LOOKS: Final = 100


class Progress(Protocol):
    """Receives the number of bytes read after each key."""

    def show(self, keys: int, offset: int) -> None:
        """Report the number of keys and bytes."""


class _Lines:
    """Prints a line with the current speed every LINE_SECONDS."""

    def __init__(self, size_bytes: int | None) -> None:
        self._size_bytes = size_bytes
        self._time = time.monotonic()
        self._keys = 0

    def show(self, keys: int, offset: int) -> None:
        if keys % _KEYS_BETWEEN_LOOKS:
            return
        seconds = time.monotonic() - self._time
        if seconds < LINE_SECONDS:
            return
        share = f", {offset / self._size_bytes:.0%} of the file" if self._size_bytes else ""
        complain(f"{keys:,} keys{share}, {(keys - self._keys) / seconds:,.0f} keys/s")
        self._time += seconds
        self._keys = keys


@contextmanager
def shown_progress(name: str, size_bytes: int | None) -> Iterator[Progress]:
    """Show on standard error how far the import of a file is, for the length of the block."""
    if sys.stderr is None or not sys.stderr.isatty():
        yield _Lines(size_bytes)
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

        class _Bar:
            def show(self, keys: int, offset: int) -> None:
                nonlocal shown
                now = time.monotonic()
                if now - shown >= _BAR_SECONDS:
                    shown = now
                    speed = keys / (now - started)
                    bars.update(task, completed=offset, keys=keys, speed=speed)

        yield _Bar()
