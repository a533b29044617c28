"""A group moves to another node: real replicas of raft, and a map of the test."""

from __future__ import annotations

import pytest

from rafter_core import Membership
from rafterd.cluster_map.layout import GroupSettled, GroupUnsettled, Placement
from rafterd.cluster_map.placing import GROUPS_PER_POLL, MemberCheck
from rafterd.multiraft.placement import node_of, replica_id
from tests.daemon.cluster_map.placed_group import FOUNDING, Cluster
from tests.daemon.engine_bench import Journal

NEW = replica_id(4, 9)


def test_a_replica_moves_and_that_is_reported_until_the_map_shows_it() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    placement = Placement(1, 9, [1, 2, NEW], [3], is_settled=False)
    reports = cluster.work(placement)
    assert {*reports} == {GroupSettled(1, 9)}
    assert len(reports) > 1
    assert cluster.leader.node.membership == Membership((1, 2, NEW))
    assert (cluster.leader.members, cluster.leader.id_on(4)) == ((1, 2, 4), NEW)


def test_a_replica_stays_until_the_new_one_may_take_over() -> None:
    cluster, allowed = Cluster(1, 2, 3, NEW), set[object]()
    cluster.members[1].placer.may_take_over = lambda _, *move: move in allowed
    placement = Placement(1, 9, [1, 2, NEW], [3], is_settled=False)
    assert not cluster.work(placement)
    assert cluster.leader.node.membership.voters == (1, 2, 3)
    allowed.add((4, frozenset({3})))
    assert cluster.work(placement)


def test_a_leader_that_leaves_hands_the_group_over_first() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    assert cluster.work(Placement(1, 9, [2, 3, NEW], [1], is_settled=False))
    assert cluster.leader.leader in (2, 3, 4)
    assert cluster.leader.node.membership == Membership((2, 3, NEW))


def test_the_only_replica_leaves_when_the_next_one_has_everything() -> None:
    alone = Membership((1,))
    cluster = Cluster(1, NEW, founding=alone)
    cluster.leader.node.propose(b"data")
    cluster.pump()
    assert cluster.work(Placement(1, 9, [NEW], [1], is_settled=False))
    assert cluster.leader.leader == 4
    assert cluster.leader.node.membership == Membership((NEW,))
    machine = cluster.leader.machine
    assert isinstance(machine, Journal)
    assert b"data" in [update.payload for update in machine.updates]


def test_a_replica_that_is_down_does_not_replace_one_that_works() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    cluster.down.add(NEW)
    assert not cluster.work(Placement(1, 9, [1, 2, NEW], [3], is_settled=False))
    assert cluster.leader.node.membership == Membership((1, 2, 3), learners=(NEW,))
    cluster.down.clear()
    assert cluster.work(Placement(1, 9, [1, 2, NEW], [3], is_settled=False))


def test_a_group_never_has_fewer_voters_than_before_and_after_a_move() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    placement = Placement(1, 9, [1, 2, NEW], [3], is_settled=False)
    for _ in range(30):
        cluster.work(placement, rounds=1)
        assert len(cluster.leader.node.membership.voters) == 3
    assert cluster.leader.node.membership == Membership((1, 2, NEW))


def test_more_and_fewer_replicas_are_moves_as_well() -> None:
    cluster = Cluster(1, 2, 3, NEW)
    assert cluster.work(Placement(1, 9, [1, 2, 3, NEW], [], is_settled=False))
    assert cluster.leader.node.membership == Membership((1, 2, 3, NEW))
    assert cluster.work(Placement(1, 10, [1], [2, 3, NEW], is_settled=False))
    assert cluster.leader.node.membership == Membership((1,))


def test_a_leader_that_was_deposed_does_not_report_a_move_that_it_did_not_see() -> None:
    """Its old members may be those that are wanted now, while another move was in between."""
    cluster = Cluster(1, 2, 3)
    cluster.down |= {2, 3}
    as_before = Placement(1, 12, [1, 2, 3], [NEW], is_settled=False)
    assert not cluster.work(as_before, rounds=5)
    cluster.down.clear()
    assert cluster.work(as_before)


def test_groups_stay_while_a_node_is_replaced() -> None:
    cluster = Cluster(1, 2, 3)
    placement = Placement(1, 9, [1, 2], [3], is_settled=False)
    cluster.members[1].placer.poll([placement], {1})
    cluster.pump()
    assert cluster.leader.node.membership == FOUNDING


@pytest.mark.parametrize("replica", [NEW, 3])
def test_the_node_of_a_replica_is_in_its_id(replica: int) -> None:
    assert node_of(replica) == (4 if replica == NEW else 3)


@pytest.mark.parametrize(
    ("node", "placement", "is_reported"),
    [
        (1, Placement(1, 9, [1, 2, 3, 4]), True),
        (1, Placement(1, 9, [1, 2]), True),
        (1, Placement(1, 9, [3, 1, 2]), False),
        (1, Placement(1, 9, [1, 2], [3], is_settled=False), False),
        (2, Placement(1, 9, [1, 2]), False),
    ],
)
def test_the_leader_reports_members_that_differ_from_a_settled_placement(
    node: int, placement: Placement, is_reported: bool
) -> None:
    reports: list[GroupUnsettled] = []
    replicas = {1: Cluster(1, 2, 3).members[node].replica}
    MemberCheck(replicas=replicas, placement=lambda _: placement, report=reports.append).poll()
    assert reports == [GroupUnsettled(1, 9)] * is_reported


def test_all_data_groups_are_checked_a_few_at_a_time_and_again() -> None:
    reports: list[GroupUnsettled] = []
    groups = range(2 * GROUPS_PER_POLL)
    check = MemberCheck(
        replicas=dict.fromkeys(groups, Cluster(1, 2, 3).leader),
        placement=lambda group: Placement(group, 0, [1]),
        report=reports.append,
    )
    for _ in range(2):
        reports.clear()
        check.poll()
        assert len(reports) == GROUPS_PER_POLL
        check.poll()
        assert sorted(report.group for report in reports) == [*groups[1:]]
