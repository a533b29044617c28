"""Free CPU time and memory, read from files that the tests write."""

from pathlib import Path

import pytest

from rafterd.multiraft.engine.resources import Resources, resources_under

STAT = (
    "cpu  9 9 9 9999 9\ncpu0 1 1 1 {0}00 0\ncpu1 1 1 1 0 {0}00\ncpu2 1 1 1 0 0\ncpu3 1 1 1 {0}00 0"
)
V1 = {"proc/self/cgroup": "2:memory:/a\n1:cpu,cpuacct:/a\n"}
V2 = {"proc/self/cgroup": "0::/a/b\n"}


def read(root: Path, files: dict[str, str], seconds: int = 0) -> Resources:
    for name, text in files.items():
        path = root / (name if name.startswith("proc") else f"sys/fs/cgroup/{name}")
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text.format(seconds))
    return resources_under(root, {0, 1, 2}, seconds)


@pytest.mark.parametrize(
    ("files", "cores"),
    [
        ({}, 2),
        (V2 | {"a/cpu.max": "150000 100000\n", "a/cpu.stat": "usage_usec {}000000\n"}, 0.5),
        (
            V1
            | {
                "cpu/a/cpu.cfs_quota_us": "125\n",
                "cpu/a/cpu.cfs_period_us": "100\n",
                "cpuacct/a/cpuacct.usage": "{}000000000\n",
            },
            0.25,
        ),
        (V2 | {"proc/stat": "", "cpu.max": "max 100", "cpu.stat": "usage_usec {}0000000000"}, 0),
    ],
)
def test_the_tightest_of_affinity_and_quotas_counts(
    tmp_path: Path, files: dict[str, str], cores: float
) -> None:
    before, after = (read(tmp_path, {"proc/stat": STAT} | files, seconds) for seconds in (5, 15))
    assert after.free_cores(before, 10) == cores


@pytest.mark.parametrize(
    ("files", "free"),
    [
        (V2 | {"a/memory.max": "max\n"}, 4096),
        (
            V2
            | {
                "a/memory.max": "900",
                "a/memory.current": "800",
                "a/memory.stat": "inactive_file 50",
            },
            150,
        ),
        (V1 | {"memory/memory.limit_in_bytes": "900", "memory/memory.usage_in_bytes": "700"}, 200),
        (V2 | {"a/memory.max": "900", "a/memory.high": "850", "a/memory.current": "800"}, 50),
        ({"proc/meminfo": ""}, None),
    ],
)
def test_available_memory_includes_the_page_cache_and_respects_cgroups(
    tmp_path: Path, files: dict[str, str], free: int | None
) -> None:
    assert read(tmp_path, {"proc/meminfo": "MemAvailable:   4 kB\n"} | files).memory_bytes == free
