"""The sound part of a group: its log, its log up to the damage, or a snapshot alone."""

from pathlib import Path

import pytest

from rafter_core.entries import HardState
from rafter_core.membership import Membership
from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.group_metadata import GroupMetadata
from rafter_storage.group_state import GroupChange, GroupWrite
from rafter_storage.layout_writer import CopiedLog
from rafter_storage.salvage import EditedLog, absent, salvage
from rafter_storage.segment_manager import SegmentManager
from rafter_storage.snapshot_store import SnapshotStore
from tests.storage.snapshot_support import MEMBERSHIP, contents, open_store
from tests.storage.support import (
    all_entries,
    change,
    entries,
    entry,
    flip,
    open_manager,
    segment_files,
    write,
)

LARGE = bytes(20_000)


def entries_of(log: CopiedLog) -> list[int]:
    """Return the indexes of all entries, read page by page."""
    found: list[int] = []
    index = log.first_index()
    while index <= log.last_index():
        page = log.entries(index, log.last_index() + 1, 1)
        found += [entry.index for entry in page]
        index = page[-1].index + 1
    return found


def take(store: SnapshotStore, index: int, term: int = 1) -> None:
    writer = store.begin(1, index, term, MEMBERSHIP, min(index, 4))
    for name, data in contents(index).items():
        writer.write(name, data)
    writer.finish()
    store.admit(writer)


@pytest.fixture
def store(tmp_path: Path) -> SnapshotStore:
    return open_store(REAL_FILE_SYSTEM, tmp_path)


def small_log(tmp_path: Path, last: int = 9, commit: int = 7) -> SegmentManager:
    manager = open_manager(tmp_path)
    write(manager, GroupWrite(1, HardState(2, 3, commit), entries(1, last)))
    return manager


def test_a_valid_log_is_salvaged_whole_including_uncommitted_entries(
    tmp_path: Path, store: SnapshotStore
) -> None:
    manager = small_log(tmp_path)
    found = salvage(manager, store, 1)
    assert entries_of(found.log) == list(range(1, 10))
    assert (found.last_term, found.hard_state) == (1, HardState(2, 3, 7))
    assert (found.snapshot, found.damages, found.is_empty) == (None, [], False)


def test_a_log_continues_from_the_newest_valid_snapshot(
    tmp_path: Path, store: SnapshotStore
) -> None:
    manager = small_log(tmp_path)
    take(store, 3)
    take(store, 6)
    change(manager, GroupChange(1, snapshot=(6, 1), compact_to=3))
    found = salvage(manager, store, 1)
    assert found.snapshot is not None
    assert (found.snapshot.index, found.metadata.snapshot_index) == (6, 6)
    flip(store.snapshots(1)[1].path / "state", 5)
    found = salvage(manager, store, 1)
    assert found.snapshot is not None
    assert (found.snapshot.index, found.metadata.snapshot_index) == (3, 3)
    assert entries_of(found.log) == list(range(4, 10))
    assert found.damages == []


def test_a_snapshot_that_was_received_and_not_installed_is_newer_than_the_log(
    tmp_path: Path, store: SnapshotStore
) -> None:
    manager = small_log(tmp_path)
    take(store, 20, term=5)
    found = salvage(manager, store, 1)
    assert (found.log.first_index(), found.log.last_index(), found.last_term) == (21, 20, 5)
    assert found.hard_state == HardState(5, 0, 20)
    assert found.metadata == GroupMetadata(20, 5, ((4, MEMBERSHIP),), 20, 5)


def test_a_snapshot_counts_more_than_entries_that_it_contradicts(
    tmp_path: Path, store: SnapshotStore
) -> None:
    manager = small_log(tmp_path)
    take(store, 8, term=2)
    found = salvage(manager, store, 1)
    assert (found.log.last_index(), found.last_term) == (8, 2)
    assert found.hard_state == HardState(2, 3, 8)


def test_a_damaged_log_is_taken_up_to_the_damage(tmp_path: Path, store: SnapshotStore) -> None:
    manager = open_manager(tmp_path, tail_bytes_max=0)
    for index in range(1, 9):  # three in a segment
        write(manager, GroupWrite(1, HardState(1, 1, index), [entry(index, 1, LARGE)]))
    manager.close()
    flip(segment_files(tmp_path)[1], 30_000)
    manager = open_manager(tmp_path, tail_bytes_max=0)
    found = salvage(manager, store, 1)
    assert entries_of(found.log) == [1, 2, 3, 4]
    assert found.hard_state == HardState(1, 1, 4)
    assert [damage.path for damage in found.damages] == [segment_files(tmp_path)[1]]
    # A snapshot behind the damage has more.
    take(store, 7)
    found = salvage(manager, store, 1)
    assert (found.log.first_index(), found.log.last_index()) == (8, 7)
    assert len(found.damages) == 1


def test_a_compacted_log_is_unusable_without_a_valid_snapshot(
    tmp_path: Path, store: SnapshotStore
) -> None:
    manager = small_log(tmp_path)
    take(store, 5)
    change(manager, GroupChange(1, snapshot=(5, 1), compact_to=5))
    flip(store.snapshots(1)[0].path / "state", 5)
    found = salvage(manager, store, 1)
    assert found.is_empty
    assert len(found.damages) == 1


def test_entries_are_added_after_those_that_are_kept(tmp_path: Path) -> None:
    manager = small_log(tmp_path)
    log = EditedLog(manager.group_log(1, Membership(())), 1, 4).with_entries(entries(5, 6, term=9))
    assert all_entries(log) == entries(1, 4)  # type: ignore[arg-type]  # it reads as a log does
    assert entries_of(log) == [1, 2, 3, 4, 5, 6]
    assert log.entries(6, 7, 1) == entries(6, 6, term=9)
    copy = absent(3).with_entries(HardState(9, 1, 1), entries(1, 1, term=9))
    assert entries_of(copy.log) == [1]
