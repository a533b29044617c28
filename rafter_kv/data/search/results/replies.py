"""The replies of FT.SEARCH and FT.AGGREGATE, which have different shapes in RESP2 and RESP3."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Any, Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.values import Row, Value, number_text
from rafter_kv.data.search.parts import Hit, Part, check_size
from rafter_kv.data.search.results.aggregation import aggregating
from rafter_kv.data.search.results.merging import page_of, total_of
from rafter_kv.results import EITHER, MAP, LongResult, PagedArray, Result, array_of, draining

BOTH: Final = 0
"""In place of a protocol version: asks for a plain result that suits both."""
_RESULT_COST: Final = 4


def replying(request: Request, parts: Sequence[Part], protocol: int) -> Incremental[Result]:
    """Return the reply for the parts of all groups. Raises CommandError."""
    items: Any
    if request.pipeline is None:
        total = total_of(parts)
        items = yield from page_of(request, parts)
    else:
        total, items = yield from aggregating(request, parts)
    if protocol != BOTH:
        return (yield from _shaping(request, total, draining(items), protocol))
    old = yield from _shaping(request, total, items, 2)
    new = yield from _shaping(request, total, draining(items), 3)
    old = yield from whole(old)
    new = yield from whole(new)
    return [EITHER, old, new]


def whole(result: Result) -> Incremental[Result]:
    """Return a result without `LongResult`."""
    return (yield from result.whole_incrementally()) if isinstance(result, LongResult) else result


def _shaping(
    request: Request, total: int, items: Iterable[Hit | Row], protocol: int
) -> Incremental[Result]:
    results = PagedArray()
    if protocol == 2:
        results.append(total)
    values: list[Any] = []
    cost = 0
    for item in items:
        if isinstance(item, tuple):
            values += _of_hit(request, item, protocol)
            cost += _RESULT_COST + len(item[3])
        else:
            pairs = _of_row(item, request.pipeline is not None and request.pipeline.is_grouped)
            values.append(pairs if protocol == 2 else _result([b"extra_attributes", [MAP, *pairs]]))
            cost += _RESULT_COST + len(pairs)
        if cost >= STEPS_PER_SLICE or not isinstance(item, tuple):  # a row may hold long lists
            _extend(results, values)
            yield cost
            values, cost = [], 0
    _extend(results, values)
    yield cost
    reply = results.result()
    if protocol != 2:
        head = [b"attributes", [], b"format", b"STRING", b"results", reply]
        reply = array_of(MAP, [*head, b"total_results", total, b"warning", []])
    if not request.has_cursor:
        return reply
    return array_of("", [reply, 0])  # all rows come at once, so no cursor is left open


def _extend(results: PagedArray, values: list[Any]) -> None:
    results.extend(values)
    # The values were counted when they were loaded, but each result repeats the names.
    check_size(size_bytes=results.size_bytes() // 2)


def _result(pairs: list[Any]) -> list[Any]:
    return [MAP, *pairs, b"values", []]


def _of_hit(request: Request, hit: Hit, protocol: int) -> list[Any]:
    pairs: list[Any] = [b"id", hit[1]]
    if request.has_scores:
        pairs += b"score", hit[2]
    if request.has_payloads:
        pairs += b"payload", None
    if request.has_content:
        values: list[Any] = [] if protocol == 2 else [MAP]
        for pair in hit[3].items():
            values += pair
        pairs += b"extra_attributes", values
    return pairs[1::2] if protocol == 2 else [_result(pairs)]


def _of_row(row: Row, keeps_nulls: bool) -> list[Any]:
    pairs: list[Any] = []
    for name, value in row.items():
        if value is not None or keeps_nulls:
            pairs += name, _printed(value)
    return pairs


def _printed(value: Value) -> Result:
    if isinstance(value, tuple):
        return [*map(_printed, value)]
    return value if value is None or isinstance(value, bytes) else number_text(value)
