"""What fits on which node. Every automatic move of a replica or of slots asks a `Room`.

The *fill* of a node is the size of its planned replicas, with their indexes, as a share of its
memory limit. docs/internals/cluster.md explains the thresholds.
"""

from __future__ import annotations

import copy
import math
from collections import Counter
from collections.abc import Iterable, Mapping, Sequence
from typing import Final, NamedTuple

FILL_MAX: Final = 0.9
"""Moves leave the rest of a node's limit to the writes of clients."""
SHORT: Final = 0.75
"""A node with this fill is short of memory, and passes data on to emptier nodes."""
EARLY: Final = 1 / 3
"""From this fill on, a node is also short if the expected growth takes it to SHORT.
Beyond it, migrations need more and more steps: nodes that keep the data hold it twice meanwhile."""
MARGIN: Final = 1.25
"""An optional move stays this factor away from making a node short, so that it is not undone."""
GAP: Final = 0.05
"""Nodes whose fills differ by less count as equally full."""
SNAPSHOTS: Final = 2
"""The copies of a replica that its disk must have space for."""


class Space(NamedTuple):
    """What a node reports. A limit or a free space of 0 is unknown, and restricts nothing."""

    data_bytes: int = 0
    memory_limit_bytes: int = 0
    disk_free_bytes: int = 0
    evicts: int = 0
    """1 if the node evicts keys at its limit, instead of refusing writes."""
    is_cache: int = 0
    """1 if it also may evict nearly all its keys, and so can make room for a replica."""


class Room:
    """The memory and disk space of the nodes, less what replicas take or are about to take.

    Nothing fits on a node that is missing from `spaces`. A replica takes its whole size as soon as
    it is planned. One that leaves frees nothing until a new `Room` finds it deleted, so the moves
    that were checked against one `Room` fit in any order.
    """

    def __init__(self, spaces: Mapping[int, Space]) -> None:
        self.spaces = spaces
        self.sizes: dict[int, int] = {}
        self.members: dict[int, Sequence[int]] = {}
        self.growth = 1.0
        """The factor by which the data is expected to grow soon."""
        self.is_migrating = False
        self.has_refused = False
        """Whether a replica did not fit, so that a later plan may find more moves."""
        self.requested: frozenset[int] = frozenset()
        """The groups that move at an operator's request, and need not stay below FILL_MAX."""
        self._holders: dict[int, frozenset[int]] = {}
        self._planned = Counter[int]()
        self._taken = Counter[int]()

    @classmethod
    def unlimited(cls, nodes: Iterable[int]) -> Room:
        """Return a room in which everything fits on these nodes."""
        return cls(dict.fromkeys(nodes, Space()))

    def copy(self) -> Room:
        """Return a room that changes independently of this one."""
        other = copy.copy(self)
        other.sizes, other.members = {**self.sizes}, {**self.members}
        other._holders = {**self._holders}
        other._planned, other._taken = self._planned.copy(), self._taken.copy()
        return other

    def add(
        self, group: int, size_bytes: int, members: Sequence[int], holders: Iterable[int] = ()
    ) -> None:
        """Count a group once. `holders` are any further nodes that still have a replica."""
        self.sizes[group] = size_bytes
        self._hold(group, holders)
        self.place(group, members)

    def place(self, group: int, members: Sequence[int]) -> None:
        """Plan the replicas of a group on these nodes."""
        size_bytes = self.sizes.get(group, 0)
        for node in self.members.get(group, ()):
            self._planned[node] -= size_bytes
        for node in members:
            self._planned[node] += size_bytes
        self.members[group] = members
        self._hold(group, members)

    def expect_slots(self, group: int, size_bytes: int) -> None:
        """Reserve space for the slots that are migrating to a group."""
        self.is_migrating = True
        self.sizes[group] = self.sizes.get(group, 0) + size_bytes
        self._planned.update(dict.fromkeys(self.members.get(group, ()), size_bytes))
        self._taken.update(dict.fromkeys(self.holders(group), size_bytes))

    def _hold(self, group: int, nodes: Iterable[int]) -> None:
        before = self.holders(group)
        self._holders[group] = before.union(nodes)
        for node in self._holders[group] - before:
            self._taken[node] += self.sizes.get(group, 0)

    def holders(self, group: int) -> frozenset[int]:
        """Return the nodes that have a replica of a group, or are about to get one."""
        return self._holders.get(group, frozenset())

    def limit_bytes(self, node: int) -> int:
        """Return the memory limit of a node; 0 if it is unknown."""
        return self.spaces[node].memory_limit_bytes if node in self.spaces else 0

    def fill(self, node: int, added_bytes: float = 0) -> float:
        """Return the fill of a node after all planned moves; 0 if its limit is unknown."""
        return (self._planned[node] + added_bytes) / (self.limit_bytes(node) or math.inf)

    def spare_bytes(self, node: int, fill_max: float = FILL_MAX) -> float:
        """Return how much more data may be moved to a node."""
        if node not in self.spaces:
            return 0
        data_bytes, limit_bytes, disk_bytes, _, _ = self.spaces[node]
        on_disk = data_bytes + (disk_bytes or math.inf) / SNAPSHOTS
        return max(0, min(fill_max * (limit_bytes or math.inf), on_disk) - self._taken[node])

    def fits(self, group: int, node: int, is_repair: bool = False) -> bool:
        """Return whether a node may get a replica of a group.

        If all nodes of the group are above FILL_MAX, as in a cache, the whole limit may be used.
        Otherwise none of them could be replaced by an equal one. So may a `requested` group, for
        which a cache even evicts keys. It does so for a repair too, unless the group alone exceeds
        its limit.
        """
        size_bytes, holders = self.sizes.get(group, 0), self.holders(group)
        if node in holders or size_bytes <= self.spare_bytes(node):
            return True
        spaces = [self.spaces[each] for each in holders if self.limit_bytes(each)]
        least = min((each.data_bytes / each.memory_limit_bytes for each in spaces), default=0)
        fill_max = 1.0 if least > FILL_MAX else FILL_MAX
        if group in self.requested:
            fill_max = math.inf if self.spaces.get(node, Space()).evicts else 1.0
        if is_repair and size_bytes <= self.limit_bytes(node) and self.spaces[node].is_cache:
            fill_max = math.inf
        if size_bytes <= self.spare_bytes(node, fill_max):
            return True
        self.has_refused = True
        return False

    def is_short(self, node: int) -> bool:
        """Return whether a node lacks memory, or soon will."""
        return self.fill(node) >= self._short_fill

    def is_ample(self, node: int, added_bytes: float) -> bool:
        """Return whether a node can take some data, and is then still far from being short."""
        is_far = MARGIN * self.fill(node, added_bytes) <= self._short_fill
        return is_far and added_bytes <= self.spare_bytes(node)

    def may_balance(self, group: int, source: int, target: int) -> bool:
        """Return whether memory allows a move that only evens out counts or loads."""
        size_bytes = self.sizes.get(group, 0)
        if not size_bytes:
            return True
        fill = self.fill(target, size_bytes)
        # While data grows fast, what a small node took for the sake of counts would soon go back.
        is_harmless = self.is_ample(target, size_bytes) and (self.growth < MARGIN or fill < GAP)
        return (is_harmless or fill < self.fill(source)) and self.fits(group, target)

    @property
    def _short_fill(self) -> float:
        return max(EARLY, SHORT / self.growth)
