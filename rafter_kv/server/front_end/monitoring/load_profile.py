"""Estimates from samples which commands, scripts, keys and clients keep a shard busy."""

from collections.abc import Iterable, Sequence
from random import Random
from typing import Any, Final, TypeAlias

from mypy_extensions import i64

from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND

Label: TypeAlias = tuple[Any, ...]

FIELDS: Final[dict[bytes, list[bytes]]] = {
    b"commands": [b"command"],
    b"scripts": [b"script"],
    b"keys": [b"database", b"key"],
    b"clients": [b"host", b"name", b"user"],
}
"""The rankings of a profile, and what their labels consist of."""
LABELS_MAX: Final = 2048
LABEL_BYTES_MAX: Final = 256
"""Longer keys and names are cut off."""
ROWS_MAX: Final = 50
"""A report has this many rows with the most time, and as many with the most calls."""
VIEWERS_MAX: Final = 4
"""Profiles of administrators at a time. Other users have as many."""

_SAMPLES_PER_DOUBLING: Final = 512
_CERTAIN_TICKS: Final = 1000 * TICKS_PER_MICROSECOND


class Ranking:
    """Calls and execution time by label. When it is full, it forgets the least busy labels."""

    def __init__(self) -> None:
        self._calls: dict[Label, int] = {}
        self._ticks: dict[Label, int] = {}

    def add(self, label: Label, calls: int, ticks: int) -> None:
        """Add to the sums of a label."""
        if len(self._calls) >= LABELS_MAX and label not in self._calls:
            kept = self._busiest(LABELS_MAX // 4)
            self._calls = {each: self._calls[each] for each in kept}
            self._ticks = {each: self._ticks[each] for each in kept}
        self._calls[label] = self._calls.get(label, 0) + calls
        self._ticks[label] = self._ticks.get(label, 0) + ticks

    def add_rows(self, rows: Iterable[Sequence[Any]]) -> None:
        """Add the `rows` of another ranking."""
        for row in rows:
            self.add(tuple(row[:-2]), row[-2], row[-1])

    def rows(self) -> list[list[Any]]:
        """Return the busiest labels, each followed by its calls and ticks."""
        return [[*each, self._calls[each], self._ticks[each]] for each in self._busiest(ROWS_MAX)]

    def _busiest(self, count: int) -> list[Label]:
        by_time = sorted(self._ticks, key=self._ticks.__getitem__, reverse=True)
        by_calls = sorted(self._calls, key=self._calls.__getitem__, reverse=True)
        return [*dict.fromkeys(by_time[:count] + by_calls[:count])]


class LoadProfile:
    """The samples for one viewer. The gap between them doubles, so their number grows slowly."""

    def __init__(self, began_seconds: float, until_seconds: float, is_admin: bool) -> None:
        self.began_seconds = began_seconds
        self.until_seconds = until_seconds
        self.is_admin = is_admin
        """Whether it may have keys and clients."""
        self.rankings = {name: Ranking() for name in FIELDS}
        self._calls: i64 = 0
        self._ticks: i64 = 0
        self._random = Random(began_seconds)
        self._samples = 0
        self._gap = 1
        self._left: i64 = 1

    def weigh(self, ticks: int) -> int:
        """Count a command; return for how many it stands as a sample, or 0 if it is none.

        Slow commands are always samples, since a rare one can be most of the load.
        """
        self._calls += 1
        self._ticks += ticks
        if ticks >= _CERTAIN_TICKS:
            return 1
        self._left -= 1
        if self._left > 0:
            return 0
        weight = self._gap
        self._samples += 1
        if self._samples % _SAMPLES_PER_DOUBLING == 0:
            self._gap *= 2
        self._left = self._random.randrange(1, 2 * self._gap)  # a fixed gap could match a pattern
        return weight

    def report(self, now_seconds: float) -> dict[bytes, Any]:
        """Return its age, its exact totals, and the rows of each ranking."""
        report: dict[bytes, Any] = {name: each.rows() for name, each in self.rankings.items()}
        report[b"milliseconds"] = int(1000 * (now_seconds - self.began_seconds))
        report[b"calls"], report[b"ticks"] = self._calls, self._ticks
        return report
