"""Refusals on arrival, in a loop whose iterations take a given time."""

from rafter_kv.server.front_end.refusal_pace import RefusalPace


def sent_by_iteration(count, iteration_seconds):
    pace, timers, sent = RefusalPace(), [], []

    def refuse():
        sent[-1] += 1

    for _ in range(count):
        pace.add(refuse, lambda: len(sent) * iteration_seconds, lambda _, call: timers.append(call))
    while timers:
        sent.append(0)
        timers.pop()()
    return sent


def test_the_loop_looks_for_a_close_before_the_refusal_however_slow_it_is():
    assert sent_by_iteration(1, 0.5) == [0, 1]


def test_a_slow_loop_sends_fewer_refusals_at_a_time_and_loses_none():
    slow, quick = sent_by_iteration(2000, 0.1), sent_by_iteration(2000, 0.01)
    assert sum(slow) == sum(quick) == 2000
    assert 4 * max(slow) < max(quick)
