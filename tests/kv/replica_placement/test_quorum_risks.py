"""Administrative commands that may cost a quorum."""

from rafter_core.slices import finish
from rafter_kv.replica_placement.quorum_risks import Redundancy, Replicas, fatal_failures


def cluster(count: int, *down: int, damaged: int = 0) -> Redundancy:
    nodes, members = {*range(1, count + 1)}, {1, 2, 3}
    up = nodes - {*down}
    system, data = Replicas(0, nodes, up), Replicas(1, members, members & up - {damaged})
    return Redundancy(system, [data], up, [system, data])


def test_a_replacement_needs_a_healthy_majority_of_other_nodes() -> None:
    assert not cluster(3, 2).replace_risk(2)
    assert cluster(5, 2, 3).replace_risk(2)
    assert cluster(3, 2, damaged=3).replace_risk(2) == (
        "without node 2, group 1 may have no quorum (down or damaged: node 2, 3)"
    )


def test_a_removal_must_leave_group_0_a_majority() -> None:
    assert not cluster(4, 3).leave_risk(2, is_removed=True)
    assert cluster(5, 4, 5).leave_risk(2, is_removed=True)
    assert not cluster(5, 4, 5).leave_risk(4, is_removed=True)


def test_a_needed_replica_is_drained_only_to_a_node_that_is_up() -> None:
    assert cluster(4, 4, damaged=3).leave_risk(2, is_removed=False)
    assert not cluster(4, damaged=3).leave_risk(2, is_removed=False)


def test_fewer_replicas_must_have_a_quorum_whichever_stay() -> None:
    assert cluster(3, 3).replication_risk(2)
    assert not cluster(3).replication_risk(1)


def test_a_node_is_replaced_while_the_voters_of_group_0_have_a_quorum() -> None:
    found = cluster(7, 3, 4, 5, 6, 7)
    assert found.replace_risk(3)
    exact = Replicas(0, {1, 2, 3}, {1, 2}, is_exact=True)
    assert not found._replace(voters=[exact, *found.groups]).replace_risk(3)


def test_fatal_failures_count_only_healthy_voters() -> None:
    zones = dict(enumerate("aabbc", 1))
    assert finish(fatal_failures([Replicas(1, {*zones}, {*zones})], zones)) == ([], [])
    assert finish(fatal_failures([Replicas(1, {*zones}, {1, 2, 3, 5})], zones)) == ([], ["a"])
    assert finish(fatal_failures([Replicas(1, {1, 3, 5}, {1, 3})], zones)) == ([1, 3], ["a", "b"])
