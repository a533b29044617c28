"""The encoding of a sorted set is part of the state: all replicas convert it, or none."""

import pytest

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import TOGETHER
from tests.kv.data.lua_runtime.kit import Group

SORTING = "return redis.call('SORT_RO', 'z')"


@pytest.fixture
def group() -> Group:
    group = Group(replicas=2)
    group.run("ZADD", "z", 1, 1)
    return group


def test_a_read_of_one_replica_converts_nothing(group: Group) -> None:
    assert group.run("SORT_RO", "z") == group.run("EVAL_RO", SORTING, 0) == [b"1"]
    assert group.run("RAFTER.ISCOMPACT", "z") == 1


def test_a_read_that_all_replicas_execute_converts(group: Group) -> None:
    group.run("COPY", "z", "other")
    assert group.eval(SORTING) == [b"1"]
    assert group.write([TOGETHER], [b"SORT_RO", b"other"]) == ["+OK", [b"1"]]
    assert [group.run("RAFTER.ISCOMPACT", key) for key in ("z", "other")] == [0, 0]


def test_other_values_are_not_compact_sorted_sets(group: Group) -> None:
    group.run("RPUSH", "list", 1)
    assert [group.run("RAFTER.ISCOMPACT", key) for key in ("list", "nothing")] == [0, 0]


def test_a_snapshot_keeps_the_encoding_from_its_start(group: Group) -> None:
    leader, found = group.machines[0], set()
    for _ in range(2):
        before = leader.hash()
        chunks = leader.save_snapshot(leader.prepare_snapshot())
        group.run("SORT", "z")
        other = KeyValueMachine()
        other.recover_from_snapshot(chunks)
        assert other.hash() == before
        found.add(other.lookup(([[b"RAFTER.ISCOMPACT", b"z"]], 0))[0])
    assert found == {0, 1}
