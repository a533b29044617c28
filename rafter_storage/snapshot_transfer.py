"""Export, import and verification of snapshots.

An exported snapshot is a directory with the same files and the same manifest as in the store, so it
can be verified anywhere. Importing restores a group that has lost its majority: it installs a
snapshot with a membership of the nodes that are left.
"""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from rafter_core.membership import Membership
from rafter_storage.data_directory import is_directory
from rafter_storage.errors import SnapshotRefused, StorageError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem
from rafter_storage.snapshot_directory import group_and_index_of, is_unfinished
from rafter_storage.snapshot_files import read_manifest
from rafter_storage.snapshot_reader import (
    SnapshotInfo,
    SnapshotReader,
    SnapshotReport,
    verify_directory,
)
from rafter_storage.snapshot_receiver import SnapshotReceiver
from rafter_storage.snapshot_store import SnapshotKind, SnapshotStore
from rafter_storage.snapshot_writer import SnapshotDraft, SnapshotPaths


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
    with _abandoned_on_error(receiver), SnapshotReader(files, info) as reader:
        while (place := receiver.next_chunk) is not None:
            receiver.write_chunk(*place, reader.chunk(*place))
        return receiver.finish()


def import_snapshot(
    store: SnapshotStore,
    source: Path,
    group: int,
    membership: Membership,
    *,
    membership_index: int,
    files: FileSystem = REAL_FILE_SYSTEM,
) -> SnapshotInfo:
    """Import the exported snapshot `source` into `group`; durable on return, and in use.

    Index and term do not change. `membership` replaces the configuration of the snapshot, and
    `membership_index` counts as the index of the entry that changed to it. It must not be below the
    membership index of `source`, nor above the index of the snapshot. Every node of `membership`
    has to import the same snapshot with the same arguments. Owner thread, on a stopped node.

    Raises `SnapshotRefused` if the group has a snapshot of this index or above, which would be used
    instead: remove the group first. Raises `SnapshotCorrupted`, `SnapshotFailed` and
    `StorageError`.
    """
    manifest = read_manifest(files, source)
    if membership_index < manifest.membership_index:
        raise SnapshotRefused(
            f"the membership in {source} is of index {manifest.membership_index}: one of index "
            f"{membership_index} would look older than the one that it replaces"
        )
    highest = max((damaged.index for damaged in store.damaged if damaged.group == group), default=0)
    if highest >= manifest.index:
        raise SnapshotRefused(
            f"group {group} has a damaged snapshot of index {highest}: remove the group first"
        )
    writer = store.begin(
        group,
        manifest.index,
        manifest.term,
        membership,
        membership_index,
        kind=SnapshotKind.IMPORTING,
    )
    with (
        _abandoned_on_error(writer),
        SnapshotReader(files, SnapshotInfo(source, manifest)) as reader,
    ):
        for file in manifest.files:
            writer.write(file.name, b"")
            for chunk in reader.chunks(file.name):
                writer.write(file.name, chunk)
        writer.finish()
    return store.admit(writer)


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


@contextlib.contextmanager
def _abandoned_on_error(draft: SnapshotDraft) -> Iterator[None]:
    """Abort the draft if the `with` block fails."""
    try:
        yield
    except BaseException:
        draft.abort()
        raise
