"""The build fits the machine."""

import os

import pytest

from compiling.toolchain import parallel_jobs


@pytest.mark.parametrize(
    ("own", "files", "jobs"),
    [
        ("0::/", {"memory.max": "max", "cpu.max": "max 100000"}, 64),
        ("0::/", {"memory.max": 2 << 30}, 4),
        ("0::/", {"memory.max": 100 << 20}, 1),
        ("0::/", {"cpu.max": "250000 100000"}, 3),
        ("0::/a/b", {"a/cpu.max": "200000 100000", "a/b/cpu.max": "max 100000"}, 2),
        ("0::/a/b", {"a/b/memory.high": 3 << 30}, 6),
        ("3:memory:/pod", {"memory/memory.limit_in_bytes": 1 << 30}, 2),
        ("2:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": 5000, "cpu/cpu.cfs_period_us": 1000}, 5),
        ("2:cpu,cpuacct:/", {"cpu/cpu.cfs_quota_us": -1, "cpu/cpu.cfs_period_us": 1000}, 64),
    ],
)
def test_no_more_compilers_run_than_the_cgroups_allow(tmp_path, monkeypatch, own, files, jobs):
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64))
    monkeypatch.setattr(os, "sysconf", lambda _: 1 << 20)
    files = {f"sys/fs/cgroup/{name}": text for name, text in files.items()}
    for name, text in {"proc/self/cgroup": own, **files}.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    assert parallel_jobs(tmp_path) == jobs
