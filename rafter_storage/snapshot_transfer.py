"""Export and verification of snapshots.

An exported snapshot is a directory with the same files and the same manifest as in the store, so it
can be verified anywhere.
"""

from pathlib import Path

from rafter_storage.data_directory import is_directory
from rafter_storage.errors import SnapshotRefused, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.snapshot_directory import group_and_index_of, is_unfinished
from rafter_storage.snapshot_reader import (
    SnapshotInfo,
    SnapshotReader,
    SnapshotReport,
    verify_directory,
)
from rafter_storage.snapshot_receiver import SnapshotReceiver
from rafter_storage.snapshot_writer import SnapshotPaths


def export_snapshot(
    info: SnapshotInfo, target: Path, *, files: FileSystem = REAL_FILE_SYSTEM
) -> SnapshotInfo:
    """Copy a snapshot to the directory `target`, which must not exist; durable on return.

    Every chunk is verified. Any thread. Keep a reader from `SnapshotStore.read` open meanwhile, so
    that the snapshot is not removed. A crash leaves nothing at `target`, but it may leave
    `<target>.exporting`. Raises `SnapshotCorrupted`, `SnapshotRefused` if one of these two paths
    exists, `SnapshotFailed` and `StorageError` if the disk cannot be used.
    """
    temporary = target.with_name(f"{target.name}.exporting")
    try:
        for path in (target, temporary):
            if files.status(path) is not None:
                raise SnapshotRefused(f"{path} exists: remove it, or export to another path")
        if not is_directory(files, target.parent):
            raise SnapshotRefused(f"{target.parent} is not a directory to export into")
    except OSError as error:
        raise StorageError(f"cannot export to {target}: {error}") from error
    paths = SnapshotPaths(temporary, target, None, (target.parent,))
    receiver = SnapshotReceiver(files, paths, info.manifest)
    try:
        with SnapshotReader(files, info) as reader:
            while (place := receiver.next_chunk) is not None:
                receiver.write_chunk(*place, reader.chunk(*place))
            return receiver.finish()
    except BaseException:
        receiver.abort()
        raise


def verify_path(path: Path, *, files: FileSystem = REAL_FILE_SYSTEM) -> SnapshotReport:
    """Verify the snapshot in the directory `path`, or the file `path` of a snapshot.

    Only reads. Any thread. If the path is in a store, its group and index must match the manifest.
    Raises `SnapshotRefused` if there is no such path, if the snapshot is unfinished,
    or if the file is not in the manifest. Raises `StorageError` if the disk cannot be read.
    """
    try:
        status = files.status(path)
    except OSError as error:
        raise StorageError(f"cannot read {path}: {error}") from error
    if status is None:
        raise SnapshotRefused(f"there is no {path}")
    directory, only = (path, None) if status.is_directory else (path.parent, path.name)
    if is_unfinished(directory):
        raise SnapshotRefused(f"{directory} holds an incomplete snapshot")
    group, index = group_and_index_of(directory) or (None, None)
    try:
        return verify_directory(files, directory, group=group, index=index, only=only)
    except KeyError:
        raise SnapshotRefused(f"the manifest in {directory} does not list {only}") from None
