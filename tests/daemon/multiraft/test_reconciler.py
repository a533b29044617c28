"""The steps from the members that a group has to those that it should have."""

from __future__ import annotations

import random

import pytest

from rafter_core import Membership
from rafter_core.changer import change_membership, leave_joint
from rafter_core.conf_change import ConfChange
from rafterd.multiraft.placement import node_of, replica_id
from rafterd.multiraft.reconciler import (
    LEARNER,
    NOTHING,
    VOTER,
    WAIT,
    Step,
    View,
    assign,
    next_step,
)
from tests.support.scale import scaled

ONE, TWO, THREE = Membership((1,)), Membership((1, 2)), Membership((1, 2, 3))
JOINED = Membership((1, 2, 3), learners=(4,))
NEW_1, NEW_2, NEW_3 = (replica_id(node, 9) for node in (1, 2, 3))
MOVE = {4: VOTER, 3: NOTHING}

CASES: dict[str, tuple[Membership, set[int], dict[int, str], Step | None]] = {
    "all roles are in force": (JOINED, set(), {1: VOTER, 4: LEARNER, 5: NOTHING}, None),
    "a joint configuration ends first": (Membership((1, 2, 4), (1, 2, 3)), set(), MOVE, WAIT),
    "a new voter begins as a learner": (THREE, set(), MOVE, assign({4: LEARNER})),
    "a learner that lags delays the removal too": (JOINED, {4}, MOVE, WAIT),
    "one change promotes and removes": (JOINED, set(), MOVE, assign(MOVE)),
    "a voter that is down can be demoted": (THREE, {3}, {3: LEARNER}, assign({3: LEARNER})),
    "the first wanted voter succeeds": (THREE, set(), {1: NOTHING, 3: VOTER}, Step((), (3, 2))),
    "no leaving voter succeeds": (THREE, set(), {1: LEARNER, 2: NOTHING}, Step((), (3,))),
    "no voter that is down succeeds": (THREE, {2}, {1: NOTHING}, Step((), (3,))),
    "a learner is promoted if all voters that stay are down": (
        JOINED, {3}, {1: NOTHING, 2: NOTHING, 4: VOTER}, assign({4: VOTER}),
    ),
    "the last voter stays": (ONE, set(), {1: NOTHING}, WAIT),
    "the last voter promotes a successor": (
        Membership((1,), learners=(2,)), set(), {1: NOTHING, 2: VOTER}, assign({2: VOTER}),
    ),
    "a superseded replica leaves first": (THREE, {3}, {NEW_3: VOTER}, assign({3: NOTHING})),
    "a superseded leader transfers": (THREE, set(), {NEW_1: VOTER}, Step((), (2, 3))),
    "a superseded replica stays for the quorum": (THREE, {2}, {NEW_3: VOTER}, WAIT),
    "of two superseded replicas, the stopped one leaves": (
        THREE, {3}, {NEW_2: VOTER, NEW_3: VOTER}, assign({3: NOTHING}),
    ),
    "a third voter joins before the second leaves": (
        TWO, set(), {NEW_2: VOTER, 3: VOTER}, assign({3: LEARNER}),
    ),
}  # fmt: skip


@pytest.mark.parametrize(("members", "down", "wanted", "step"), CASES.values(), ids=CASES)
def test_the_next_step(
    members: Membership, down: set[int], wanted: dict[int, str], step: Step | None
) -> None:
    assert next_step(View(members, 1, {*members.nodes} - down), wanted) == step


def has_quorum(members: Membership, down: set[int]) -> bool:
    return all(2 * len({*half} - down) > len(half) for half in members.halves)


def random_members(draw: random.Random) -> Membership:
    nodes, voters = draw.sample(range(1, 8), draw.randint(1, 7)), draw.randint(1, 5)
    return Membership(tuple(sorted(nodes[:voters])), learners=tuple(sorted(nodes[voters:])))


@pytest.mark.slow
def test_any_change_converges_and_never_loses_the_quorum() -> None:
    """Some replicas are down for 30 steps, others lag at times, and leaders change."""
    for seed in range(scaled(500, 20_000)):
        draw = random.Random(seed)
        members, target = random_members(draw), random_members(draw)
        shared = sorted({*members.nodes} & {*target.voters})
        rebuilt = draw.sample(shared, 1) if shared and seed % 3 == 0 else []
        voters = sorted(replica_id(node, 9) if node in rebuilt else node for node in target.voters)
        if rebuilt and len(voters) == 1:
            continue  # the map never rebuilds the only replica
        target = target._replace(voters=tuple(voters))
        wanted = dict.fromkeys(members.nodes, NOTHING) | dict.fromkeys(target.voters, VOTER)
        wanted |= dict.fromkeys(target.learners, LEARNER)
        down = {member for member in wanted if draw.random() < 0.25}
        if not (has_quorum(members, down) and has_quorum(target, down)):
            down = set()
        fewest = min(len(members.voters), len(target.voters)) - len(rebuilt)
        leader = 0
        for number in range(60):
            is_calm = number >= 30
            down = set() if is_calm else down
            if not leader or (not is_calm and draw.random() < 0.2):
                leader = draw.choice(sorted({*members.voters} - down))
            ready = {m for m in members.nodes if m not in down and (is_calm or draw.random() < 0.8)}
            step = next_step(View(members, leader, ready | {leader}), wanted) or WAIT
            if members.is_joint:
                assert step == WAIT, seed
                members = leave_joint(members).membership
            elif step.changes:
                before = members
                members = change_membership(members, ConfChange(step.changes)).membership
                assert {*members.voters} - {*before.voters} <= ready, seed
            elif step.successors and step.successors[0] not in down:
                leader = step.successors[0]
            assert leader in members.voters, seed
            assert has_quorum(members, down), seed
            assert len(members.voters) >= fewest, seed
            assert len({*map(node_of, members.nodes)}) == len(members.nodes), seed
        assert members == target, seed
        assert next_step(View(members, leader, {leader}), wanted) is None, seed
