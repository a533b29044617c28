"""The cells of the table: how they are measured, and what counts as slow or as a cliff."""

from __future__ import annotations

import math
import statistics
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack
from dataclasses import dataclass, field
from enum import Enum, auto
from random import Random

from bench.costs.servers import Refused
from bench.sizes.data import Seed
from bench.sizes.rows import Row
from bench.sizes.stages import Server

RATIO_MAX = {1: 10, 3: 20}
MEAN_MAX = {1: 2.0, 3: 5.5}
"""Both are by the number of groups."""
_ROUND_SECONDS = 0.1
_ROUNDS = (math.inf, 20, 20, *[0.2] * 6)
"""A round starts only if those before it have taken less than its number of seconds."""


class Side(Enum):
    """Whose CPU time a figure is."""

    OURS = auto()
    REDIS = auto()
    OTHER_BUILD = auto()


@dataclass
class Cell:
    """One row at one size."""

    row: Row
    groups: int
    size: int
    operations: int
    smaller: Cell | None
    microseconds: dict[Side, float] = field(default_factory=dict)
    """Of an operation, in the cheapest round."""
    refusal: str = ""

    @property
    def ours(self) -> float:
        return self.microseconds.get(Side.OURS, math.inf)

    @property
    def ratio(self) -> float:
        """Our time divided by that of Redis, or 0 without one."""
        return self.ours / self.microseconds[Side.REDIS] if Side.REDIS in self.microseconds else 0

    @property
    def gain(self) -> float:
        """The other build's time divided by ours, or 0 without one."""
        return self.microseconds.get(Side.OTHER_BUILD, 0) / self.ours

    @property
    def bound(self) -> int:
        return self.row.ratio_max or RATIO_MAX[self.groups]

    @property
    def is_slow(self) -> bool:
        return self.ratio > self.bound

    @property
    def growth(self) -> float:
        """The factor by which the cost per unit has grown since the size before."""
        if self.smaller is None or self.refusal:
            return 0
        units = 1 if self.row.is_flat else self.size / self.smaller.size
        return self.ours / self.smaller.ours / units

    @property
    def is_cliff(self) -> bool:
        if self.smaller is None or not self.ratio:
            return self.growth > 3
        return self.growth > 2 and self.ratio > max(self.bound / 2, 1.5 * self.smaller.ratio)

    @property
    def marks(self) -> str:
        if self.smaller is None or not self.growth:
            return ""
        return "!" * (self.growth > 2) + "^" * (self.ratio > 2 * self.smaller.ratio)

    def measure(self, servers: Mapping[Side, Server], seed: Seed) -> None:
        """Run rounds on the servers in turn, and keep the cheapest of each."""
        try:
            with ExitStack() as stack:
                rounds = {
                    side: stack.enter_context(self.row.load.prepared(server, seed, self.size))
                    for side, server in servers.items()
                }
                began = time.monotonic()
                for seconds_max in _ROUNDS:
                    if time.monotonic() - began > seconds_max:
                        break
                    for side, run in rounds.items():
                        found = 1e6 * run(self.operations) / self.operations
                        self.microseconds[side] = min(found, self.microseconds.get(side, found))
                    enough = int(1e6 * _ROUND_SECONDS / self.ours)
                    self.operations = max(1, min(self.operations, enough))
        except Refused as error:
            self.refusal = str(error)

    def __str__(self) -> str:
        if self.refusal:
            return f"{self.size:,}: {self.refusal}"
        ratio = f" ({self.ratio:.1f})" * bool(self.ratio)
        gain = f" [{self.gain:.2f}]" * bool(self.gain)
        return f"{self.size:,}: {self.ours:,.0f}{ratio}{gain}{self.marks}"


def cells_of(row: Row, groups: int, seed: int, scale: float) -> list[Cell]:
    """Return the cells of a row. A seed other than 0 shifts each size."""
    cells: list[Cell] = []
    for usual in row.sizes:
        factor = Random(f"{seed} {row.title} {usual}").uniform(0.4, 1.3) if seed else 1
        size = min(row.size_max, max(1, round(usual * factor * scale)))
        cells.append(Cell(row, groups, size, row.operations(usual), cells[-1] if cells else None))
    return cells


def measure(cells: list[Cell], servers: Mapping[Side, Server], seed: Seed) -> None:
    """Measure all cells, and later the bad ones again: other programs disturb for seconds."""
    for cell in cells:
        cell.measure(servers, seed)
    for _ in range(2):
        for cell in [cell for cell in cells if cell.is_cliff or cell.is_slow]:
            if cell.is_cliff and cell.smaller:
                cell.smaller.measure(servers, seed)
            cell.measure(servers, seed)


def mean_ratio(cells: Iterable[Cell]) -> float:
    """Return the geometric mean of the ratios, of which none counts as less than 1; or 0."""
    ratios = [max(1, cell.ratio) for cell in cells if cell.ratio]
    return statistics.geometric_mean(ratios) if ratios else 0


def mean_gain(cells: Iterable[Cell]) -> float:
    """Return the geometric mean of the gains, or 0."""
    gains = [cell.gain for cell in cells if cell.gain]
    return statistics.geometric_mean(gains) if gains else 0
