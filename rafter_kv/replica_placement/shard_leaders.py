"""Changes preferred leaders until the shards of each node lead about equally many groups.

A node that hands a group over must get another one, unless it led more than the node that gains. So
groups are handed over along a chain of nodes. Its first link relieves a crowded shard, and no other
link crowds one, so chains come to an end. No data moves.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from typing import NamedTuple

from rafter_core.slices import Incremental
from rafter_kv.replica_placement.loads import ENOUGH, LOAD_MIN
from rafter_kv.replica_placement.shards import ShardCounts
from rafter_kv.replica_placement.spread import Load, Spread, Steps


class _Handover(NamedTuple):
    group: int
    source: int
    target: int


def even_shard_leading(spread: Spread, movable: Sequence[int], loads: Mapping[int, Load]) -> Steps:
    """Spread leaders over shards, without unbalancing the counts or the loads of the nodes."""
    if max(spread.shards.values(), default=0) <= 1:
        return
    chains = _Chains(spread, loads)
    yield from chains.prepare(movable)
    is_even = False
    while not is_even:
        is_even = True
        hopeless: set[tuple[int, int]] = set()
        for group in movable:
            yield 1
            for first in chains.handovers(group, 2):
                if (first.source, first.target) in hopeless:
                    continue
                if chain := (yield from chains.find(first)):
                    is_even = False
                    yield from chains.apply(chain)
                    break
                hopeless.add((first.source, first.target))


class _Chains:
    """Finds and applies chains of handovers."""

    def __init__(self, spread: Spread, loads: Mapping[int, Load]) -> None:
        self._spread = spread
        self._loads = loads
        self._per_node = len(spread.members) // len(spread.leaders)
        self._shard_groups = ShardCounts(spread.shards)
        self._shard_commands = ShardCounts(spread.shards)
        self._node_commands = Counter[int]()
        self._movable: dict[int, set[int]] = {node: set() for node in spread.leaders}

    def prepare(self, movable: Sequence[int]) -> Steps:
        """Count what each shard and each node leads."""
        members = self._spread.members
        for group, nodes in members.items():
            self._count(group, nodes[0], 1)
            yield 1
        for group in movable:
            self._movable.setdefault(members[group][0], set()).add(group)
            yield 1

    def handovers(self, group: int, gap: int) -> list[_Handover]:
        """Return a group's handovers to shards that lead `gap` fewer, and get no busier."""
        source, *followers = self._spread.members[group]
        groups, commands = self._shard_groups.excess, self._shard_commands.excess
        groups_max = groups(group, source, self._per_node) - gap
        commands_max = max(commands(group, source), LOAD_MIN.commands) - self._commands(group)
        return [
            _Handover(group, source, node)
            for node in followers
            if node in self._spread.leaders
            and groups(group, node, self._per_node) <= groups_max
            and commands(group, node) <= commands_max
        ]

    def find(self, first: _Handover) -> Incremental[list[_Handover]]:
        """Return the shortest chain that begins with a handover; empty if there is none."""
        if self._is_complete([first]):
            return [first]
        chains, reached = [[first]], {first.source, first.target}
        for chain in chains:
            for group in self._movable[chain[-1].target]:
                yield 1
                for link in self.handovers(group, 1):
                    is_new = link.target not in reached
                    if (is_new or link.target == first.source) and self._is_complete(
                        [*chain, link]
                    ):
                        return [*chain, link]
                    if is_new:
                        reached.add(link.target)
                        chains.append([*chain, link])
        return []

    def apply(self, chain: Sequence[_Handover]) -> Steps:
        """Yield the moves of a chain."""
        for group, source, target in chain:
            self._count(group, source, -1)
            self._count(group, target, 1)
            self._movable[source].remove(group)
            self._movable[target].add(group)
            followers = (node for node in self._spread.members[group] if node != target)
            yield self._spread.move(group, [target, *followers])

    def _is_complete(self, chain: Sequence[_Handover]) -> bool:
        """Whether a chain leaves the nodes as balanced as they are."""
        start, end, leading = chain[0].source, chain[-1].target, self._spread.leading
        if end != start and leading[end] >= leading[start]:
            return False
        totals, added = self._node_commands, Counter[int]()
        for group, source, target in chain:
            added[source] -= self._commands(group)
            added[target] += self._commands(group)
        limit = ENOUGH * max(totals.total() / len(self._spread.leaders), LOAD_MIN.commands)
        return all(more <= 0 or totals[node] + more <= limit for node, more in added.items())

    def _commands(self, group: int) -> int:
        return int(self._loads[group].commands) if group in self._loads else 0

    def _count(self, group: int, node: int, sign: int) -> None:
        self._shard_groups.add(group, [node], sign)
        self._shard_commands.add(group, [node], sign * self._commands(group))
        self._node_commands[node] += sign * self._commands(group)
