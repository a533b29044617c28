"""Which files an archive has, and which it does not need any more."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.tools.archive.archive_folder import chunk_name, copy_name, is_archive_name
from rafter_kv.tools.archive.retention import remove_unfinished
from tests.kv.tools.cli.logged_cluster import opened

COPIES_MS = (1_000, 4_000, 7_000)
PIECES_MS = (2_000, 3_000, 5_000, 8_000)


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    for moment_ms in PIECES_MS:
        (tmp_path / chunk_name(moment_ms)).touch()
    for moment_ms in COPIES_MS:
        for group in (1, 12):
            (tmp_path / copy_name(moment_ms, group)).touch()
    return tmp_path


def test_names_contain_the_restore_point_and_the_group() -> None:
    assert chunk_name(1_797_777_000_007) == "rafter-20261220T143000.007Z.log"
    assert copy_name(1_797_777_000_120, 12) == "rafter-20261220T143000.120Z-12.copy"


def test_a_restore_point_uses_earlier_copies_and_the_chunks_between(directory: Path) -> None:
    for name in ("rafter-20261220T030000Z.backup", "rafter-20269920T143000.007Z.log", "other"):
        (directory / name).touch()
    folder = opened(directory)
    assert (folder.newest_copies_ms, folder.newest_chunk_ms, folder.last_ms) == (
        7_000,
        8_000,
        8_000,
    )
    assert folder.copies[7_000] == {1: copy_name(7_000, 1), 12: copy_name(7_000, 12)}
    assert folder.copies_before(5_000) == [4_000, 1_000]
    assert folder.chunks_between(1_000, 5_000) == [*map(chunk_name, (2_000, 3_000, 5_000))]


def test_old_files_are_removed_in_an_order_that_keeps_the_rest_restorable(
    directory: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    folder = opened(directory)
    removed: list[str] = []
    monkeypatch.setattr(folder.store, "remove", removed.append)
    folder.remove(1_000)
    assert removed[:2] == [chunk_name(3_000), chunk_name(2_000)]
    assert {*removed[2:]} == {copy_name(1_000, 1), copy_name(1_000, 12)}
    assert folder.points() == {4_000: [5_000], 7_000: [8_000]}


def test_leftovers_of_a_killed_archiver_are_removed(directory: Path) -> None:
    left, others = directory / f"{chunk_name(9_000)}.partial", directory / "rafter-x.partial"
    left.touch()
    others.touch()
    remove_unfinished(opened(directory).store, is_archive_name)
    assert not left.exists()
    assert others.exists()
