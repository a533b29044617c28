"""The commands of a transaction keep their order, and take effect once however often it starts."""

import gc

import pytest

from rafter_kv.data.machine.steps import ABORTED, DECIDE, HELD, HOLD
from rafter_kv.data.script_requests import CALL, CLOSE, LOST, OPEN
from rafter_kv.data.state.transactions import hold_seconds
from rafter_kv.results import OK
from rafter_kv.server.transactions.outcomes import TOO_MANY_CONFLICTS
from tests.kv.server.transactions.kit import connected, script
from tests.support.garbage import uncollected

BOTH = script("return {redis.call('incr', 'a'), redis.call('incr', 'b')}", "a b c")


@pytest.mark.slow
@pytest.mark.parametrize("groups", [1, 4])
@pytest.mark.parametrize("keys", ["", "a", "b", "a b"])
def test_a_script_keeps_its_place_in_a_multi(groups: int, keys: str) -> None:
    append = script("redis.call('append', 'a', 's') return redis.call('append', 'b', 's')", keys)
    with connected(groups) as client:
        replies = client.multi("SET b 1", append, "APPEND b 2", "APPEND a 3", append, "MGET a b")
        assert replies == [OK, 2, 3, 2, 4, [b"s3s", b"1s2s"]]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("name", "refusal"),
    [(OPEN, HELD), (CALL, HELD), (CALL, LOST), (HOLD, LOST), (CLOSE, LOST), (DECIDE, ABORTED)],
)
def test_a_transaction_that_starts_again_takes_effect_once(name: bytes, refusal: str) -> None:
    with connected() as client:
        client.lanes.refusals[name] = [refusal]
        assert client.pipeline(BOTH, "MGET a b") == [[1, 1], [b"1", b"1"]]
        assert len({head[1] for _, head in client.requests(OPEN)}) == 2


def test_an_aborted_transaction_asks_for_more_time() -> None:
    with connected() as client:
        client.lanes.refusals[DECIDE] = [ABORTED]
        client.run(BOTH)
        assert [hold_seconds(int(head[1])) for _, head in client.requests(HOLD)] == [1, 4]


def test_endless_conflicts_lock_whole_groups_and_end_with_an_error() -> None:
    with connected() as client:
        client.lanes.refusals[OPEN] = [HELD] * 200
        assert client.pipeline(BOTH, "DBSIZE") == [TOO_MANY_CONFLICTS, 0]
        assert client.requests(OPEN)[-1][1][2:] == [b"1", b"1"]


def test_a_changed_watched_key_stops_a_transaction_with_a_script() -> None:
    with connected(4) as client:
        client.pipeline("WATCH d", "SET d 1")
        assert client.multi(BOTH) is None
        client.run("WATCH d")
        assert client.multi(BOTH) == [[1, 1]]


@pytest.mark.parametrize("groups", [1, 4])
def test_transactions_leave_no_reference_cycles(groups: int) -> None:
    undeclared = script("redis.call('incr', 'a') redis.call('keys', '*') error('x')", "a")
    lines = BOTH, undeclared, "SADD c 1", "SORT c GET * STORE d", f"EVALSHA {'0' * 40} 2 a b"
    with connected(groups) as client:
        client.pipeline(*lines)
        with uncollected():
            client.lanes.refusals = {CALL: [HELD], DECIDE: [ABORTED, "-CLUSTERDOWN no leader"]}
            client.pipeline(*lines)
            client.multi(*lines)
            client.multi("SET a 1", "DBSIZE", "SCAN 0", "KEYS *", "RANDOMKEY", "FLUSHDB")
            client.front.coordinator.environment.cpu_seconds_max = 0.001
            client.run(script("while true do end", "a b"))
            assert client.server.call(gc.collect) == 0


def test_an_overloaded_shard_survives_a_clock_that_is_set_back_during_a_commit():
    with connected() as client:
        lanes = client.lanes
        call, lanes.fixed_ms = lanes.call, 1_000_000

        def setting_back(*arguments):
            lanes.call, lanes.fixed_ms = call, lanes.fixed_ms - 3000
            call(*arguments)

        client.run("SET a 1")
        client.front.coordinator._queue.pace._refused_seconds = float("inf")
        lanes.call = setting_back
        assert [client.run("RENAME a b"), client.run("RENAME b a")] == ["+OK", "+OK"]
