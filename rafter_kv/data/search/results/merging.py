"""Joins the hits of all parts in their order. The outcome does not depend on their division."""

from __future__ import annotations

import heapq
import math
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from itertools import chain, islice
from operator import itemgetter
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.search.language.request import TANH, Request
from rafter_kv.data.search.parts import Hit, Part, check_size
from rafter_kv.data.values.long_sort import Selection

HIT_COST: Final = 4
_ORDER: Final = itemgetter(0, 1)


def total_of(parts: Sequence[Part]) -> int:
    """Return the number of matches."""
    total, nearest = sum([part.total for part in parts]), parts[0].nearest
    return total if nearest is None else min(total, nearest)


def merged(parts: Sequence[Part], is_descending: bool) -> Iterator[Hit]:
    """Iterate over the hits by their first rank. Raises CommandError if they are too large."""
    check_size(size_bytes=sum([sum(map(len, part.pages)) for part in parts]))
    nearest, streams = parts[0].nearest, [part.hits() for part in parts if part.pages]
    is_reversed = is_descending and nearest is None
    hits = (
        streams[0] if len(streams) == 1 else heapq.merge(*streams, key=_ORDER, reverse=is_reversed)
    )
    return islice(hits, total_of(parts))


def scale_of(request: Request, parts: Sequence[Part]) -> Incremental[Callable[[float], float]]:
    """Return the function that turns a score of BM25STD into one of the request's scorer."""
    if request.scorer == TANH:
        return lambda score: math.tanh(score / request.tanh_factor)
    best = max([part.best for part in parts])
    if best and parts[0].nearest is not None:  # only the nearest of all parts are matches
        best = 0.0
        for page in pages_of(merged(parts, False), HIT_COST):
            best = max(best, *[hit[2] for hit in page])
            yield HIT_COST * len(page)
    return lambda score: score / (best or 1.0)


def page_of(request: Request, parts: Sequence[Part]) -> Incremental[list[Hit]]:
    """Return the hits within the LIMIT of FT.SEARCH. Raises CommandError."""
    total, skipped = total_of(parts), parts[0].skipped
    begin, end = min(request.offset, total), min(request.offset + request.count, total)
    check_size(rows=end if request.count else 0, results=end - begin)
    hits = merged(parts, request.is_descending)
    if parts[0].nearest is not None and request.sorted_by is not None and not skipped:
        hits = yield from _reordered(hits, end, request.is_descending)
    if request.has_scores:
        scale = yield from scale_of(request, parts)
        hits = map(partial(_scaled, scale), hits)
    found: list[Hit] = []
    for page in pages_of(islice(hits, end - skipped if begin < end else 0), HIT_COST):
        found += page[max(0, begin - skipped) :]
        skipped += len(page)
        yield HIT_COST * len(page)
    return found


def _scaled(scale: Callable[[float], float], hit: Hit) -> Hit:
    rank, key, score, row, again = hit
    return rank, key, scale(score), row, again


def _reordered(hits: Iterator[Hit], count: int, is_descending: bool) -> Incremental[Iterator[Hit]]:
    selection = Selection(count, is_descending)
    for page in pages_of(hits, HIT_COST):
        selection.add([(hit[4] or hit[0], *hit[1:]) for hit in page])
        yield HIT_COST * len(page)
    pages = yield from selection.ordered()
    return chain.from_iterable(pages)
