"""What a router reports about the connections that wait in it."""

import pytest

from rafter_kv.server.front_end.monitoring.wait_survey import COMMANDS_MAX, WaitSurvey
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafterd.multiraft.routing.batch_forming import BATCH_COMMANDS_MAX
from tests.daemon.fakes import FakeConnection
from tests.daemon.router_bench import RouterBench, leading, only


def reason(bench, connection, own=WaitReason.COMMAND):
    return WaitSurvey([bench.router.report_waits]).reason_of(connection, [own])


def test_a_command_waits_for_an_election_and_then_for_the_leader():
    bench = RouterBench()
    bench.send("SET a 1")
    assert reason(bench, bench.connection) is WaitReason.NO_LEADER
    bench.lead(2, 5)
    bench.tick()
    assert reason(bench, bench.connection) is WaitReason.LEADER


def test_long_work_is_named_instead_of_the_queue_and_the_window_that_it_fills():
    bench, other = leading(), FakeConnection()
    bench.send("SET a 1")
    request = only(bench.taken()).request
    bench.submit("SET b 1", connection=other)
    assert reason(bench, other) is WaitReason.QUEUE
    assert reason(bench, other, WaitReason.WINDOW) is WaitReason.WINDOW
    bench.piece(request, 0, [], is_last=False)
    assert reason(bench, other, WaitReason.WINDOW) is WaitReason.LONG_COMMAND
    bench.now_seconds += 0.3
    assert reason(bench, other) is WaitReason.QUEUE


@pytest.mark.slow
def test_a_standing_queue_is_overload_until_one_command_stops_the_answers():
    bench = leading()
    bench.send(*["SET a 1"] * (6 * BATCH_COMMANDS_MAX))
    first, second = bench.taken()
    bench.reply(first.request)
    assert reason(bench, bench.connection) is WaitReason.QUEUE
    for expected in (WaitReason.OVERLOAD, WaitReason.LONG_COMMAND):
        bench.now_seconds += 0.3
        bench.piece(second.request, 0, [], is_last=False)
        assert reason(bench, bench.connection) is expected


@pytest.mark.slow
def test_the_end_of_a_long_queue_gets_its_reason_without_being_visited():
    bench, last = RouterBench(), FakeConnection()
    for _ in range(COMMANDS_MAX + 10):
        bench.submit("GET a")
    bench.submit("GET a", connection=last)
    assert WaitSurvey([bench.router.report_waits]).cost == COMMANDS_MAX
    assert reason(bench, last) is WaitReason.NO_LEADER
    blocked = WaitReason.BLOCKING_COMMAND
    assert reason(bench, FakeConnection(), blocked) is blocked
