"""Plans the moves that spread the slots evenly over a number of groups. Pure and deterministic."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from typing import NamedTuple

from rafter_kv.slot_table import SlotTable, initial_table
from rafter_kv.slots import SLOT_COUNT


class Move(NamedTuple):
    """One migration: `slots`, with about `size_bytes` of data, go from `source` to `target`.

    `nodes`, unless empty, are where the target should have its replicas, preferred leader first.
    """

    source: int
    target: int
    slots: tuple[int, ...]
    size_bytes: int = 0
    nodes: tuple[int, ...] = ()
    reason: str = ""


def slot_counts(table: SlotTable) -> Counter[int]:
    """Return the number of slots of each group."""
    counts: Counter[int] = Counter()
    for group, first, last in table.ranges:
        counts[group] += last - first + 1
    return counts


def slot_sizes(
    table: SlotTable, sizes: Mapping[int, int], large: Mapping[int, int] = {}
) -> list[float]:
    """Estimate the bytes in each slot from the `sizes` of the groups.

    `large` has the bytes of some slots. The other slots of a group share the rest equally.
    """
    counts, rest = slot_counts(table), Counter(sizes)
    for slot, size_bytes in large.items():
        counts[table.group_by_slot[slot]] -= 1
        rest[table.group_by_slot[slot]] -= size_bytes
    found: list[float] = []
    for group, first, last in table.ranges:
        found += [max(0, rest[group]) / max(1, counts[group])] * (last - first + 1)
    for slot, size_bytes in large.items():
        found[slot] = size_bytes
    return found


def is_even(table: SlotTable, count: int) -> bool:
    """Return whether groups 1 to `count` have equal shares of the slots."""
    return len(table.groups) == count and slot_counts(table) == slot_counts(initial_table(count))


def even_moves(table: SlotTable, count: int) -> Iterator[Move]:
    """Yield the moves after which the table `is_even`. Raises ValueError for an invalid count.

    As few slots move as possible, and each move adds at most one range. Planning again after some
    of the moves yields the remaining ones.
    """
    surplus = slot_counts(table)
    surplus.subtract(slot_counts(initial_table(count)))
    owners = [*table.group_by_slot]
    runs: dict[int, list[range]] = {}
    for group, first, last in table.ranges:
        runs.setdefault(group, []).append(range(first, last + 1))
    targets = sorted(group for group, slots in surplus.items() if slots < 0)
    for source in reversed(table.groups):
        while surplus[source] > 0:
            target = targets[-1]
            wanted = min(surplus[source], -surplus[target])
            slots = _take(runs[source], wanted, owners, target)
            for slot in slots:
                owners[slot] = target
            surplus[source] -= wanted
            surplus[target] += wanted
            if not surplus[target]:
                targets.pop()
            yield Move(source, target, tuple(slots), reason="reshard")


def _take(runs: list[range], wanted: int, owners: list[int], target: int) -> list[int]:
    """Remove slots from `runs`: first those next to the target's, then the shortest runs."""

    def is_target(slot: int) -> bool:
        return 0 <= slot < SLOT_COUNT and owners[slot] == target

    runs.sort(key=lambda run: (is_target(run.start - 1) + is_target(run.stop), -len(run), run[0]))
    taken: list[int] = []
    while missing := wanted - len(taken):
        run = runs.pop()
        is_from_start = is_target(run.start - 1)
        taken += (run if is_from_start else run[::-1])[:missing]
        if missing < len(run):
            runs.append(run[missing:] if is_from_start else run[:-missing])
    return taken
