"""What the leader of a group does for nodes that come and go."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_core import Membership, ProposalDropped
from rafter_core.conf_change import ChangeKind
from rafter_core.progress import ProgressMode
from rafterd.library.api.members import LEARNER, NOTHING, VOTER, MemberKeeper, is_as_wanted
from rafterd.library.api.session_machine import Wanted


@pytest.mark.parametrize(
    ("members", "role", "expected"),
    [
        (Membership((1, 4)), VOTER, True),
        (Membership((1,), learners=(4,)), VOTER, False),
        (Membership((1,), learners=(4,)), LEARNER, True),
        (Membership((1,)), NOTHING, True),
        (Membership((1,), (1, 4)), NOTHING, False),
    ],
)
def test_a_change_is_over_when_it_is_in_force(members: Any, role: str, expected: bool) -> None:
    assert is_as_wanted(members, 4, role) is expected


class Progress:
    def __init__(self, mode: ProgressMode, match: int) -> None:
        self.mode, self.match, self.recent_active = mode, match, True


class FakeNode:
    """The part of a raft node that is used; changes that are proposed are applied at once."""

    last_index = 1000

    def __init__(self, membership: Membership) -> None:
        self.membership = membership
        self.progress: dict[int, Progress] = {}
        self.proposed: list[tuple[ChangeKind, int]] = []
        self.is_dropping = False

    def status(self) -> FakeNode:
        return self

    def propose_conf_change(self, change: Any) -> int:
        if self.is_dropping:
            raise ProposalDropped("one is under way")
        self.proposed.append(*change.changes)
        return 7


class FakeReplica:
    group = 1
    is_leader = True

    def __init__(self, membership: Membership) -> None:
        self.node: Any = FakeNode(membership)


class Bench:
    def __init__(self, members: Membership) -> None:
        self.replica: Any = FakeReplica(members)
        self.handed_over: list[Any] = []
        self.keeper = MemberKeeper(
            node=1,
            hand_over=self.handed_over.append,
        )

    def poll(self, node: int, role: str) -> bool:
        return self.keeper.look_at(self.replica, {node: Wanted("host:1", role)})


def test_a_node_that_comes_listens_until_it_has_caught_up_and_votes_then() -> None:
    bench = Bench(Membership((1, 2, 3)))
    node = bench.replica.node
    assert not bench.poll(4, VOTER)
    assert node.proposed == [(ChangeKind.ADD_LEARNER, 4)]
    node.membership = Membership((1, 2, 3), learners=(4,))
    node.progress[4] = Progress(ProgressMode.REPLICATE, 100)
    assert not bench.poll(4, VOTER)
    assert len(node.proposed) == 1, "it has a tenth of the log"
    node.progress[4].match = 990
    assert not bench.poll(4, VOTER)
    assert node.proposed[1:] == [(ChangeKind.ADD_VOTER, 4)]
    node.membership = Membership((1, 2, 3, 4))
    assert bench.poll(4, VOTER)


def test_a_leader_that_is_to_go_hands_over_first() -> None:
    bench = Bench(Membership((1, 2, 3)))
    assert not bench.poll(1, NOTHING)
    assert bench.handed_over == [bench.replica]
    assert not bench.replica.node.proposed
    alone = Bench(Membership((1,)))
    assert not alone.poll(1, NOTHING)
    assert alone.replica.node.proposed == [(ChangeKind.REMOVE_NODE, 1)]


def test_a_change_that_cannot_be_proposed_now_is_tried_again() -> None:
    bench = Bench(Membership((1, 2, 3)))
    bench.replica.node.is_dropping = True
    assert not bench.poll(3, NOTHING)
    bench.replica.node.is_dropping = False
    assert not bench.poll(3, NOTHING)
    assert bench.replica.node.proposed == [(ChangeKind.REMOVE_NODE, 3)]


def test_only_the_leader_changes_members() -> None:
    bench = Bench(Membership((1, 2, 3)))
    bench.replica.is_leader = False
    assert not bench.poll(3, NOTHING)
    assert not bench.replica.node.proposed
