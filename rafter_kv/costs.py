"""The budget of a command, and what its work costs.

Work that grows with the data is a generator that yields its cost since the last yield. The unit is
the step of `rafter_core.slices`, about one dict lookup in a loop. Costs decide only when the event
loop gets control: replies and state never depend on them, so replicas need not agree on them.
"""

from collections.abc import Iterable, Iterator
from itertools import islice
from typing import Final, TypeVar

from rafter_core.slices import STEPS_PER_SLICE, Incremental

Item = TypeVar("Item")

INLINE_BUDGET: Final = 2048
"""The cost at which a command starts to run incrementally: a few milliseconds."""

CHANGE_COST: Final = 4
"""To add, change or remove a member, or to deliver a stream entry."""
PICK_COST: Final = 8
"""To pick a member at random."""
SHARED_COST: Final = 32
"""A change that may have to copy a bucket first, because a copy-on-write clone shares it."""
COPIED_PER_STEP: Final = 8
"""Members of a bucket that one step copies."""
COMPARED_PER_STEP: Final = 32
"""List elements that one step searches, or bytes that it parses."""
BYTES_PER_STEP: Final = 512
"""Bytes that one step copies or combines."""

CHANGES_PER_PAGE: Final = STEPS_PER_SLICE // CHANGE_COST
CHECKS_PER_PAGE: Final = 256
"""The commands of a batch that a leader checks between two yields."""


def ends_page(at: int) -> bool:
    """Return whether a check yields after the command at this position."""
    return at % CHECKS_PER_PAGE == CHECKS_PER_PAGE - 1


class _Meter:
    def __init__(self) -> None:
        self.cost = 0


COPIES: Final = _Meter()
"""Accumulates the cost of copying shared buckets and long strings in plain functions."""


def keeping_result(work: Incremental[Item], results: list[Item]) -> Incremental[Item]:
    """Also append the result to a list: catching StopIteration would build a traceback."""
    result = yield from work
    results.append(result)
    return result


def pages_of(items: Iterable[Item], cost: int = 1) -> Iterator[list[Item]]:
    """Yield items in pages that are worth one yield each, given the cost of an item."""
    iterator = iter(items)
    size = max(1, STEPS_PER_SLICE // cost)
    while True:
        page = [*islice(iterator, size)]
        if not page:
            return
        yield page
