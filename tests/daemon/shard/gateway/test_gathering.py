"""A gateway lets the clients that it has just answered join the next wave, for a short time."""

from __future__ import annotations

from rafterd.shard.gateway.gathering import COMMANDS_MAX, POLLS_MAX, RETURN_SECONDS, GatheringWaves
from tests.daemon.multiraft.routing.waves_kit import Bench


def answered(sent: str, waiting: str = "") -> Bench:
    """Return a gateway whose wave was answered just now. Each letter is a client's command."""
    bench = Bench(GatheringWaves)
    bench.round(*sent)
    bench.round(*waiting)
    bench.router.newest_answered = bench.router.newest_ticket
    assert bench.round() == [[*sent]]
    bench.router.sent.clear()
    return bench


def test_the_clients_of_the_last_wave_leave_with_those_that_waited() -> None:
    bench = answered("ab", waiting="cd")
    assert bench.round() == bench.round("a") == []
    assert bench.round("b") == [[*"cdab"]]


def test_a_single_client_never_waits() -> None:
    assert answered("a").round("a") == [["a"]]


def test_clients_that_do_not_return_delay_the_others_by_a_few_rounds_and_no_timer() -> None:
    bench = answered("ab", waiting="c")
    asked, timers = bench.scheduler.rounds_asked, [*bench.scheduler.timers]
    assert not any(bench.round() for _ in range(POLLS_MAX))
    assert (bench.scheduler.rounds_asked, bench.scheduler.timers) == (asked + POLLS_MAX, timers)
    assert bench.round() == [["c"]]


def test_a_gateway_without_commands_does_not_poll() -> None:
    bench = answered("ab")
    asked = bench.scheduler.rounds_asked
    bench.round()
    assert bench.scheduler.rounds_asked == asked


def test_a_command_that_comes_after_a_pause_leaves_at_once() -> None:
    bench = answered("ab")
    bench.now_seconds += RETURN_SECONDS
    assert bench.round("a") == [["a"]]


def test_a_large_wave_waits_for_nobody() -> None:
    waiting = "b" * COMMANDS_MAX
    assert answered("a" * 1000, waiting).round() == [[*waiting]]
