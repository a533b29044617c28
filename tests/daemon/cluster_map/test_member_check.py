"""Leaders compare the members of their groups with the map."""

from __future__ import annotations

import pytest

from rafterd.cluster_map.layout import GroupUnsettled, Placement
from rafterd.cluster_map.member_check import GROUPS_PER_POLL, MemberCheck
from tests.daemon.cluster_map.placed_group import Cluster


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
