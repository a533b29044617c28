"""The replies of FT.SEARCH and FT.AGGREGATE, which have different shapes in RESP2 and RESP3."""

from __future__ import annotations

from typing import Any, Final

from rafter_core.slices import STEPS_PER_SLICE, STEPS_PER_TURN, Incremental
from rafter_kv.data.search.language.request import Request
from rafter_kv.data.search.language.values import Row, Value, number_text
from rafter_kv.data.search.parts import Hit, Part, check_size
from rafter_kv.data.search.results.aggregation import aggregating
from rafter_kv.data.search.results.merging import page_of, total_of
from rafter_kv.results import EITHER, MAP, LongResult, PagedArray, Result, array_of

BOTH: Final = 0
"""In place of a protocol version: asks for a plain result that suits both."""
_RESULT_COST: Final = 4


def replying(request: Request, parts: list[Part], protocol: int) -> Incremental[Result]:
    """Return the reply for the parts of all groups. Raises CommandError."""
    items: list[Any]
    if request.pipeline is None:
        total = total_of(parts)
        items = yield from page_of(request, parts)
    else:
        total, items = yield from aggregating(request, parts)
    if protocol != BOTH:
        return (yield from _shaping(request, total, items, protocol))
    old = yield from _shaping(request, total, items.copy(), 2)
    new = yield from _shaping(request, total, items, 3)
    old = yield from whole(old)
    new = yield from whole(new)
    return [EITHER, old, new]


def whole(result: Result) -> Incremental[Result]:
    """Return a result without `LongResult`."""
    return (yield from result.whole_incrementally()) if isinstance(result, LongResult) else result


def _shaping(request: Request, total: int, items: list[Any], protocol: int) -> Incremental[Result]:
    """Return the reply for hits or rows, and free these one by one."""
    results, pipeline = PagedArray(), request.pipeline
    values: list[Any] = [total] if protocol == 2 else []
    cost = 0
    for at in range(len(items)):
        item, items[at] = items[at], None
        if pipeline is None:
            cost += _add_hit(values, request, item, protocol)
        else:
            cost += _add_row(values, item, pipeline.is_grouped, protocol)
        if cost >= STEPS_PER_SLICE:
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


def _add_hit(values: list[Any], request: Request, hit: Hit, protocol: int) -> int:
    """Append what a reply has for a hit, and return the cost."""
    key, score, loaded = hit[1], hit[2], hit[3]
    is_named = protocol != 2
    parts: list[Any] = [] if is_named else values
    _add_part(parts, is_named, b"id", key)
    if request.has_scores:
        _add_part(parts, is_named, b"score", score)
    if request.has_payloads:
        _add_part(parts, is_named, b"payload", None)
    if request.has_content:
        pairs: list[Any] = [MAP] if is_named else []
        for name, value in loaded.items():
            pairs.append(name)
            pairs.append(value)
        _add_part(parts, is_named, b"extra_attributes", pairs)
    if is_named:
        values.append(_result(parts))
    return _RESULT_COST + len(loaded)


def _add_part(parts: list[Any], is_named: bool, name: bytes, value: object) -> None:
    if is_named:
        parts.append(name)
    parts.append(value)


def _add_row(values: list[Any], row: Row, keeps_nulls: bool, protocol: int) -> int:
    """Append what a reply has for a row, and return the cost."""
    pairs: list[Any] = [] if protocol == 2 else [MAP]
    cost = _RESULT_COST
    for name, value in row.items():
        if value is not None or keeps_nulls:
            pairs.append(name)
            pairs.append(_printed(value))
            cost += 2 + (len(value) if isinstance(value, tuple) else 0)
    values.append(pairs if protocol == 2 else _result([b"extra_attributes", pairs]))
    return min(cost, STEPS_PER_TURN)


def _printed(value: Value) -> Result:
    if isinstance(value, tuple):
        return [*map(_printed, value)]
    return value if value is None or isinstance(value, bytes) else number_text(value)
