"""The emulation, the verdict and the plot of `python -m bench cores`."""

import os
import shutil
import subprocess
import sys
from pathlib import Path
from xml.etree import ElementTree as ET

import pytest

from bench.cores.__main__ import needed_slowdown, slower_when_spread, table
from bench.cores.plot import plot
from bench.cores.running import LAYOUTS, LOADS, Result, emulation, running_servers

BUSY_LOOP = """
import os, select, time
poller, real, began, cpu = select.epoll(), sum(os.times()[:2]), time.monotonic(), time.thread_time()
poller.poll(0)
while time.thread_time() < cpu + 0.8:
    sum(range(200_000))
    poller.poll(0)
print(sum(os.times()[:2]) - real, time.monotonic() - began)
"""


@pytest.mark.skipif(not shutil.which("cc"), reason="a C compiler is not installed")
def test_an_emulated_core_is_saturated_by_a_part_of_a_real_one(tmp_path: Path) -> None:
    """The turns are long, since the clocks also count the CPU time of each sleep."""
    environment = os.environ | emulation(tmp_path, 8)
    output = subprocess.check_output([sys.executable, "-S", "-c", BUSY_LOOP], env=environment)
    real_cpu_seconds, seconds = map(float, output.split())
    assert real_cpu_seconds == pytest.approx(0.1, abs=0.03)
    assert seconds > 0.7


def test_a_machine_with_enough_cores_needs_no_emulation(tmp_path: Path) -> None:
    assert [needed_slowdown(12, cores) for cores in (2, 8, 16, 64)] == [8, 2, 1, 1]
    assert emulation(tmp_path, 1) == {}


def test_the_table_the_plot_and_the_verdict_show_slow_spread_clients() -> None:
    results = {
        ("SET", "3x4", "plain"): Result(4000, 2, 1),
        ("SET", "3x4 spread", "plain"): Result(2000, 3, 1),
        ("SET", "3x4 spread", "cluster"): Result(6000, 12, 1),
    }
    assert slower_when_spread(results) == ["SET of plain clients"]
    runs = {key: [Result(9000, 1, 1), each, Result(500, 1, 1)] for key, each in results.items()}
    assert "| SET, plain | 4.0 (0.5-9.0; 2) | 2.0 (0.5-9.0; 3) |" in table(runs, "")
    image = ET.fromstring(plot({key: each.rate for key, each in results.items()}, "Emulation"))
    assert {"Emulation", "1.0", "0.5", "1.5"} <= {element.text for element in image}


@pytest.mark.long
@pytest.mark.skipif(not shutil.which("redis-benchmark"), reason="redis-benchmark is not installed")
@pytest.mark.parametrize("clients", ["plain", "TLS", "cluster"])
def test_each_kind_of_clients_is_served(tmp_path: Path, clients: str) -> None:
    with running_servers(tmp_path, LAYOUTS["2"], clients, {}) as servers:
        result = servers.measure(LOADS["SET"]._replace(connections=8), 1, 0)
    assert result.rate > 20
