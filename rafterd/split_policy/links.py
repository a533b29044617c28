"""Finds and remembers writes that tie a recurring slot to others, as those of a job queue do. Pure.

Across groups, such writes wait for each other's locks, however small their share of the load is.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Final

from rafterd.split_policy.reports import LINKS_MAX, Link, Use

MEMORY_SECONDS: Final = 3 * 24 * 3600.0
LOAD_MIN: Final = 5.0
"""Fewer commands per second do not contend."""
_SAMPLES_MIN: Final = 6
_LINKS_PER_HUB: Final = 8


def contended(uses: Iterable[Use]) -> dict[int, list[Use]]:
    """Return the writes on several slots of one round, by the slot that recurs most in them."""
    linked = [use for use in uses if use.is_write and len(use.slots) > 1 and not use.is_pipeline]
    counts = Counter(slot for use in linked for slot in use.slots)
    by_hub = defaultdict(list)
    for use in linked:
        by_hub[max(use.slots, key=counts.__getitem__)].append(use)
    least = max(_SAMPLES_MIN, len(linked) / 50)
    return {
        hub: found
        for hub, found in by_hub.items()
        if len(found) >= least and sum(use.load for use in found) >= LOAD_MIN
    }


def remembered(links: Sequence[Link], uses: Iterable[Use], now_seconds: float) -> tuple[Link, ...]:
    """Return the links after a further round, newest first.

    A hub keeps distinct examples, so that the polling of an idle queue does not displace its jobs.
    """
    fresh = [
        Link(hub, use.slots, now_seconds) for hub, found in contended(uses).items() for use in found
    ]
    kept: dict[tuple[int, ...], Link] = {}
    counts: Counter[int] = Counter()
    for link in (*fresh, *links):
        is_wanted = link.slots not in kept and counts[link.hub] < _LINKS_PER_HUB
        if is_wanted and now_seconds - link.seen_seconds < MEMORY_SECONDS:
            kept[link.slots] = link
            counts[link.hub] += 1
    return tuple(kept.values())[:LINKS_MAX]


def fixed_slots(links: Sequence[Link]) -> set[int]:
    """Return the slots of the hubs with few distinct examples. The others reach arbitrary slots."""
    counts = Counter(link.hub for link in links)
    return {slot for link in links if counts[link.hub] < _LINKS_PER_HUB for slot in link.slots}


def linked_slots(links: Sequence[Link]) -> set[int]:
    """Return the `fixed_slots`, and those that recur beside ever new ones."""
    counts = Counter(slot for link in links for slot in link.slots)
    return fixed_slots(links).union(slot for slot, count in counts.items() if count > 1)


def has_open_hub(links: Sequence[Link], slots: Sequence[int]) -> bool:
    """Tell whether one of the slots is written together with ever new ones, as with job keys."""
    counts = Counter(link.hub for link in links)
    return any(count >= _LINKS_PER_HUB and hub in slots for hub, count in counts.items())


def divided_share(uses: Sequence[Use], owner: Callable[[int], int]) -> float:
    """Return the share of some samples that need several groups."""
    return sum(len({*map(owner, use.slots)}) > 1 for use in uses) / len(uses)
