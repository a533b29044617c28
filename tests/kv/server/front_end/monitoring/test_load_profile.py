"""Profiles find the busiest labels with few samples and bounded memory."""

import tracemalloc

import pytest

from rafter_kv.server.front_end.monitoring.load_profile import LoadProfile, Ranking


def test_few_samples_estimate_a_periodic_load_and_miss_no_slow_command() -> None:
    profile = LoadProfile(0.0, 1.0, True)
    weights = [profile.weigh(5) for _ in range(100_000)]
    assert sum(map(bool, weights)) < 5000
    assert sum(weights[::2]) == pytest.approx(50_000, rel=0.1)
    assert [profile.weigh(10_000) for _ in range(3)] == [1, 1, 1]
    assert profile.report(1.0)[b"calls"] == 100_003


def test_the_slowest_and_the_most_frequent_outlast_many_others_in_bounded_memory() -> None:
    ranking = Ranking()
    ranking.add(("slow",), 1, 9000)
    ranking.add(("frequent",), 9000, 1)
    tracemalloc.start()
    try:
        for number in range(20_000):
            ranking.add((number,), 2, 2)
        assert tracemalloc.get_traced_memory()[1] < 1 << 20
    finally:
        tracemalloc.stop()
    assert ranking.rows()[0] == ["slow", 1, 9000]
    assert ["frequent", 9000, 1] in ranking.rows()
