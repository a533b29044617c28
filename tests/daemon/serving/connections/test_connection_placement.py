"""The placement of connections, in a closed loop with a simulated node."""

from collections import Counter
from random import Random

import pytest

from rafterd.mailboxes import Load
from rafterd.serving.connections.connection_placement import Placement, first_shard

FORWARDING = 1.5
"""How much more a connection costs at a shard that lacks the group."""


class Node:
    """Shard 1 has the only group, unless `groups` names others. Costs are cores at full demand."""

    def __init__(self, shards: int, connections: list[float], groups: dict[int, float]) -> None:
        self.groups = groups
        self.held = [connections[shard::shards] for shard in range(shards)]
        self.placements = [Placement() for _ in range(shards)]
        self.has_free_core = True
        self.forwarding = FORWARDING
        self.demand = 1.0
        self.random = Random(1)

    def cost(self, shard: int) -> float:
        return sum(self.held[shard]) * (1 if shard in self.groups else self.forwarding)

    @property
    def served(self) -> float:
        busiest = max(self.cost(at) + self.groups.get(at, 0) for at in range(len(self.held)))
        return min(self.demand, 1 / busiest)

    @property
    def counts(self) -> list[int]:
        return [*map(len, self.held)]

    def loads(self) -> dict[int, Load]:
        loads = {}
        for shard, placement in enumerate(self.placements):
            scale = self.served * self.random.uniform(0.96, 1.04)
            own = scale * self.cost(shard)
            busy = own + scale * self.groups.get(shard, 0)
            loads[shard] = Load(busy, own, own, takes=placement.takes)
        return loads

    def run(self, seconds: int) -> int:
        """Return the number of moves."""
        moves = 0
        for _ in range(seconds):
            loads = self.loads()
            self.placements[1].may_gather([*self.groups] == [1])
            for shard, count in enumerate(self.counts):
                others = {at: load for at, load in loads.items() if at != shard}
                placement = self.placements[shard]
                targets = placement.sample(loads[shard], others, count, self.has_free_core)
                if shard != 1 and self.placements[1].gathers:
                    targets = [1] * len(self.held[shard])
                for target in targets:
                    self.held[target].append(self.held[shard].pop(0))
                moves += len(targets)
        return moves


def even(cores: float, count: int = 140) -> list[float]:
    return [cores / count] * count


def test_at_low_load_connections_gather_at_the_group() -> None:
    node = Node(4, even(0.4), {1: 0.3})
    node.run(10)
    assert node.counts == [0, 140, 0, 0]


def test_a_saturated_group_keeps_no_connection_until_the_load_falls() -> None:
    node = Node(8, even(3), {1: 1})
    node.run(5)
    assert node.counts.pop(1) == 0
    assert node.served == 1
    assert node.run(600) == 0
    node.demand = 0.1
    node.run(5)
    assert node.counts[1] == 140


def test_without_a_free_core_connections_stay_gathered() -> None:
    node = Node(2, even(1), {1: 1})
    node.has_free_core = False
    node.run(10)
    assert node.counts == [0, 140]


def test_a_short_peak_moves_nothing() -> None:
    node = Node(4, even(0.4), {1: 0.3})
    node.run(5)
    for _ in range(10):
        node.demand, node.groups[1] = 1, 3
        moves = node.run(1)
        node.groups[1] = 0.3
        assert moves + node.run(1) == 0


@pytest.mark.parametrize("groups", [{1: 1.0}, {0: 0.5, 1: 1.0}, {0: 0.1, 1: 0.6, 2: 1.0, 3: 0.3}])
def test_connections_fill_what_leaders_and_followers_leave(groups: dict[int, float]) -> None:
    node = Node(4, even(6), groups)
    node.forwarding = 1
    node.run(20)
    assert node.served > 0.88 * 4 / (6 + sum(groups.values()))
    assert node.run(600) <= 10


def test_a_connection_that_saturates_a_shard_by_itself_settles() -> None:
    node = Node(8, [2.0, *even(0.1, 20)], {1: 0.5})
    node.run(20)
    assert [2.0] in node.held
    assert node.run(600) == 0


def test_a_load_that_fits_only_while_it_is_spread_moves_ever_more_rarely() -> None:
    node = Node(4, even(0.8, 20), {1: 0.2})
    node.forwarding = 0.4
    assert 4 * 20 <= node.run(600) <= 18 * 20
    assert node.run(600) <= 4 * 20


def accepted(loads: dict[int, Load], group_shards: set[int], count: int = 120) -> list[int]:
    """Return the connections of each shard after shard 1 has accepted some."""
    counts = Counter[int]()
    for _ in range(count):
        counts[first_shard(1, loads, counts, group_shards, len(loads))] += 1
    return [counts[shard] for shard in loads]


def test_a_pool_that_connects_before_its_load_leaves_room_for_the_groups() -> None:
    assert accepted(dict.fromkeys(range(4), Load()), {1}) == [40, 0, 40, 40]
    assert accepted(dict.fromkeys(range(2), Load()), {1}) == [85, 35]
    assert min(accepted(dict.fromkeys(range(4), Load()), {0, 1, 2, 3})) >= 28


def test_new_connections_avoid_a_shard_that_its_groups_saturate() -> None:
    loads = {0: Load(0.9), 1: Load(0.9, 0.8), 2: Load(0.2)}
    assert accepted(loads, {0, 1, 2})[0] == 0
