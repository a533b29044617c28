"""Requests wait while their leader shows life, and keep their positions."""

import pytest

from rafter_kv.data.machine.steps import TOO_LATE
from rafterd.kv_service.router_errors import NO_LEADER
from tests.daemon.lock_bench import CLIENTS, ThreeGroupBench
from tests.daemon.router_bench import TIMEOUT_SECONDS, leading, only
from tests.daemon.script_bench import COUNT, SLOW_COUNT, evaluating


def test_writes_that_have_waited_long_behind_a_script_are_executed() -> None:
    bench = evaluating(SLOW_COUNT)
    bench.send("script", COUNT)
    bench.send("plain", "INCR k")
    bench.wait(4.1)
    assert bench.settle() == {"long": 1, "script": 2, "plain": 3}
    bench.check_follower()


def test_commands_wait_while_keepalives_come_and_then_for_the_timeout() -> None:
    bench = leading()
    slots = [bench.send("GET a"), bench.send("GET a"), bench.submit("INCR b")]
    first = bench.taken()[0].request
    for _ in range(110):
        bench.piece(first, 1, [], is_last=False)
        bench.tick(0.1)
    bench.tick(TIMEOUT_SECONDS - 0.2)
    assert all(slot.waiting for slot in slots)
    bench.tick(0.2)
    assert [slot.replies for slot in slots] == [[NO_LEADER]] * 3


def test_a_leader_is_told_not_to_refuse_a_write_that_waits() -> None:
    bench = leading()
    bench.send("INCR a")
    assert only(bench.taken()).request.left_ms > 86_400_000


@pytest.mark.slow
def test_waiters_get_a_lock_in_their_order_however_long_it_lasts() -> None:
    bench = ThreeGroupBench()
    bench.lock(7, "b")
    first = bench.transact([b"INCR", b"b"], [b"INCR", b"c"])
    bench.wait(1.5)
    second = bench.transact([b"INCR", b"b"], [b"INCR", b"c"])
    bench.wait(1.2)
    bench.send_step("FINISH 7 0")
    assert [bench.results(first), bench.results(second)] == [[1, 1], [2, 2]]


TRANSACTIONS = pytest.mark.parametrize(
    ("command", "reply"),
    [
        ([b"MSET", b"b", b"1", b"c", b"1"], "+OK"),
        ([b"EVAL", b"redis.call('SET', 'c', 1) return 1", b"2", b"b", b"c"], 1),
    ],
    ids=["static", "interactive"],
)


@pytest.mark.slow
@TRANSACTIONS
def test_a_transaction_waits_beyond_the_timeout_for_a_lock_with_a_lease(command, reply) -> None:
    bench = ThreeGroupBench()
    bench.lock(7, "b")
    slot = bench.transact(command)
    bench.wait(8.0)
    bench.send_step("FINISH 7 0")
    assert bench.results(slot) == [reply]


@pytest.mark.slow
@TRANSACTIONS
def test_a_wait_for_a_lock_in_doubt_ends_after_about_the_timeout(command, reply) -> None:
    bench = ThreeGroupBench()
    bench.lock_in_doubt(7, "b")
    slot = bench.transact(command)
    bench.wait(4.3)
    assert slot.replies == [TOO_LATE]
    bench.send_step("FINISH 7 0")
    bench.wait(1.0)
    assert bench.results(bench.send("GET c", group=2)) == [None]
    assert bench.results(bench.transact(command)) == [reply]


@pytest.mark.slow
def test_calls_on_a_large_value_need_no_round_trips() -> None:
    bench = ThreeGroupBench()
    bench.shards[CLIENTS, 0].coordinator.environment.buggify = lambda _name: False
    bench.results(bench.send("RPUSH b" + " x" * 1000))
    source = b"for _ = 1, 300 do redis.call('RPUSH', 'b', redis.call('INCR', 'c')) end return 1"
    slot = bench.transact([b"EVAL", source, b"2", b"b", b"c"])
    bench.wait(1.0)  # fifty round trips
    assert slot.replies == [1]
    assert bench.results(bench.send("RPOP b")) == [b"300"]
