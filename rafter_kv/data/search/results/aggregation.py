"""Runs the steps of FT.AGGREGATE on the merged hits.

Rows flow through the steps in pages, so only sorting and grouping hold many at once.
"""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from itertools import product
from typing import Any, Final, cast

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.steps import SCORE, Apply, Filter, Group, Limit, Sort, Step
from rafter_kv.data.search.language.values import NAN, Row, Value, is_true, rank_of, size_of
from rafter_kv.data.search.parts import Part, check_size
from rafter_kv.data.search.results.merging import HIT_COST, merged, scale_of, total_of
from rafter_kv.data.search.results.reducers import ACCUMULATORS, Accumulator, Quantile, sort_key
from rafter_kv.data.values.long_sort import Selection

GROUPS_MAX: Final = 250_000
"""The groups of a GROUPBY, times its reducers."""
_SORTED_GROUPS: Final = 256
_PAGE_ROWS: Final = STEPS_PER_SLICE // HIT_COST
_COMBINATIONS_MAX: Final = 1024
"""The groups that the lists in one row may put it in."""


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

    def _passing_all(self, pages: list[list[Any]], count: int) -> Incremental[None]:
        """Pass on the first rows of a `Selection`, whose items end with them."""
        pages.reverse()
        while pages and count:
            items = pages.pop()[:count]
            count -= len(items)
            for begin in range(0, len(items), _PAGE_ROWS):
                rows = [item[-1] for item in items[begin : begin + _PAGE_ROWS]]
                yield from self._following.adding(rows)
                yield len(rows)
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
        yield from self._passing_all(pages, min(self._count, self._seen))


class _Grouping(_Passing):
    def __init__(self, step: Group, following: _Stage) -> None:
        super().__init__(following)
        self._step = step
        self._groups: dict[tuple[Value, ...], list[Accumulator]] = {}
        self._kept_bytes = 0
        """Values count in each group that has them, since each may be printed."""

    def omit(self, count: int) -> None:
        """Ignore the rows, since the total now counts groups."""

    def adding(self, rows: list[Row]) -> Incremental[None]:
        names, cost = self._step.names, 0
        for row in rows:
            values = tuple([row.get(name) for name in names])
            group = self._groups.get(values)
            if group is not None:
                cost += self._reduce(group, row)
            elif all(_is_key(value) for value in values):
                cost += self._reduce(self._group_of(values), row)
            else:
                for key in _keys_of(values):
                    yield self._reduce(self._group_of(key), row)
            if cost >= STEPS_PER_SLICE:
                yield cost
                cost = 0
        yield cost

    def _group_of(self, key: tuple[Value, ...]) -> list[Accumulator]:
        group = self._groups.get(key)
        if group is None:
            reducers = self._step.reducers
            group = self._groups[key] = [ACCUMULATORS[each.function](each) for each in reducers]
            self._kept_bytes += size_of(key)
            check_size(size_bytes=self._kept_bytes)
            if len(self._groups) * max(1, len(reducers)) > GROUPS_MAX:
                raise error(f"GROUPBY would compute more than {GROUPS_MAX} values")
        return group

    def _reduce(self, group: list[Accumulator], row: Row) -> int:
        """Give a row to the reducers of a group, and return the cost."""
        cost = 1 + len(self._step.names) // 2
        for accumulator in group:
            before = accumulator.kept_bytes
            accumulator.add(row)
            value = row.get(accumulator.reducer.source)
            cost += 1 + (len(value) if isinstance(value, tuple) else 0)
            if accumulator.kept_bytes != before:
                self._kept_bytes += accumulator.kept_bytes - before
                check_size(size_bytes=self._kept_bytes)
        return cost

    def ending(self) -> Incremental[None]:
        names, selection = self._step.names, Selection(len(self._groups), False)
        page: list[object] = []
        cost = 0
        while self._groups:
            key, group = self._groups.popitem()
            row: Row = {}
            item: list[object] = []  # which is flat, since nested tuples compare slowly
            for at, value in enumerate(key):
                row[names[at]] = value
                item.extend(rank_of(value))
            for accumulator in group:
                if isinstance(accumulator, Quantile):
                    row[accumulator.reducer.name] = yield from accumulator.finishing()
                else:
                    row[accumulator.reducer.name] = accumulator.value()
            item.append(row)
            page.append(item)
            cost += 2 + 2 * len(group)
            if len(page) == _SORTED_GROUPS or not self._groups:
                selection.add(page)
                page = []
            if cost >= STEPS_PER_SLICE or not page:
                yield cost
                cost = 0
        pages = yield from selection.ordered()
        yield from self._passing_all(pages, GROUPS_MAX)


def _is_key(value: Value) -> bool:
    """Return whether a value is its own group, unlike a list or NaN."""
    return not math.isnan(value) if isinstance(value, float) else not isinstance(value, tuple)


def _keys_of(values: Sequence[Value]) -> Iterable[tuple[Value, ...]]:
    """Return the groups of a row. A list puts it in one for each of its values."""
    choices = [each or (None,) if isinstance(each, tuple) else (each,) for each in values]
    if math.prod(map(len, choices)) > _COMBINATIONS_MAX:
        raise error(f"GROUPBY would put a row in more than {_COMBINATIONS_MAX} groups")
    return product(*[[v if v == v else NAN for v in each] for each in choices])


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


def aggregating(request: Request, parts: list[Part]) -> Incremental[tuple[int, list[Row]]]:
    """Return the number of rows before any limit, and those of the reply. Raises CommandError."""
    assert request.pipeline is not None
    check_size(rows=total_of(parts))
    last = _Stage()
    first = _stages(request.pipeline.steps, last)
    scale = (yield from scale_of(request, parts)) if request.has_scores else None
    for hits in merged(parts, False):
        rows = [hit[3] if scale is None else {SCORE: scale(hit[2])} | hit[3] for hit in hits]
        yield from first.adding(cast("list[Row]", rows))
        yield HIT_COST * len(hits)
    yield from first.ending()
    return len(last.rows) + last.omitted, last.rows
