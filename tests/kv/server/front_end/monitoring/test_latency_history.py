import time

import pytest

from rafter_kv.server.front_end.monitoring.latency_history import SAMPLES_MAX, LatencyHistory


@pytest.mark.interpreted
def test_a_second_has_one_sample_and_its_longest_time(monkeypatch: pytest.MonkeyPatch) -> None:
    now_seconds = 100.0
    monkeypatch.setattr(time, "time", lambda: now_seconds)
    history = LatencyHistory()
    for milliseconds in (5, 9, 7):
        history.add(b"command", milliseconds)
    now_seconds = 101.2
    history.add(b"command", 3)
    assert history.listed() == [(b"command", 9, [(100, 9), (101, 3)])]


@pytest.mark.interpreted
def test_old_samples_are_dropped_and_the_maximum_stays(monkeypatch: pytest.MonkeyPatch) -> None:
    now_seconds = 0.0
    monkeypatch.setattr(time, "time", lambda: now_seconds)
    history = LatencyHistory()
    for second in range(SAMPLES_MAX + 10):
        now_seconds = float(second)
        history.add(b"command", 1000 - second)
    ((_, longest, samples),) = history.listed()
    assert longest == 1000
    assert len(samples) == SAMPLES_MAX
    assert samples[0] == (10, 990)


def test_events_are_forgotten_one_by_one_or_all() -> None:
    history = LatencyHistory()
    for event in (b"a", b"b", b"c"):
        history.add(event, 1)
    assert history.forget([b"a", b"x"]) == [b"a"]
    assert history.forget([]) == [b"b", b"c"]
    assert history.listed() == []
