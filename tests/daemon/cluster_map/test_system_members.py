"""The members and voters of the system group."""

from __future__ import annotations

import random
from collections.abc import Collection

import pytest

from rafter_core import Membership
from rafterd.cluster_map.layout import ForgetNode, LabelNode, Stage, StageNode
from rafterd.cluster_map.records import GroupRecord, MapState, NodeRecord
from rafterd.cluster_map.system_members import advance_system_members
from tests.daemon.cluster_map.kit import do
from tests.daemon.cluster_map.placed_group import Cluster, choose_first
from tests.kv.replica_placement.kit import can_survive, random_zones, survives, zones_of
from tests.support.scale import scaled


def map_of(*nodes: int) -> MapState:
    return MapState(
        version=1,
        nodes={node: NodeRecord(node, 10 * node, f"h{node}", 5) for node in nodes},
        groups={1: GroupRecord(1, 0, 16383, [1])},
        feature_level=1,
    )


class System:
    """The system group, whose leader looks at a map."""

    def __init__(self, nodes: int, founding: Membership) -> None:
        self.cluster = Cluster(*range(1, nodes + 1), founding=founding)

    def work(
        self, state: MapState, lost: Collection[int] = (), rounds: int = 40
    ) -> list[ForgetNode]:
        found = []
        for _ in range(rounds):
            forgotten = advance_system_members(
                self.cluster.leader, state, lost, choose=choose_first
            )
            found += [] if forgotten is None else [forgotten]
            for member in self.cluster.members.values():
                member.replica.node.tick()
            self.cluster.pump()
        return found

    @property
    def membership(self) -> Membership:
        return self.cluster.leader.node.membership


@pytest.mark.parametrize(
    ("nodes", "expected"),
    [
        (1, Membership((1,))),
        (2, Membership((1,), learners=(2,))),
        (3, Membership((1, 2, 3))),
        (4, Membership((1, 2, 3), learners=(4,))),
        (9, Membership((1, 2, 3, 4, 5, 6, 7), learners=(8, 9))),
    ],
)
def test_all_nodes_are_members_and_an_odd_number_votes(nodes: int, expected: Membership) -> None:
    system = System(nodes, Membership((1,)))
    assert system.work(map_of(*range(1, nodes + 1))) == []
    assert system.membership == expected


def test_initial_members_keep_their_votes() -> None:
    system = System(4, Membership((1, 2, 3, 4)))
    system.work(map_of(1, 2, 3, 4))
    assert system.membership == Membership((1, 2, 3, 4))


def test_a_learner_votes_at_once_in_the_place_of_a_node_that_leaves() -> None:
    system = System(4, Membership((1, 2, 3), learners=(4,)))
    state = map_of(1, 2, 3, 4)._replace(groups={1: GroupRecord(1, 0, 16383, [4])})
    system.cluster.down.add(4)
    system.work(state)
    state = do(state, StageNode(3, Stage.REMOVING))
    assert system.work(state) == []
    assert system.membership == Membership((1, 2, 3), learners=(4,)), "two would bear no loss"
    system.cluster.down.clear()
    assert {*system.work(state)} == {ForgetNode(3)}
    assert system.membership == Membership((1, 2, 4))


def test_a_node_is_forgotten_when_it_has_left_also_if_it_led() -> None:
    system = System(4, Membership((1, 2, 3), learners=(4,)))
    state = map_of(1, 2, 3, 4)._replace(groups={1: GroupRecord(1, 0, 16383, [4])})
    state = do(state, StageNode(1, Stage.REMOVING))
    assert {*system.work(state)} == {ForgetNode(1)}
    assert system.work(do(state, ForgetNode(1))) == []
    assert system.membership == Membership((2, 3, 4))


@pytest.mark.parametrize(
    "founding", [Membership((1, 2, 3), learners=(4,)), Membership((1, 2, 3, 4))]
)
def test_the_leader_leaves_although_the_next_voter_is_down(founding: Membership) -> None:
    system = System(4, founding)
    state = map_of(1, 2, 3, 4)._replace(groups={1: GroupRecord(1, 0, 16383, [4])})
    system.cluster.down.add(2)
    assert {*system.work(do(state, StageNode(1, Stage.REMOVING)))} == {ForgetNode(1)}
    assert system.membership == Membership((2, 3, 4))


def test_the_only_voter_leaves_when_another_votes() -> None:
    system = System(2, Membership((1,), learners=(2,)))
    state = map_of(1, 2)._replace(groups={1: GroupRecord(1, 0, 16383, [2])})
    assert {*system.work(do(state, StageNode(1, Stage.REMOVING)))} == {ForgetNode(1)}
    assert system.membership == Membership((2,))


