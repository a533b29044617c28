"""The build fits the machine."""

import os
from pathlib import Path

import pytest

from compiling.toolchain import parallel_jobs


@pytest.mark.parametrize(("limit", "jobs"), [("max", 64), (2 << 30, 4), (100 << 20, 1)])
def test_no_more_compilers_run_than_the_memory_holds(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, limit: object, jobs: int
) -> None:
    monkeypatch.setattr(os, "sched_getaffinity", lambda _: range(64))
    monkeypatch.setattr(os, "sysconf", lambda _: 1 << 20)
    (tmp_path / "memory.max").write_text(f"{limit}\n")
    assert parallel_jobs(tmp_path) == jobs
