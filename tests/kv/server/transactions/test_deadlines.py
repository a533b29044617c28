"""A transaction that has not started by its deadline is refused, and never runs."""

from itertools import chain, count, repeat

import pytest

from rafter_kv.data.machine.steps import ABORTED, DECIDE, TOO_LATE
from rafter_kv.server.dispatch.splitter import ARGUMENTS_PER_PART_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource
from rafter_kv.server.front_end.in_flight.transaction import Transaction
from rafter_kv.server.transactions.deadlines import Deadlines
from tests.kv.server.transactions.kit import Line, connected, crowd, script, stalled

WRITES: list[Line] = [
    "MSET a 1 b 1",
    script("redis.call('incr', 'a') return redis.call('incr', 'b')", "a b"),
]


@pytest.mark.parametrize("line", WRITES)
def test_time_in_the_queue_and_behind_locks_counts(line: Line) -> None:
    with crowd() as clients:
        deadlines = clients[0].front.coordinator.deadlines
        with stalled(clients[0]):
            for client in clients:
                client.post(line)
            later = deadlines.now_seconds() + deadlines.timeout_seconds
            deadlines.now_seconds = lambda: later
        replies = [each.replies(1)[0] for each in clients]
        assert replies[1:] == [TOO_LATE] * 4
        assert clients[0].run("GET b") == (None if replies[0] == TOO_LATE else b"1")


@pytest.mark.parametrize("line", WRITES)
def test_all_attempts_share_one_deadline(line: Line) -> None:
    with connected() as client:
        client.front.coordinator.deadlines.now_seconds = count(1, 0.05).__next__
        client.lanes.refusals[DECIDE] = [ABORTED] * 100
        assert client.pipeline(line, "DBSIZE") == [TOO_LATE, 0]
        assert 2 < len(client.requests(DECIDE)) < 100


def test_a_long_script_finishes_and_those_that_it_delays_are_refused() -> None:
    slow = script("redis.log(1, 'five seconds') return redis.call('incr', 'a')", "a b")
    with crowd() as clients:
        front = clients[0].front
        front.coordinator.deadlines.now_seconds = lambda: 1.0 + 5 * len(front.script_log)
        with stalled(clients[0]):
            for client, line in zip(clients, (WRITES[1], slow, WRITES[1]), strict=False):
                client.post(line)
        assert [each.replies(1)[0] for each in clients[:3]] == [TOO_LATE, 1, TOO_LATE]
        assert clients[0].run("MGET a b") == [b"1", None]


@pytest.mark.parametrize(("pairs", "reply"), [(1, TOO_LATE), (ARGUMENTS_PER_PART_MAX, "+OK")])
def test_the_time_for_dividing_a_large_command_does_not_count(pairs: int, reply: str) -> None:
    with connected() as client:
        client.front.coordinator.deadlines.now_seconds = chain([1.0], repeat(9.0)).__next__
        assert client.run("MSET" + " a 1 b 1" * pairs) == reply


@pytest.mark.parametrize(
    ("has_commits", "is_interactive", "timeouts"),
    [(True, False, 16), (False, True, 3), (False, False, 0)],
)
def test_a_bulk_load_gets_a_bounded_number_of_timeouts(has_commits, is_interactive, timeouts):
    now, transaction = [0.0], Transaction(CommandSource(False), [])
    deadlines, transaction.source.is_loading = Deadlines(lambda: now[0], 4.0), True
    deadlines.start(transaction)
    for seconds in range(1, 100):
        now[0] = float(seconds)
        if has_commits:
            deadlines.committed_seconds = now[0]
        deadlines.renew_after_waiting(transaction, is_interactive)
    assert transaction.deadline_seconds == 4.0 * (1 + timeouts)


def test_running_renews_a_deadline_eight_times() -> None:
    deadlines = Deadlines(count(1.0).__next__, 4.0)
    transaction = Transaction(CommandSource(False), [])
    for renewals in range(1, 20):
        deadlines.renew_after_running(transaction, renewals)
    assert transaction.deadline_seconds == 8 + 4.0
