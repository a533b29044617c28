"""Exports a group's state to files, from which another group can start."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_reader import SnapshotInfo, SnapshotReader
from rafterd.library.api.session_machine import split_header
from rafterd.multiraft.snapshot.taker import IMAGE_NAME


def read_export(path: Path) -> Iterator[bytes]:
    """Yield the state that `Group.export` has written to `path`, in chunks for `Machine.restore`.

    Every chunk is verified. Raises `rafter_storage.errors.StorageError` if it is not a valid
    export.
    """
    return exported_state(REAL_FILE_SYSTEM, path)


def exported_state(files: FileSystem, path: Path) -> Iterator[bytes]:
    """Like `read_export`, on any file system."""
    with SnapshotReader(files, SnapshotInfo(path, read_manifest(files, path))) as reader:
        _, state = split_header(reader.chunks(IMAGE_NAME))
        yield from state
