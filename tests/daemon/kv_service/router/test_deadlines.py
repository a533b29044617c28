"""Routers and leaders keep the deadlines of requests, and waiters keep their positions."""

from rafter_kv.data.machine.steps import NOT_STARTED, TOO_LATE
from rafterd.multiraft.routing.requests import Reply, ReplyStatus
from tests.daemon.fakes import FakeConnection
from tests.daemon.lock_bench import CLIENTS, ThreeGroupBench
from tests.daemon.router_bench import leading
from tests.daemon.script_bench import COUNT, SLOW_COUNT, ScriptBench, evaluating


def test_a_write_that_has_waited_too_long_behind_a_script_is_refused() -> None:
    bench = evaluating(SLOW_COUNT)
    bench.send("script", COUNT)
    bench.send("plain", "INCR k")
    bench.wait(4.1)
    bench.send("in time", "INCR k")
    assert bench.settle() == {"long": 1, "script": NOT_STARTED, "plain": NOT_STARTED, "in time": 2}
    bench.check_follower()


def test_a_backlog_of_overdue_scripts_is_refused_in_one_entry():
    bench = evaluating(SLOW_COUNT)
    first = bench.node.last_index
    for number in range(20):
        bench.send(f"read {number}", "GET k", sequence=0)
        bench.send(f"script {number}", COUNT)
    bench.wait(4.1)
    answers = bench.settle()
    assert all(answers[f"script {number}"] == NOT_STARTED for number in range(20))
    assert bench.node.last_index == first + 2  # the first is the long script's
    bench.check_follower()


def test_no_script_of_a_batch_starts_after_the_deadline() -> None:
    bench = ScriptBench()
    bench.send("both", SLOW_COUNT, COUNT)
    bench.turn()
    bench.wait(4.1)
    assert bench.settle() == {"both": NOT_STARTED}
    assert bench.read("GET k") == [b"1"]


def test_keepalives_do_not_extend_the_wait_of_unsent_writes() -> None:
    bench = leading()
    bench.send("INCR a")
    bench.send("INCR a")
    sent, slot = bench.taken(), FakeConnection().slot()
    bench.router.submit(1, [b"INCR", b"b"], True, slot, 0)
    for _ in range(110):
        for each in sent:
            keepalive = Reply(each.request.ticket, 1, ReplyStatus.DONE, 0, [], False, 2, 5)
            bench.router.receive_reply(keepalive)
        bench.now_seconds += 0.1
        bench.router.tick()
    assert slot.replies == [NOT_STARTED]


def test_waiters_get_a_lock_in_their_order_however_long_it_lasts() -> None:
    bench = ThreeGroupBench()
    bench.lock(7, "b")
    first = bench.transact([b"INCR", b"b"], [b"INCR", b"c"])
    bench.wait(1.5)
    second = bench.transact([b"INCR", b"b"], [b"INCR", b"c"])
    bench.wait(1.2)
    bench.send_step("FINISH 7 0")
    assert [bench.results(first), bench.results(second)] == [[1, 1], [2, 2]]


def test_a_lock_wait_ends_before_the_deadline() -> None:
    bench = ThreeGroupBench()
    bench.lock(7, "b")
    slots = [
        bench.transact([b"MSET", b"b", b"1", b"c", b"1"]),
        bench.transact([b"EVAL", b"redis.call('SET', 'c', 1)", b"2", b"b", b"c"]),
    ]
    bench.wait(4.0)
    assert [each.replies for each in slots] == [[TOO_LATE]] * 2
    bench.send_step("FINISH 7 0")
    bench.wait(1.0)
    assert bench.results(bench.send("GET c", group=2)) == [None]


def test_calls_on_a_large_value_need_no_round_trips() -> None:
    bench = ThreeGroupBench()
    bench.shards[CLIENTS, 0].coordinator.environment.buggify = lambda _name: False
    bench.results(bench.send("RPUSH b" + " x" * 1000))
    source = b"for _ = 1, 300 do redis.call('RPUSH', 'b', redis.call('INCR', 'c')) end return 1"
    slot = bench.transact([b"EVAL", source, b"2", b"b", b"c"])
    bench.wait(1.0)  # fifty round trips
    assert slot.replies == [1]
    assert bench.results(bench.send("RPOP b")) == [b"300"]
