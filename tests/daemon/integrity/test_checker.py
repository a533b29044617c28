"""Periodic checks, and what follows from their verdicts."""

import pytest

from rafterd.counters import Counter
from tests.daemon.admin_kit import receive
from tests.daemon.integrity.kit import running


@pytest.mark.slow
@pytest.mark.parametrize("role", [0, 1], ids=["leader", "follower"])
def test_a_divergence_is_found_and_repaired_without_an_operator(role: int) -> None:
    with running(interval_seconds=4) as trio:
        trio.plant(trio.roles()[role])
        trio.pass_time(30)
        assert sum(trio.counts(Counter.CHECKS_FAILED_TOTAL)) == 1
        assert [trio.machine(node).key_count for node in trio.roles()] == [0, 0, 0]
        assert len(trio.cluster.live_replicas(1)[1].voters) == 3
        assert trio.check() == ("ok", 0)


@pytest.mark.slow
def test_without_a_majority_all_replicas_stay_and_hold_an_alarm_until_they_agree() -> None:
    with running(interval_seconds=2) as trio:
        trio.plant(1, b"a")
        trio.plant(2, b"b")
        trio.pass_time(6)
        assert trio.counts(Counter.INTEGRITY_ALARMS) == [1, 1, 1]
        assert [trio.machine(node).key_count for node in (1, 2, 3)] == [1, 1, 0]
        for node in (1, 2):
            trio.machine(node).databases.clear()
        trio.pass_time(4)
        assert trio.counts(Counter.INTEGRITY_ALARMS) == [0, 0, 0]


@pytest.mark.slow
def test_each_group_is_checked_once_per_interval_and_sleeps_again() -> None:
    with running(interval_seconds=20) as trio:
        trio.pass_time(33)
        assert sum(trio.counts(Counter.CHECKS_TOTAL)) == 2
        assert all(each.node.is_quiesced for each in trio.cluster.live_replicas(1).values())


def test_the_verdict_of_a_former_leader_is_ignored() -> None:
    with running() as trio:
        leader, node, _ = trio.roles()
        replica = trio.cluster.live_replicas(1)[node]
        item = ["check-ends", 1, replica.node.term - 1, "rebuilding", "", node]
        receive(trio.services(node).checker, leader, 0, [item])
        assert not replica.is_condemned
