import pytest

from bench.idle_workers import jobs_per_second, on_slow_disk


@pytest.mark.long
def test_all_jobs_arrive_and_each_waits_for_the_slow_disk() -> None:
    with on_slow_disk(None, 0.05) as node:
        assert 0 < jobs_per_second(node.client_port, 2, 4) < 1 / 0.05
