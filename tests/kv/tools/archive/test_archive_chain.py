"""Folders in which the files of two histories alternate, as earlier versions allowed."""

from __future__ import annotations

import shutil
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.tools.archive import archiver as archiver_module
from rafter_kv.tools.archive.archive_check import ArchiveCheck
from rafter_kv.tools.archive.archive_file import ChunkHeader
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.blocks import BackupError
from tests.kv.tools.archive.archives import HOUR_MS, archiving, names_of_marks, restored
from tests.kv.tools.cli.logged_cluster import LoggedCluster, opened


def older_header(*values: Any, previous: bytes, copies_ms: int, **named: Any) -> ChunkHeader:
    return ChunkHeader(*values, **named)


@pytest.mark.parametrize(
    ("is_clone", "is_older"), [(False, True), (True, True), (True, False)], ids=str
)
def test_each_restore_point_has_the_keys_of_one_cluster_or_is_refused(
    cluster: LoggedCluster,
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    is_clone: bool,
    is_older: bool,
) -> None:
    (own := tmp_path / "own").mkdir()
    expected: dict[int, dict[int, int]] = {}

    def archive(source: LoggedCluster, directory: Path, line: bytes) -> None:
        source.now_ms = max(cluster.now_ms, other.now_ms) + 10
        source.write(1, line)
        with archiving(source, directory) as archiver, monkeypatch.context() as patch:
            if is_older:
                patch.setattr(archiver_module, "ChunkHeader", older_header)
                patch.setattr(ArchiveFolder, "basis", lambda *_: b"")
            written = archiver.step()
        assert written is not None
        expected[written.moment_ms] = source.expected(names_of_marks(source)[-1])

    with LoggedCluster() as other:
        archive(cluster, own, b"SET a 1")
        if is_clone:
            shutil.copytree(own, foreign := tmp_path / "foreign")
            other.write(1, b"SET a 1")
            for group in other.groups.values():
                group.write(other.now_ms, [[b"RAFTER.MARK", names_of_marks(cluster)[0]]])
                group.term += is_older  # older files have only the terms to tell them apart
        else:
            (foreign := tmp_path / "foreign").mkdir()
            other.incarnation = "00000000000000bb"
        for number in range(3):
            other.now_ms += HOUR_MS * (number == 1)
            archive(other, foreign, b"RPUSH foreign 1")
            cluster.now_ms = other.now_ms
            monkeypatch.setattr("tests.kv.tools.archive.archives.HOUR_MS", 9 * HOUR_MS)
            archive(cluster, own, b"RPUSH own 1")
            monkeypatch.setattr("tests.kv.tools.archive.archives.HOUR_MS", HOUR_MS)
    shutil.copytree(foreign, own, dirs_exist_ok=True)
    assert {moment_ms: restored(own, moment_ms) for moment_ms in expected} == expected
    stretches = ArchiveCheck(opened(own)).stretches()
    assert [(each.moments, each.is_lost) for each in stretches] == [(7, False)]

    # A chunk of the other history does not stand in for a lost one.
    moments = [*expected]
    (own / opened(own).chunks[moments[2]]).unlink()
    with pytest.raises(BackupError):
        restored(own, moments[-1])
    assert [*ArchiveCheck(opened(own)).stretches()][-1].is_lost
