"""Joins the hits of all parts in their order. The outcome does not depend on their division."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterator
from itertools import chain, islice
from operator import itemgetter
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.search.language.request import TANH, Request
from rafter_kv.data.search.parts import Hit, Part, check_size
from rafter_kv.data.values.long_sort import Selection

HIT_COST: Final = 4
_PAGE_HITS: Final = STEPS_PER_SLICE // HIT_COST
_ORDER: Final = itemgetter(0, 1)


def total_of(parts: list[Part]) -> int:
    """Return the number of matches."""
    total, nearest = sum(part.total for part in parts), parts[0].nearest
    return total if nearest is None else min(total, nearest)


def merged(parts: list[Part], is_descending: bool) -> Iterator[list[Hit]]:
    """Iterate over pages of hits by their first rank. Raises CommandError if they are too large."""
    check_size(size_bytes=sum(len(page) for part in parts for page in part.pages))
    if len(parts) == 1:
        return parts[0].hits(_PAGE_HITS)
    streams = [chain.from_iterable(part.hits(_PAGE_HITS)) for part in parts if part.pages]
    is_reversed = is_descending and parts[0].nearest is None
    hits = heapq.merge(*streams, key=_ORDER, reverse=is_reversed)
    return pages_of(islice(hits, total_of(parts)), HIT_COST)


def scale_of(request: Request, parts: list[Part]) -> Incremental[Callable[[float], float]]:
    """Return the function that turns a score of BM25STD into one of the request's scorer."""
    if request.scorer == TANH:
        return lambda score: math.tanh(score / request.tanh_factor)
    best = max([part.best for part in parts])
    if best and parts[0].nearest is not None:  # only the nearest of all parts are matches
        best = 0.0
        for page in merged(parts, False):
            best = max(best, *[hit[2] for hit in page])
            yield HIT_COST * len(page)
    return lambda score: score / (best or 1.0)


def page_of(request: Request, parts: list[Part]) -> Incremental[list[Hit]]:
    """Return the hits within the LIMIT of FT.SEARCH. Raises CommandError."""
    total, skipped = total_of(parts), parts[0].skipped
    begin, end = min(request.offset, total), min(request.offset + request.count, total)
    check_size(rows=end if request.count else 0, results=end - begin)
    pages = merged(parts, request.is_descending)
    if parts[0].nearest is not None and request.sorted_by is not None and not skipped:
        pages = yield from _reordered(pages, end, request.is_descending)
    scale = (yield from scale_of(request, parts)) if request.has_scores else None
    found: list[Hit] = []
    while begin < end and skipped < end and (page := next(pages, None)) is not None:
        wanted = page[max(0, begin - skipped) : end - skipped]
        found.extend(wanted if scale is None else [_scaled(scale, hit) for hit in wanted])
        skipped += len(page)
        yield HIT_COST * len(page)
    return found


def _scaled(scale: Callable[[float], float], hit: Hit) -> Hit:
    rank, key, score, row, again = hit
    return rank, key, scale(score), row, again


def _reordered(
    pages: Iterator[list[Hit]], count: int, is_descending: bool
) -> Incremental[Iterator[list[Hit]]]:
    selection = Selection(count, is_descending)
    for page in pages:
        selection.add([(hit[4] or hit[0], *hit[1:]) for hit in page])
        yield HIT_COST * len(page)
    ordered = yield from selection.ordered()
    return pages_of(chain.from_iterable(ordered), HIT_COST)
