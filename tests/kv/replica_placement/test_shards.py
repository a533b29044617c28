"""Replicas and leaders use all shards, whatever the numbers of nodes and shards."""

import random
from collections import Counter
from collections.abc import Mapping, Sequence

import pytest

from rafter_kv.replica_placement import all_moves
from rafter_kv.replica_placement.shards import NewGroups
from rafter_kv.replica_placement.spread import Load
from rafterd.multiraft.placement import group_members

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


def in_turn(shards: Mapping[int, int], groups: int) -> Members:
    return {group: group_members(group, shards, 3) for group in range(1, groups + 1)}


def settled(
    members: Members, shards: Mapping[int, int], loads: Mapping[int, Load] | None = None
) -> Members:
    for _ in range(10):
        moves = [*all_moves(members, dict.fromkeys(shards, ""), 3, loads=loads, shards=shards)]
        if not moves:
            return members
        members = {**members, **{move.group: move.nodes for move in moves}}
    raise AssertionError("moves do not end")


@pytest.mark.parametrize(("nodes", "count"), [(3, 3), (3, 48), (4, 2), (6, 4)])
@pytest.mark.parametrize("commands", [0, 20_000])
def test_crowded_leaders_spread_while_replicas_stay(nodes: int, count: int, commands: int) -> None:
    shards = dict.fromkeys(range(1, nodes + 1), count)
    before = in_turn(shards, nodes * count)
    after = settled(before, shards, dict.fromkeys(before, Load(commands=commands)))
    assert by_shard(after, shards, 1) == [[1] * count] * nodes
    assert all({*after[group]} == {*before[group]} for group in before)


def test_added_nodes_get_replicas_on_all_their_shards() -> None:
    shards = dict.fromkeys(range(1, 9), 16)
    members = settled(created(dict.fromkeys(range(1, 5), 16), 128), shards)
    assert all(2 <= held <= 4 for row in by_shard(members, shards) for held in row)
    assert all(max(row) <= 2 for row in by_shard(members, shards, 1))


@pytest.mark.slow
def test_spreading_over_shards_and_evening_loads_do_not_undo_each_other() -> None:
    for draw in map(random.Random, range(40)):
        shards = {node: draw.choice((1, 2, 3, 6, 6, 64)) for node in range(1, draw.randint(4, 9))}
        members = in_turn(shards, draw.randint(3, 40))
        loads = {group: Load(commands=draw.choice((0, 300, 5000, 40_000))) for group in members}
        members = settled(members, shards, loads)
        assert not [*all_moves(members, dict.fromkeys(shards, ""), 3)], "the nodes are even"
