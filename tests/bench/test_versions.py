"""The comparison of two versions tells which one takes more CPU."""

from __future__ import annotations

from pathlib import Path

import pytest

from bench import versions
from bench.compare.rafter_members import SEVERAL_GROUPS, running_rafter


@pytest.mark.long
def test_the_ratio_divides_the_cpu_of_the_second_version_by_the_first(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    with (
        running_rafter(tmp_path / "one", SEVERAL_GROUPS, nodes=1) as one,
        running_rafter(tmp_path / "other", SEVERAL_GROUPS, nodes=1) as other,
    ):
        seconds = {one.pids()[0]: iter(range(0, 99, 2)), other.pids()[0]: iter(range(0, 99, 3))}
        monkeypatch.setattr(versions, "cpu_time", lambda pids: next(seconds[pids[0]]))
        assert versions.ratio(one, other, versions.COMMANDS["HSET"], size=2, turns=3) == 1.5
        with pytest.raises(ValueError, match="WRONGTYPE"):
            versions.ratio(one, other, (b"GET", b"hash:%d"), size=1, turns=1)
