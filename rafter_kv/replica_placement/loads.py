"""Swaps groups between unevenly loaded nodes, keeping the replica counts balanced.

A busy node trades a group for a lighter one of an idle node, or just gives it away if it has more
groups. So an older planner, which only counts replicas, finds nothing to undo.

Loads fluctuate, so balancing begins at START times the mean and continues down to ENOUGH. The mean
counts as at least LOAD_MIN. Every swap must be WORTH the data that it moves.
"""

from __future__ import annotations

import heapq
from bisect import bisect_left
from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.replica_placement.spread import Load, Move, Spread, Steps

START: Final = 1.2
ENOUGH: Final = 1.1
LOAD_MIN: Final = Load(data_bytes=256 << 20, writes=1000, commands=1000)
"""Some percent of a core, or of the memory of a node."""
WORTH: Final = 0.25
"""The load that a swap must remove per unit of moved data, both relative to the node mean."""
_SORTED_AT_ONCE: Final = 512
_NO_GROUP: Final = 0
_NO_LOAD: Final = Load()


def even_replica_loads(spread: Spread, movable: Sequence[int], loads: Mapping[int, Load]) -> Steps:
    """Exchange replicas until all nodes have about as many bytes, and as many writes."""
    evening = _Evening(spread, loads)
    yield from evening.prepare()
    for field in (0, 1):
        yield from evening.even(field, movable)


def even_leading_loads(spread: Spread, movable: Sequence[int], loads: Mapping[int, Load]) -> Steps:
    """Exchange preferred leaders until all nodes have about as many commands to execute."""
    evening = _LeaderEvening(spread, loads)
    yield from evening.prepare()
    yield from evening.even(2, movable)


