"""A locked key delays only the connections that touch it."""

import pytest

from rafter_kv.data.machine.steps import TOO_LATE
from rafter_kv.data.script_requests import RECALL
from rafterd.kv_service.router_errors import UNKNOWN_OUTCOME
from rafterd.multiraft.routing.requests import BRIEF_LOCK, ReplyStatus, Request
from tests.daemon.fakes import FakeConnection
from tests.daemon.lock_bench import LockBench
from tests.daemon.router_bench import TIMEOUT_SECONDS, RouterBench, Sent, leading, only


@pytest.mark.slow
def test_others_in_the_same_batch_go_on_while_a_connection_waits_in_order() -> None:
    bench, own = LockBench(), FakeConnection()
    bench.lock(7, "k")
    waiting = bench.send("INCR k", "APPEND log a", by=own)
    assert bench.results(bench.send("APPEND log b", "GET log")) == [1, b"b"]
    later = bench.send("APPEND log c", "GET log", by=own)
    assert bench.results(bench.send("GET log")) == [b"b"]
    bench.send_step("FINISH 7 1")
    assert bench.results(waiting) + bench.results(later) == [11, 2, 3, b"bac"]
    bench.wait(0.3)
    assert not bench.router._routes[1].diverted


def test_connections_that_wait_for_different_locks_do_not_wait_for_each_other() -> None:
    bench = LockBench()
    bench.lock(7, "a")
    bench.lock(9, "b")
    first, second = bench.send("INCR a"), bench.send("INCR b")
    bench.wait(0.1)
    bench.send_step("FINISH 9 1")
    assert bench.results(second) == [11]
    assert first.waiting


@pytest.mark.slow
def test_commands_wait_beyond_the_timeout_for_a_lock_whose_lease_is_renewed() -> None:
    bench = LockBench()
    bench.lock(7, "k")
    write = bench.send("INCR k", "SET other 1")
    bench.wait(3.0)
    bench.send_step("FINISH 7 1")
    assert bench.results(write) == [11, "+OK"]


@pytest.mark.slow
def test_a_lock_in_doubt_is_named_as_the_cause_and_nothing_is_executed() -> None:
    bench = LockBench()
    bench.lock_in_doubt(7, "k")
    write, read = bench.send("INCR k", "SET other 1"), bench.send("GET k")
    assert bench.results(write) + bench.results(read) == [TOO_LATE] * 3
    bench.send_step("FINISH 7 1")
    assert bench.results(bench.send("GET k", "GET other")) == [b"10", None]


def report(bench: RouterBench, request: Request) -> None:
    bench.reply(request, ReplyStatus.BLOCKED, [[]])
    assert only(bench.round()).commands[0][0] == RECALL


def hand_back(bench: RouterBench, request: Request) -> list[Sent]:
    bench.reply(request, ReplyStatus.RECALLED, [[0, BRIEF_LOCK]])
    return bench.round()


def test_nothing_follows_a_batch_that_is_being_recalled() -> None:
    bench = leading()
    bench.send("INCR k")
    request = only(bench.taken()).request
    report(bench, request)
    bench.send("GET other")
    assert bench.taken() == []
    sent = hand_back(bench, request)
    assert [(each.request.detour, each.commands[0][0]) for each in sent] == [
        (1, b"INCR"),
        (1, b"GET"),
    ]


def test_a_batch_that_may_have_been_executed_keeps_its_session_and_sequence() -> None:
    bench = leading()
    bench.send("INCR k")
    first = only(bench.taken())
    bench.lead(3, 6)
    request = only(bench.tick()).request
    report(bench, request)
    again = only(hand_back(bench, request))
    assert again.request.detour
    assert again.names == first.names
    bench.send("INCR other", connection=FakeConnection())
    other = only(bench.taken()).request
    assert (other.detour, other.batch.sequence) == (0, 1)
    assert other.batch.session != request.batch.session


def test_a_connection_stays_behind_its_write_that_has_timed_out_on_a_detour() -> None:
    bench = leading()
    slot = bench.send("INCR k")
    request = only(bench.taken()).request
    report(bench, request)
    hand_back(bench, request)
    bench.tick(TIMEOUT_SECONDS)
    assert slot.replies == [UNKNOWN_OUTCOME]
    bench.tick(60)
    for detour in (1, 0):
        bench.send("SET other 1")
        request = only(bench.taken()).request
        assert request.detour == detour
        bench.reply(request)
