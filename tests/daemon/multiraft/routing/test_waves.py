"""Batches of all groups leave together, and no group waits for long."""

from __future__ import annotations

from rafterd.multiraft.routing.waves import WAIT_SECONDS_MAX
from tests.daemon.multiraft.routing.waves_kit import Bench


def test_commands_of_all_groups_that_come_while_a_wave_is_in_flight_leave_together() -> None:
    bench = Bench()
    assert bench.round("a") == [["a"]]
    assert bench.round("b") == [["a"]]
    assert bench.round("c") == [["a"]]
    bench.router.newest_answered = 101
    # The clients get their replies first.
    assert bench.round() == [["a"]]
    assert bench.scheduler.rounds_asked == 1
    assert bench.round("a") == [["a"], ["b", "c", "a"]]


def test_commands_triggered_by_a_reply_leave_in_the_next_round() -> None:
    bench = Bench()
    bench.round("hold")
    bench.router.newest_answered = 101
    assert bench.round("decide") == [["hold"]]
    assert (bench.scheduler.rounds_asked, bench.scheduler.timers) == (1, [])
    assert bench.round() == [["hold"], ["decide"]]


def test_an_answer_to_an_earlier_wave_does_not_begin_the_next() -> None:
    bench = Bench()
    bench.round("slow", "quick")
    bench.router.newest_answered = 102
    bench.round()
    assert bench.round("quick") == [["slow", "quick"], ["quick"]]
    bench.router.newest_answered = 102  # the slow group's, whose ticket is 101
    bench.round("other")
    assert bench.round() == [["slow", "quick"], ["quick"]]


def test_a_silent_group_delays_the_others_only_up_to_the_limit() -> None:
    bench = Bench()
    bench.round("stuck")
    bench.now_seconds += WAIT_SECONDS_MAX / 2
    assert bench.round("a") == [["stuck"]]
    assert bench.round("b") == [["stuck"]]
    ((seconds, patience_ended),) = bench.scheduler.timers
    assert seconds == WAIT_SECONDS_MAX / 2
    bench.now_seconds += seconds
    patience_ended()
    assert bench.scheduler.rounds_asked == 1
    assert bench.round() == [["stuck"], ["a", "b"]]


def test_nobody_waits_for_batches_that_finish_transactions() -> None:
    bench = Bench()
    bench.round("finish")
    assert bench.round("a", "finish") == [["finish"], ["a", "finish"]]
    assert bench.round("b") == [["finish"], ["a", "finish"]]


def test_a_round_that_forms_no_batch_begins_no_wave() -> None:
    bench = Bench()
    bench.round()
    assert bench.round("a") == [["a"]]
    assert not bench.scheduler.timers
