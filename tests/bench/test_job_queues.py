"""The job queue benchmark runs real workers, and compares servers round by round."""

from pathlib import Path

import pytest

from bench.job_queues import LIBRARIES, JobQueue, parse_options, summarize
from tests.cluster.kit import running_cluster
from tests.programs.environment import node_with


def test_ratios_compare_the_same_round() -> None:
    figures = summarize("queue", {"Redis": [100, 400, 200], "groups=1": [50, 200, 20]})
    assert [figure.value for figure in figures] == [200, 50, 0.5]


def test_options_override_the_defaults_of_the_kill_check() -> None:
    options = parse_options(["--kill", "--jobs", "50"])
    assert (options.nodes, options.groups, options.jobs) == (3, [8], 50)


@pytest.mark.long
@pytest.mark.parametrize("library", LIBRARIES)
def test_workers_complete_a_queue_that_was_topped_up(library: str, tmp_path: Path) -> None:
    if library == "bullmq":
        node_with(library)
    with running_cluster(tmp_path, 1, groups=1) as cluster:
        queue = JobQueue(LIBRARIES[library], cluster[1].client_port, tmp_path)
        queue.fill(5, seconds=60)
        queue.fill(20, seconds=60)
        assert queue.rate(20, workers=2, seconds=60) > 0
        assert queue.completed() == 20
