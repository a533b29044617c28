"""A group survives the loss of any one zone whenever some choice of its nodes would."""

from __future__ import annotations

import random
from collections import Counter

import pytest

from rafter_kv.replica_placement import all_moves
from rafter_kv.replica_placement.shards import NewGroups
from rafter_kv.replica_placement.spread import Load
from rafter_kv.replica_placement.zones import choose_voters
from tests.kv.replica_placement.kit import can_survive, random_zones, survives, zones_of
from tests.support.scale import scaled


def test_five_replicas_are_two_two_and_one() -> None:
    zones = zones_of("aaabbcc")
    (move,) = all_moves({1: [1, 4, 6]}, zones, 5)
    assert sorted(Counter(map(zones.get, move.nodes)).values()) == [1, 2, 2]


@pytest.mark.slow
def test_every_move_of_a_random_plan_keeps_the_quorum_through_the_loss_of_a_zone() -> None:
    for seed in range(scaled(300, 5000)):
        draw = random.Random(seed)
        zones = random_zones(draw)
        serving = {node: zones[node] for node in draw.sample([*zones], draw.randint(3, len(zones)))}
        replication = draw.randint(1, len(serving))
        members = {
            group: draw.sample([*zones], draw.randint(1, len(zones))) for group in range(1, 7)
        }
        loads = {group: Load(*(draw.random() ** 4 * 1e10 for _ in range(3))) for group in members}
        leader_zones = draw.sample("abc", draw.randint(0, 2))
        is_possible = can_survive(replication, serving)
        for move in all_moves(dict(members), serving, replication, (), loads, leader_zones):
            assert survives(move.nodes, zones) or not is_possible, (seed, move)
            members[move.group] = move.nodes
        first = next((zone for zone in leader_zones if zone in serving.values()), None)
        for nodes in members.values():
            assert len({*nodes} & serving.keys()) == len(nodes) == replication, seed
            assert survives(nodes, zones) == is_possible, seed
            assert first in (None, zones[nodes[0]]), seed


def test_new_groups_survive_the_loss_of_a_zone() -> None:
    for seed in range(200):
        draw = random.Random(seed)
        zones = random_zones(draw)
        count = draw.randint(1, len(zones))
        nodes = NewGroups([], zones, {}, count).members(1 + seed % 20)
        assert survives(nodes, zones) == can_survive(count, zones), seed


def test_the_nodes_of_the_leader_zone_lead_equally_many_groups() -> None:
    zones = zones_of("aabbc")
    members = {group: [5, 4, 3, 2, 1] for group in range(1, 9)}
    members |= {move.group: move.nodes for move in all_moves(members, zones, 5, leader_zones="b")}
    assert Counter(nodes[0] for nodes in members.values()) == {3: 4, 4: 4}
    assert not [*all_moves(members, zones, 5, leader_zones="b")]


@pytest.mark.parametrize(
    ("letters", "count", "expected"),
    [
        ("aaaabbbbc", 7, "aaabbbc"),
        ("aaaaabc", 7, "abc"),
        ("aabc", 4, "abc"),
        ("aabbcc", 6, "aabbcc"),
        ("aab", 3, "aab"),
    ],
)
def test_as_many_vote_as_survive_the_loss_of_a_zone(
    letters: str, count: int, expected: str
) -> None:
    zones = zones_of(letters)
    assert (
        "".join(sorted(zones[node] for node in choose_voters([*zones], zones, count))) == expected
    )
