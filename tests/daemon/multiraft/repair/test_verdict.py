"""Which replica is rebuilt, and when none is."""

import pytest

from rafterd.multiraft.repair.verdict import ALARM, INCOMPLETE, OK, REBUILDING, judge, partition


@pytest.mark.parametrize(
    ("digests", "voters", "damaged", "state", "node"),
    [
        ("aaa", 3, [], OK, 0),
        ("aa-", 3, [], INCOMPLETE, 0),
        ("aab", 3, [], REBUILDING, 3),
        ("bbaaa", 5, [], REBUILDING, 2),
        ("aaab", 3, [], REBUILDING, 4),
        ("aaa", 3, [1], REBUILDING, 1),
        ("abc", 3, [], ALARM, 0),
        ("ab-", 3, [], ALARM, 0),
        ("aabb", 4, [], ALARM, 0),
        ("abcaa", 3, [], ALARM, 0),
        ("aab", 2, [], ALARM, 0),
        ("aab", 3, [1], ALARM, 0),
        ("aaa", 3, [1, 3], ALARM, 0),
    ],
)
def test_only_a_healthy_majority_of_voters_has_a_replica_rebuilt(
    digests: str, voters: int, damaged: list[int], state: str, node: int
) -> None:
    members = range(1, len(digests) + 1)
    sets = partition({at: each for at, each in enumerate(digests, 1) if each != "-"})
    verdict = judge(sets, damaged, members=members, voters=members[:voters], leader=2)
    assert (verdict.state, verdict.node) == (state, node)
