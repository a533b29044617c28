"""Chooses the slots that leave a group in a split. Pure.

A cut is a run of slots from one end of the group, without the slots that should stay. Picking slots
one by one would fit the sample rather than the workload, and would fragment the table.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Sequence
from typing import Final, NamedTuple

from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import SLOT_COUNT
from rafterd.split_policy.reports import Use

LINKED_SHARE_MAX: Final = 1 / 3
"""A group stays whole if commands on several slots make up more of its load, as in a job queue."""
HEAVY_SHARE: Final = 0.1
"""The heaviest slot stays if it has this much of the group's weight."""
PART_MIN: Final = 0.1
"""A cut with less of the group's weight is not worth a migration."""
HUBS_MAX: Final = 32
_HUB_SHARE: Final = 0.05
_HUB_SAMPLES: Final = 3
_OVERSHOOT: Final = 1.25


class Cut(NamedTuple):
    """Slots to move, their `part` of the weight, and the cross-group share of the worse half."""

    slots: tuple[int, ...]
    part: float
    cross_share: float


def slots_of(table: SlotTable, group: int) -> list[int]:
    """Return the slots of a group in ascending order."""
    return [slot for _, first, last in table.ranges_of(group) for slot in range(first, last + 1)]


def slot_loads(slots: Sequence[int], uses: Sequence[Use]) -> list[float]:
    """Estimate the load of a group's slots. One that is rarely sampled stands for any other."""
    hits, owned = Counter(slot for use in uses for slot in use.slots), {*slots}
    loads, spread = [0.0] * SLOT_COUNT, 0.0
    for use in uses:
        for slot in owned.intersection(use.slots):
            if hits[slot] >= _HUB_SAMPLES:
                loads[slot] += use.load / len(use.slots)
            else:
                spread += use.load / len(use.slots) / len(slots)
    return [load + spread for load in loads]


def best_cut(
    slots: Sequence[int],
    weights: Sequence[float],
    part: float,
    uses: Sequence[Use],
    pinned: Iterable[int] = (),
) -> Cut | None:
    """Return about `part` of a group's `slots` by weight, or None if it cannot be divided."""
    owned = {*slots}
    uses = [use for use in uses if not owned.isdisjoint(use.slots)]
    total = sum(weights[slot] for slot in slots)
    if not total or linked_share(uses) > LINKED_SHARE_MAX:
        return None
    staying = _hubs([use for use in uses if len(use.slots) > 1]).union(pinned)
    heaviest = max(slots, key=weights.__getitem__)
    if weights[heaviest] >= HEAVY_SHARE * total:
        staying.add(heaviest)
    cuts = []
    for order in (slots[::-1], slots):
        moved, weight = [], 0.0
        for slot in order:
            if slot not in staying and weight + weights[slot] <= _OVERSHOOT * part * total:
                moved.append(slot)
                weight += weights[slot]
                if weight >= part * total:
                    break
        if weight >= PART_MIN * total:
            share = max(_cross_share(half, uses) for half in ({*moved}, owned.difference(moved)))
            cuts.append(Cut(tuple(moved), weight / total, share))
    return min(cuts, key=lambda cut: cut.cross_share, default=None)


def linked_share(uses: Sequence[Use]) -> float:
    """Return the share of the load that comes from operations on several slots."""
    return _load([use for use in uses if len(use.slots) > 1]) / _load(uses) if uses else 0.0


def _load(uses: Sequence[Use]) -> float:
    return sum(use.load for use in uses)


def _hubs(linked: Sequence[Use]) -> set[int]:
    """Return the slots that recur in commands on several slots."""
    counts = Counter(slot for use in linked for slot in use.slots)
    least = max(_HUB_SAMPLES, _HUB_SHARE * len(linked))
    return {slot for slot, count in counts.most_common(HUBS_MAX) if count >= least}


def _cross_share(half: set[int], uses: Sequence[Use]) -> float:
    """As in a `Trend`, the groups of a cross-group command divide its load."""
    inside = _load([use for use in uses if half.issuperset(use.slots)])
    crossing = (_load([use for use in uses if not half.isdisjoint(use.slots)]) - inside) / 2
    return crossing / (inside + crossing) if crossing else 0.0
