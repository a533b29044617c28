"""Tests of rafter_storage.log_directory."""

import os

import pytest

from rafter_storage.errors import StorageError
from rafter_storage.log_directory import create_log, remove_unfinished
from rafter_storage.segment import SegmentHeader, segment_path, spare_path
from rafterd.testing.fake_disk import CrashMode
from rafterd.testing.fake_file_system import FakeFileSystem
from tests.storage.support import EIO, SEGMENT_BYTES, open_manager

HEADER = SegmentHeader(1, 1234, 0, 0, SEGMENT_BYTES, 1)


def test_log_is_durable_when_it_is_made() -> None:
    files = FakeFileSystem()
    create_log(files, files.base / "wal", HEADER)
    after_crash = files.crash(CrashMode.LOST)
    assert after_crash.names(after_crash.base / "wal") == [segment_path(files.base, 1).name]
    manager = open_manager(after_crash.base, after_crash)
    assert (manager.groups(), manager.shard_damage) == ([], None)
    manager.close()


def test_log_is_made_once() -> None:
    files = FakeFileSystem()
    wal = files.base / "wal"
    create_log(files, wal, HEADER)
    before = files.contents(segment_path(wal, 1))
    with pytest.raises(StorageError, match=r"a log already exists in .*wal"):
        create_log(files, wal, HEADER._replace(seed=5678))
    assert files.contents(segment_path(wal, 1)) == before


def test_log_that_cannot_be_made_says_so_and_can_be_made_later() -> None:
    files = FakeFileSystem()
    files.fail("allocate", 1, EIO)
    with pytest.raises(StorageError, match=r"cannot create the log in .*wal: .*Input/output"):
        create_log(files, files.base / "wal", HEADER)
    create_log(files, files.base / "wal", HEADER)


def test_only_unfinished_files_are_removed() -> None:
    files = FakeFileSystem()
    wal = files.base / "wal"
    remove_unfinished(files, wal)
    assert files.status(wal) is None
    create_log(files, wal, HEADER)
    finished = [segment_path(wal, 1).with_suffix(".index"), spare_path(wal, 2), wal / "notes"]
    unfinished = [
        segment_path(wal, 2).with_suffix(".tmp"),
        spare_path(wal, 3).with_suffix(".tmp"),
        segment_path(wal, 1).with_suffix(".index.tmp"),
    ]
    for path in finished + unfinished:
        files.close(files.open(path, os.O_RDWR | os.O_CREAT))
    remove_unfinished(files, wal)
    expected = sorted(path.name for path in [segment_path(wal, 1), *finished])
    after_crash = files.crash(CrashMode.LOST)
    assert (files.names(wal), after_crash.names(after_crash.base / "wal")) == (expected, expected)
