"""One check of one group."""

import pytest

from rafterd.integrity import group_check
from tests.daemon.integrity.kit import running


@pytest.mark.slow
def test_replicas_that_are_wrong_in_different_parts_make_no_majority(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(group_check, "PART_BYTES", 2)
    with running() as trio:
        leader, follower, _ = trio.roles()
        trio.plant(leader, b"a")
        trio.plant(follower, b"b")
        replica = trio.cluster.live_replicas(1)[leader]
        before = replica.node.applied
        assert trio.check() == ("alarm", 0)
        assert replica.node.applied - before > 8


@pytest.mark.slow
def test_a_difference_that_shows_once_rebuilds_nothing() -> None:
    with running() as trio:
        node = trio.roles()[1]
        trio.plant(node)
        databases = trio.machine(node).databases
        mark = databases.mark
        databases.mark = lambda name: (mark(name), databases.clear())
        assert [trio.check(), trio.check()] == [("incomplete", 0), ("ok", 0)]


@pytest.mark.slow
def test_a_silent_replica_is_neither_healthy_nor_faulty() -> None:
    with running() as trio:
        trio.cluster.nodes[trio.roles()[1]].shards[0].loop.pause(1e6)
        assert trio.check() == ("incomplete", 0)


def test_the_cluster_map_is_compared_too() -> None:
    with running() as trio:
        assert trio.check(0) == ("ok", 0)
        node = trio.roles(0)[1]
        trio.cluster.checks.diverged.add(0)
        machine = trio.machine(node, 0)
        machine.state = machine.state._replace(version=machine.state.version - 1)
        assert trio.check(0) == ("rebuilding", node)