def test_all_voters_leave_although_one_of_them_is_down() -> None:
    system = System(4, Membership((1, 2, 3), learners=(4,)))
    state = map_of(1, 2, 3, 4)._replace(groups={1: GroupRecord(1, 0, 16383, [4])})
    system.cluster.down.add(2)
    for node in (1, 2, 3):
        state = do(state, StageNode(node, Stage.REMOVING))
    for node in (1, 2, 3):
        assert {*system.work(state)} == {ForgetNode(node)}
        state = do(state, ForgetNode(node))
    assert system.membership == Membership((4,))


def test_a_node_with_replicas_stays_in_the_system_group() -> None:
    system = System(3, Membership((1, 2, 3)))
    assert system.work(do(map_of(1, 2, 3), StageNode(1, Stage.REMOVING))) == []
    assert system.membership == Membership((1, 2, 3))


def drain(state: MapState, *nodes: int) -> MapState:
    return do(state, *(StageNode(node, Stage.DRAINING) for node in nodes))


@pytest.mark.slow
@pytest.mark.parametrize(
    ("drained", "voters"),
    [
        ((4, 5, 6, 7), (1, 2, 3)),
        ((1, 2, 3, 4), (5, 6, 7)),
        ((6, 7), (1, 2, 3, 4, 5)),
        ((3, 4, 5, 6, 7), (1, 2, 3)),
        ((2, 3, 4, 5, 6, 7), (1,)),
    ],
)
def test_drained_nodes_vote_only_as_the_third_and_again_once_they_serve(
    drained: tuple[int, ...], voters: tuple[int, ...]
) -> None:
    nodes = (*range(1, 8),)
    system = System(7, Membership(nodes))
    system.work(drain(map_of(*nodes), *drained))
    assert system.membership.voters == voters
    assert sorted(system.membership.nodes) == [*nodes]
    system.work(map_of(*nodes))
    assert system.membership == Membership(nodes)


def test_a_drained_node_keeps_its_vote_until_the_node_that_takes_it_is_up() -> None:
    system = System(4, Membership((1, 2, 3), learners=(4,)))
    system.cluster.down.add(4)
    system.work(map_of(1, 2, 3, 4))
    state = drain(map_of(1, 2, 3, 4), 3)
    system.work(state)
    assert system.membership.voters == (1, 2, 3)
    system.cluster.down.clear()
    system.work(state)
    assert system.membership.voters == (1, 2, 4)


def zoned(zones: dict[int, str]) -> tuple[System, MapState]:
    """Return a new cluster, whose first seven nodes vote."""
    nodes = (*zones,)
    state = do(map_of(*nodes), *(LabelNode(node, zone) for node, zone in zones.items()))
    return System(len(nodes), Membership(nodes[:7], learners=nodes[7:])), state


@pytest.mark.slow
def test_the_voters_survive_the_loss_of_a_zone_after_every_step_in_random_layouts() -> None:
    for seed in range(scaled(25, 500)):
        draw = random.Random(seed)
        zones = random_zones(draw)
        system, state = zoned(zones)
        system.work(state, rounds=3)
        is_possible = can_survive(3, zones)
        assert survives(system.membership.voters, zones) == is_possible, seed
        leaving = draw.choice([*zones][1:])
        state = do(state, StageNode(leaving, Stage.REMOVING))
        is_possible = can_survive(3, {node: zones[node] for node in zones.keys() - {leaving}})
        for _ in range(6):
            system.work(state, rounds=1)
            assert survives(system.membership.voters, zones) or not is_possible, seed
        assert leaving not in system.membership.nodes, seed


def test_votes_do_not_go_to_a_zone_that_is_down() -> None:
    system, state = zoned(zones_of("aaaaabc"))
    system.cluster.down |= {6, 7}
    system.work(map_of(*state.nodes))
    system.work(state)
    assert len(system.membership.voters) == 7, "a, b and c alone would have no quorum"
    system.cluster.down.clear()
    system.work(state)
    assert system.membership == Membership((1, 6, 7), learners=(2, 3, 4, 5))


def test_a_lost_voter_is_replaced_within_its_zone() -> None:
    system, state = zoned(zones_of("aabbbbbc"))
    system.work(state)
    assert system.membership.voters == (1, 2, 3, 4, 8)
    system.cluster.down.add(3)
    system.work(state)
    assert system.membership.voters == (1, 2, 3, 4, 8), "it may only be restarting"
    system.work(state, lost={3})
    assert system.membership.voters == (1, 2, 4, 5, 8)
