"""Programs that find their node through Sentinel. bench/failover.py measures how fast."""

import signal
from pathlib import Path

import pytest

from tests.programs.failover import missing_programs, running_drill


def test_sentinel_clients_survive_a_killed_and_a_frozen_master(tmp_path: Path) -> None:
    if missing := missing_programs():
        pytest.skip(f"not installed: {', '.join(missing)}")
    with running_drill(tmp_path, groups=3) as drill:
        killed = drill.master()
        drill.fail(killed, signal.SIGKILL)
        killed.kill()
        killed.start()
        killed.wait_ready()
        # The worker needs a dozen timeouts to leave a frozen node: `make bench-failover` waits.
        del drill.programs["Celery results"]
        drill.fail(drill.master(), signal.SIGSTOP)
    for name, progress in drill.programs.items():
        assert progress.numbers == sorted(set(progress.numbers)), f"{name} lost a write"
