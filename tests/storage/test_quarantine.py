"""Damaged files are kept within a size and an age, and repairs are remembered."""

from pathlib import Path

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.quarantine import KEEP_SECONDS, PastRepair, Quarantine


def keep(directory: Path, seconds: int, size: int) -> Quarantine:
    quarantine = Quarantine(directory, 0, REAL_FILE_SYSTEM, bytes_max=1000)
    snapshots, segment = directory / "snapshots", directory / "1.log"
    snapshots.mkdir()
    (snapshots / "image").write_bytes(bytes(size))
    segment.write_bytes(b"records")
    quarantine.keep_replica(PastRepair(seconds, 7, 2), "a bad bit", snapshots, segment)
    return quarantine


def test_snapshots_are_moved_and_the_shared_segment_is_copied(tmp_path: Path) -> None:
    entry = keep(tmp_path, 5, 10).path / "5-group-7-2"
    assert (entry / "reason").read_text() == "a bad bit\n"
    assert (entry / "1.log").read_bytes() == (tmp_path / "1.log").read_bytes()
    assert [*tmp_path.rglob("image")] == [entry / "snapshots" / "image"]


def test_the_newest_files_that_fit_are_kept_and_all_repairs_are_remembered(tmp_path: Path) -> None:
    for seconds, size in (9, 600), (10, 600), (11, 2000):
        quarantine = keep(tmp_path, seconds, size)
    assert [path.parts[-3] for path in tmp_path.rglob("image")] == ["10-group-7-2"]
    assert [repair.seconds for repair in quarantine.history()] == [11, 10, 9]


def test_old_entries_are_removed_and_foreign_files_are_not(tmp_path: Path) -> None:
    quarantine = keep(tmp_path, 1, 10)
    (quarantine.path / "notes").touch()
    quarantine.keep_log(KEEP_SECONDS + 2, "truncated", [tmp_path / "1.log"])
    assert {path.name for path in quarantine.path.iterdir()} == {"notes", f"{KEEP_SECONDS + 2}-log"}
