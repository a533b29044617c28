"""A graph in plain characters, as LATENCY GRAPH of Redis draws it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

_ROWS: Final = 4
_LEVELS: Final = "_o#"
"""The characters for increasing fill levels of one cell."""


def sparkline(samples: Sequence[tuple[int, str]], scale: Sequence[int]) -> str:
    """Draw samples (value, label): a column for each, its label below it from top to bottom.

    The lowest value of `scale` has the lowest column, the highest one the highest.
    """
    steps = _ROWS * len(_LEVELS)
    least = min(scale)
    span = max(scale) - least or 1
    heights = [min((value - least) * steps // span, steps - 1) for value, _ in samples]
    lines = []
    for row in reversed(range(_ROWS)):
        above = [height - row * len(_LEVELS) for height in heights]
        lines.append(
            "".join(
                " " if level < 0 else _LEVELS[level] if level < len(_LEVELS) else "|"
                for level in above
            )
        )
    lines.append(" " * len(samples))
    lines += [
        "".join(label[at : at + 1] or " " for _, label in samples)
        for at in range(max(len(label) for _, label in samples))
    ]
    return "\n".join(lines) + "\n"