class _Evening:
    """Swaps replicas to even out the given `fields` of `Load`."""

    fields: tuple[int, ...] = (0, 1)
    worth = WORTH
    moves_data = True

    def __init__(self, spread: Spread, loads: Mapping[int, Load]) -> None:
        self._spread = spread
        self._loads = loads
        # By field of `Load`: each node's total, and the mean.
        self._totals = [dict.fromkeys(self.nodes(), 0.0) for _ in LOAD_MIN]
        self._means = [float(least) for least in LOAD_MIN]

    def nodes(self) -> Sequence[int]:
        """Return the nodes that should bear equal loads."""
        return [*self._spread.zones]

    def holders(self, group: int) -> Sequence[int]:
        """Return the nodes that bear the load of a group."""
        return self._spread.members[group]

    def counts(self) -> Mapping[int, int]:
        """Return how many groups each node bears."""
        return self._spread.counts

    def passed_on(self, group: int, source: int, target: int) -> list[int] | None:
        """Return a group's nodes after moving it to another holder; None if that is not allowed."""
        return self._spread.replaced(group, source, target)

    def _fits(self, heavy: int, light: int, source: int, target: int) -> bool:
        """Return whether both nodes have the memory for a swap."""
        room = self._spread.room
        return room.may_balance(heavy, source, target) and room.may_balance(light, target, source)

    def prepare(self) -> Steps:
        """Sum the load of each node."""
        for group, load in self._loads.items():
            yield 1
            for node in self.holders(group) if group in self._spread.members else ():
                if node in self._totals[0]:
                    for field in self.fields:
                        self._totals[field][node] += load[field]
        for field in self.fields:
            total = self._totals[field]
            self._means[field] = max(sum(total.values()) / len(total), LOAD_MIN[field])

    def even(self, field: int, movable: Sequence[int]) -> Steps:
        """Exchange groups between the nodes with the most and the least of one kind of load."""
        total, mean = self._totals[field], self._means[field]
        if max(total.values()) <= START * mean:
            return
        held: dict[int, list[int]] = {node: [] for node in total}
        for group in movable:
            yield 1
            for node in self.holders(group):
                if node in held:
                    held[node].append(group)
        for source in sorted(total, key=lambda node: -total[node]):
            for target in sorted(total, key=total.__getitem__):
                if total[source] <= ENOUGH * mean or total[target] >= mean:
                    break
                yield from self._exchange(field, source, target, held)

    def _exchange(
        self, field: int, source: int, target: int, held: Mapping[int, Sequence[int]]
    ) -> Steps:
        """Swap a node's heaviest groups with those of another node, to balance both."""
        total = self._totals[field]
        heaviest = yield from self._sorted(held[source], field, source, target, -1)
        others = [_NO_GROUP] if self.counts()[source] > self.counts()[target] else []
        for group in (yield from self._sorted(held[target], field, target, source, 1)):
            others.append(group)
            yield 1
        for heavy in heaviest:
            yield 1
            if not others or total[source] <= ENOUGH * self._means[field]:
                return
            wanted = self._load(heavy)[field] - (total[source] - total[target]) / 2
            place = bisect_left(others, wanted, key=lambda group: self._load(group)[field])
            for at in (place, place - 1):
                if not 0 <= at < len(others):
                    continue
                swap = heavy, others[at], source, target
                if self._is_worth(field, *swap) and (not self.moves_data or self._fits(*swap)):
                    yield self._pass_on(heavy, source, target)
                    other = others.pop(at)
                    if other != _NO_GROUP:
                        yield self._pass_on(other, target, source)
                    break

    def _sorted(
        self, groups: Sequence[int], field: int, source: int, target: int, sign: int
    ) -> Incremental[Iterator[int]]:
        """Return the groups that one node can pass on to another, by their load."""

        def key(group: int) -> tuple[float, int]:
            return sign * self._load(group)[field], group

        found = []
        for group in groups:
            yield 1
            if self.passed_on(group, source, target) is not None:
                found.append(group)
        parts = []
        for start in range(0, len(found), _SORTED_AT_ONCE):
            parts.append(sorted(found[start : start + _SORTED_AT_ONCE], key=key))
            yield len(parts[-1])
        return heapq.merge(*parts, key=key)

    def _is_worth(self, field: int, heavy: int, light: int, source: int, target: int) -> bool:
        """Whether a swap relieves `source` enough without overloading any node."""
        for each in self.fields:
            total, limit = self._totals[each], ENOUGH * self._means[each]
            shift = self._load(heavy)[each] - self._load(light)[each]
            if each == field:
                moved_bytes = self._load(heavy).data_bytes + self._load(light).data_bytes
                cost = self.worth * moved_bytes / self._means[0]
                if shift <= 0 or shift < cost * self._means[each]:
                    return False
                limit = max(limit, total[source] - shift)
            if total[target if shift > 0 else source] + abs(shift) > limit:
                return False
        return True

    def _load(self, group: int) -> Load:
        return self._loads.get(group, _NO_LOAD)

    def _pass_on(self, group: int, source: int, target: int) -> Move:
        nodes = self.passed_on(group, source, target)
        assert nodes is not None, "only groups are sorted that can be passed on"
        for field in self.fields:
            self._totals[field][source] -= self._load(group)[field]
            self._totals[field][target] += self._load(group)[field]
        return self._spread.move(group, nodes)


class _LeaderEvening(_Evening):
    """Exchanges preferred leaders. No data move with them."""

    fields = (2,)
    worth = 0.0
    moves_data = False

    def nodes(self) -> Sequence[int]:
        return [node for node in self._spread.zones if node in self._spread.leaders]

    def holders(self, group: int) -> Sequence[int]:
        return self._spread.members[group][:1]

    def counts(self) -> Mapping[int, int]:
        return self._spread.leading

    def passed_on(self, group: int, source: int, target: int) -> list[int] | None:
        nodes = self._spread.members[group]
        if nodes[0] != source or target not in nodes:
            return None
        return [target, *(node for node in nodes if node != target)]
