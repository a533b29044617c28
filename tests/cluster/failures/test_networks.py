"""Nodes on hosts in network namespaces, under the faults that loopback hides."""

import subprocess
import sys
from pathlib import Path

import pytest

from tests.networks.faults import FAULTS
from tests.networks.hosts import UNSHARE, own_namespaces, why_no_hosts

SECONDS = 500


@pytest.mark.long
@pytest.mark.timeout(SECONDS + 30)
@pytest.mark.parametrize(
    "fault",
    [pytest.param(x, marks=pytest.mark.alone) if x == "narrow_link" else x for x in FAULTS],
)
def test_a_cluster_serves_and_stays_consistent_through(fault: str, tmp_path: Path) -> None:
    if reason := why_no_hosts():
        pytest.skip(reason)
    program = [sys.executable, "-m", "tests.networks.faults", fault, str(tmp_path)]
    done = subprocess.run(
        [*UNSHARE, *program, *own_namespaces()], cwd=Path(__file__).parents[3], timeout=SECONDS
    )
    assert done.returncode == 0, f"see the output, and the logs in {tmp_path}"
