"""A transaction that has not started by its deadline is refused, and never runs."""

from itertools import count

import pytest

from rafter_kv.data.machine.steps import ABORTED, DECIDE, TOO_LATE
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
