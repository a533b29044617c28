"""What an attempt asks of its groups."""

import pytest

from rafter_kv.data.machine.steps import DECIDE, FINISH, HELD, HOLD, TOO_LATE, TRY_AGAIN
from rafter_kv.data.script_requests import CALL, CLOSE, LOCKED_KEYS_MAX, LOST, OPEN
from rafter_kv.server.transactions.participants import LockSet
from tests.kv.server.transactions.kit import connected, script

WRITES_TWO = script("redis.call('mset', 'a', 1, 'b', 1) return redis.call('get', 'c')", "a b c")


def test_only_groups_with_writes_take_part_in_the_commit() -> None:
    with connected() as client:
        client.run(WRITES_TWO)
        for name, key in ((DECIDE, b"a"), (HOLD, b"b"), (FINISH, b"b"), (CLOSE, b"c")):
            assert [group for group, _ in client.requests(name)] == [client.front.group_of(key)]
        assert not any(client.lanes.transactions.values())


def test_after_a_conflict_it_waits_for_its_groups_in_ascending_order() -> None:
    with connected() as client:
        client.lanes.refusals[OPEN] = [HELD]
        client.run(WRITES_TWO)
        groups = sorted(map(client.front.group_of, (b"a", b"b", b"c")))
        asked = [(group, head[2]) for group, head in client.requests(OPEN)]
        assert asked == [(group, may_wait) for may_wait in (b"0", b"1") for group in groups]


@pytest.mark.parametrize("refusal", [TOO_LATE, TRY_AGAIN, LOST])
def test_a_refused_open_is_closed_since_a_copy_may_lock_the_keys(refusal: str) -> None:
    with connected() as client:
        client.lanes.refusals[OPEN] = [refusal]
        client.run(WRITES_TWO)
        refused_group, refused = client.requests(OPEN)[0]
        closed = [(group, head[1]) for group, head in client.requests(CLOSE)]
        assert (refused_group, refused[1]) in closed


def test_without_an_answer_before_the_decision_nothing_is_executed() -> None:
    with connected() as client:
        for name in (OPEN, CALL, HOLD):
            client.lanes.refusals[name] = ["-TIMEOUT unknown"]
            assert client.run(WRITES_TWO).startswith("-CLUSTERDOWN")
            assert client.run("DBSIZE") == 0


def test_without_an_answer_to_the_decision_the_outcome_is_left_to_the_leaders() -> None:
    with connected() as client:
        client.lanes.refusals[DECIDE] = ["-TIMEOUT unknown"]
        assert client.run(WRITES_TWO) == "-TIMEOUT unknown"
        assert client.requests(FINISH) == []


def test_too_many_keys_lock_their_whole_group() -> None:
    locks = LockSet()
    locks.add(1, {b"%d" % number: None for number in range(LOCKED_KEYS_MAX + 1)})
    for group in (1, 2):
        locks.add_key(group, b"a")
    assert locks.by_group == {1: None, 2: {b"a": None}}
