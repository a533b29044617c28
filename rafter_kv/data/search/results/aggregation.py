"""Runs the steps of FT.AGGREGATE on the merged hits.

Rows flow through the steps in pages, so only sorting and grouping hold many at once.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import product
from typing import Final, cast

from rafter_core.slices import Incremental
from rafter_kv.costs import BYTES_PER_STEP, pages_of
from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.steps import SCORE, Apply, Filter, Group, Limit, Sort, Step
from rafter_kv.data.search.language.values import Row, Value, is_true, rank_of, size_of
from rafter_kv.data.search.parts import Part, check_size
from rafter_kv.data.search.results.merging import HIT_COST, merged, scale_of, total_of
from rafter_kv.data.search.results.reducers import ACCUMULATORS, Accumulator, sort_key
from rafter_kv.data.values.long_sort import Selection
from rafter_kv.results import draining

GROUPS_MAX: Final = 250_000
"""The groups of a GROUPBY, times its reducers."""
_COMBINATIONS_MAX: Final = 1024
"""The groups that the lists in one row may put it in."""
_WAITING_MAX: Final = 4096
_BATCH_MIN: Final = 4


class _Stage:
    """Takes rows and passes its own on. This base class is the end, which collects them."""

    def __init__(self) -> None:
        self.rows: list[Row] = []
        self.omitted = 0
        """The rows that limits have left out since the last GROUPBY."""

    def omit(self, count: int) -> None:
        self.omitted += count

    def adding(self, rows: list[Row]) -> Incremental[None]:
        self.rows += rows
        check_size(results=len(self.rows))
        yield 1

    def ending(self) -> Incremental[None]:
        yield 1


class _Passing(_Stage):
    def __init__(self, following: _Stage) -> None:
        self._following = following

    def omit(self, count: int) -> None:
        self._following.omit(count)

    def ending(self) -> Incremental[None]:
        return self._following.ending()

    def _passing_all(self, rows: Iterable[Row]) -> Incremental[None]:
        for page in pages_of(rows, HIT_COST):
            yield from self._following.adding(page)
            yield len(page)
        yield from self._following.ending()


class _Evaluating(_Passing):
    def __init__(self, step: Apply | Filter, following: _Stage, created: list[int]) -> None:
        super().__init__(following)
        self._step = step
        self._created = created

    def adding(self, rows: list[Row]) -> Incremental[None]:
        step, kept = self._step, []
        expression = step.expression
        for row in rows:
            value = expression.evaluate(row)
            if isinstance(step, Apply):
                row[step.name] = value
                self._created[0] += size_of(value)
                check_size(size_bytes=self._created[0])
            if isinstance(step, Apply) or is_true(value):
                kept.append(row)
            read_bytes = sum([size_of(row.get(name)) for name in expression.properties])
            yield expression.cost * (1 + read_bytes // BYTES_PER_STEP)
        yield from self._following.adding(kept)


class _Limiting(_Passing):
    def __init__(self, step: Limit, following: _Stage) -> None:
        super().__init__(following)
        self._begin, self._end = step.offset, step.offset + step.count

    def adding(self, rows: list[Row]) -> Incremental[None]:
        kept = rows[self._begin : self._end]
        self._begin, self._end = max(0, self._begin - len(rows)), max(0, self._end - len(rows))
        self.omit(len(rows) - len(kept))
        return self._following.adding(kept)


class _Sorting(_Passing):
    def __init__(self, step: Sort, count: int, following: _Stage) -> None:
        super().__init__(following)
        self._order, self._count = step.order, count
        self._selection = Selection(count, False)
        self._seen = 0

    def adding(self, rows: list[Row]) -> Incremental[None]:
        order = self._order
        numbered = enumerate(rows, self._seen)
        self._selection.add([(*sort_key(row, order), at, row) for at, row in numbered])
        self._seen += len(rows)
        yield len(rows) * (2 + len(order))

    def ending(self) -> Incremental[None]:
        self.omit(max(0, self._seen - self._count))
        pages = yield from self._selection.ordered()
        rows = (item[-1] for page in draining(pages) for item in page)
        yield from self._passing_all(row for row, _ in zip(rows, range(self._count), strict=False))


class _Grouping(_Passing):
    def __init__(self, step: Group, following: _Stage) -> None:
        super().__init__(following)
        self._step = step
        self._groups: dict[tuple[Value, ...], list[Accumulator]] = {}
        self._waiting: dict[tuple[Value, ...], list[Row]] = {}
        """By group, the rows that its reducers will take together."""
        self._waiting_count = 0
        self._kept_bytes = 0
        """Values count in each group that has them, since each may be printed."""

    def omit(self, count: int) -> None:
        """Ignore the rows, since the total now counts groups."""

    def adding(self, rows: list[Row]) -> Incremental[None]:
        names, waiting = self._step.names, self._waiting
        for row in rows:
            values = (*map(row.get, names),)
            if (others := waiting.get(values)) is not None:
                others.append(row)
                continue
            for key in _keys_of(values):
                waiting.setdefault(key, []).append(row)
                self._waiting_count += 1
                yield 2 + len(names)
        self._waiting_count += len(rows)
        yield len(rows) * (1 + len(names)) // 2
        if self._waiting_count >= _WAITING_MAX:
            yield from self._reducing()

    def _reducing(self) -> Incremental[None]:
        waiting, self._waiting, self._waiting_count = self._waiting, {}, 0
        reducers = self._step.reducers
        for key, rows in waiting.items():
            group = self._groups.get(key)
            if group is None:
                group = self._groups[key] = [ACCUMULATORS[r.function](r) for r in reducers]
                self._kept_bytes += size_of(key)
                check_size(size_bytes=self._kept_bytes)
                if len(self._groups) * max(1, len(reducers)) > GROUPS_MAX:
                    raise error(f"GROUPBY would compute more than {GROUPS_MAX} values")
                yield 1
            for accumulator in group:
                if len(rows) >= _BATCH_MIN and accumulator.add_all(rows):
                    yield 4 + len(rows) // 4
                    continue
                for row in rows:
                    self._kept_bytes -= accumulator.kept_bytes
                    accumulator.add(row)
                    self._kept_bytes += accumulator.kept_bytes
                    check_size(size_bytes=self._kept_bytes)
                    value = row.get(accumulator.reducer.source)
                    yield 2 + (len(value) if isinstance(value, tuple) else 0)

    def ending(self) -> Incremental[None]:
        yield from self._reducing()
        names, selection = self._step.names, Selection(len(self._groups), False)
        while self._groups:
            page = []
            for _ in range(min(len(self._groups), 256)):
                key, group = self._groups.popitem()
                row = dict(zip(names, key, strict=True))
                for accumulator in group:
                    row[accumulator.reducer.name] = yield from accumulator.finishing()
                page.append((rank_of(key), len(self._groups), row))
            selection.add(page)
            yield 2 * len(page)
        pages = yield from selection.ordered()
        yield from self._passing_all(item[-1] for page in draining(pages) for item in page)


def _keys_of(values: Sequence[Value]) -> Iterable[tuple[Value, ...]]:
    """Return the groups of a row. A list puts it in one for each of its values."""
    choices = [each or (None,) if isinstance(each, tuple) else (each,) for each in values]
    if math.prod(map(len, choices)) > _COMBINATIONS_MAX:
        raise error(f"GROUPBY would put a row in more than {_COMBINATIONS_MAX} groups")
    # NaN equals only itself.
    return product(*[[v if v == v else math.nan for v in each] for each in choices])


def _stages(steps: Sequence[Step], last: _Stage) -> _Stage:
    stage, created = last, [0]
    wanted = 1 << 62
    for step in reversed(steps):
        if isinstance(step, Sort):
            stage = _Sorting(step, wanted, stage)
        elif isinstance(step, Limit):
            stage = _Limiting(step, stage)
        elif isinstance(step, Group):
            stage = _Grouping(step, stage)
        else:
            stage = _Evaluating(step, stage, created)
        wanted = step.offset + step.count if isinstance(step, Limit) else 1 << 62
    return stage


def aggregating(request: Request, parts: Sequence[Part]) -> Incremental[tuple[int, list[Row]]]:
    """Return the number of rows before any limit, and those of the reply. Raises CommandError."""
    assert request.pipeline is not None
    check_size(rows=total_of(parts))
    last = _Stage()
    first = _stages(request.pipeline.steps, last)
    scale = yield from scale_of(request, parts)
    for hits in pages_of(merged(parts, False), HIT_COST):
        rows = [{SCORE: scale(hit[2])} | hit[3] if request.has_scores else hit[3] for hit in hits]
        yield from first.adding(cast("list[Row]", rows))
        yield HIT_COST * len(hits)
    yield from first.ending()
    return len(last.rows) + last.omitted, last.rows
