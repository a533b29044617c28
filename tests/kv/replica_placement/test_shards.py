"""Replicas and leaders use all shards, whatever the numbers of nodes and shards."""

from collections import Counter
from collections.abc import Mapping, Sequence

import pytest

from rafter_kv.replica_placement.shards import NewGroups

Members = Mapping[int, Sequence[int]]
SIZES = [(3, 3), (3, 16), (4, 2), (5, 7), (6, 4), (8, 32)]


def by_shard(members: Members, shards: Mapping[int, int], first: int = 3) -> list[list[int]]:
    """Count the first replicas of each group on each shard of each node."""
    counts = Counter(
        (node, group % shards[node]) for group, nodes in members.items() for node in nodes[:first]
    )
    return [[counts[node, shard] for shard in range(count)] for node, count in shards.items()]


def created(shards: Mapping[int, int], groups: int) -> dict[int, Sequence[int]]:
    new = NewGroups([], dict.fromkeys(shards, ""), shards, 3)
    return {group: new.members(group) for group in range(1, groups + 1)}


@pytest.mark.parametrize(("nodes", "count"), SIZES)
def test_with_a_new_group_for_each_shard_every_shard_leads(nodes: int, count: int) -> None:
    shards = dict.fromkeys(range(1, nodes + 1), count)
    members = created(shards, nodes * count)
    assert by_shard(members, shards, 1) == [[1] * count] * nodes
    assert all(2 <= held <= 4 for row in by_shard(members, shards) for held in row)


def test_unequal_nodes_spread_new_groups_over_their_own_shards() -> None:
    shards = dict(enumerate((2, 4, 8, 16, 64, 3), 1))
    for first in 1, 3:
        assert all(max(row) - min(row) <= 2 for row in by_shard(created(shards, 97), shards, first))


def test_a_group_is_created_where_it_was_planned() -> None:
    shards = dict.fromkeys(range(1, 7), 4)
    planned = [*created(shards, 24).values()]
    later = NewGroups(planned[:17], dict.fromkeys(shards, ""), shards, 3)
    assert [*map(later.members, range(1, 25))] == planned
