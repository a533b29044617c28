"""Writing a snapshot to a temporary directory, which is renamed when everything is durable.

1. Write and sync each file.
2. Write and sync the manifest.
3. Sync the temporary directory, rename it to the published name, sync the directories above.

So a crash leaves either the whole snapshot or a temporary directory, which the next start removes.
Other snapshots do not change. In `snapshot_receiver` the manifest comes first.

A writer is used by one thread at a time, not necessarily the store's. Its calls wait for the disk,
so do not call them on the event loop.
"""

import contextlib
import errno
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

from rafter_core.errors import InvariantError
from rafter_storage.data_directory import is_directory, remove_tree
from rafter_storage.errors import SnapshotFailed, SnapshotRefused
from rafter_storage.file_system import FileSystem
from rafter_storage.snapshot_files import ChunkWriter, write_manifest
from rafter_storage.snapshot_manifest import (
    FILES_MAX,
    Manifest,
    SnapshotFile,
    name_fault,
)
from rafter_storage.snapshot_reader import SnapshotInfo

_DISK_FULL = frozenset({errno.ENOSPC, errno.EDQUOT})


class SnapshotPaths(NamedTuple):
    """The paths of a snapshot: where it is written, and where it is published."""

    temporary: Path
    published: Path
    displaced: Path | None
    """Where a damaged snapshot with the published name is moved; None if there must not be one."""
    parents: tuple[Path, ...]
    """The directories to sync to make the published name durable, the lowest first."""


class SnapshotDraft:
    """A snapshot that is being written: the common part of `SnapshotWriter` and `SnapshotReceiver`.

    `SnapshotStore` makes the drafts, and `SnapshotStore.admit` takes finished ones. `info` is None
    before the snapshot is published. `displaced` is the new path of a damaged snapshot that had the
    published name, None if there was none.
    """

    def __init__(self, files: FileSystem, paths: SnapshotPaths, manifest: Manifest) -> None:
        self.paths = paths
        self.info: SnapshotInfo | None = None
        self.displaced: Path | None = None
        self._files = files
        self._manifest = manifest
        self._current: ChunkWriter | None = None
        self._is_made = False
        self._is_aborted = False

    @property
    def manifest(self) -> Manifest:
        """The manifest, with the files that are known so far."""
        return self._manifest

    @property
    def is_over(self) -> bool:
        """Whether the snapshot is published, aborted or failed. Any thread."""
        return self._is_aborted or self.info is not None

    def abort(self) -> None:
        """Stop, and remove the files as far as possible. May be called again.

        After `finish` this does nothing. Raises no errors: the next start removes the rest.
        """
        if self.is_over:
            return
        self._is_aborted = True
        with contextlib.suppress(OSError):
            self._close_current()
        if self._is_made:
            with contextlib.suppress(OSError):
                remove_tree(self._files, self.paths.temporary)

    def _make(self) -> None:
        """On the first call, create the temporary directory and, if missing, the group's."""
        if self._is_made:
            return
        parent = self.paths.temporary.parent
        if not is_directory(self._files, parent):
            with contextlib.suppress(FileExistsError):
                self._files.make_directory(parent)
        self._files.make_directory(self.paths.temporary)
        self._is_made = True

    def _open(self, name: str, chunk_bytes: int) -> ChunkWriter:
        self._make()
        self._current = ChunkWriter(self._files, self.paths.temporary / name, chunk_bytes)
        return self._current

    def _close_current(self) -> None:
        current, self._current = self._current, None
        if current is not None:
            current.close()

    def _publish(self, manifest: Manifest) -> SnapshotInfo:
        """Publish the snapshot. Its files must be durable, except for their names."""
        files, paths = self._files, self.paths
        files.sync_directory(paths.temporary)
        if files.status(paths.published) is not None:
            if paths.displaced is None:
                raise FileExistsError(errno.EEXIST, "the path already exists")
            files.rename(paths.published, paths.displaced)
            self.displaced = paths.displaced
        files.rename(paths.temporary, paths.published)
        for parent in paths.parents:
            files.sync_directory(parent)
        self._manifest = manifest
        self.info = SnapshotInfo(paths.published, manifest)
        return self.info

    @contextlib.contextmanager
    def _guarded(self, action: str) -> Iterator[None]:
        """Abort the draft if the disk fails, and raise `SnapshotFailed`."""
        if self.is_over:
            raise SnapshotRefused(
                f"the snapshot in {self.paths.published} is closed: cannot {action}"
            )
        try:
            yield
        except (OSError, InvariantError) as error:
            self.abort()
            is_disk_full = isinstance(error, OSError) and error.errno in _DISK_FULL
            raise SnapshotFailed(
                f"cannot {action} for {self.paths.published}: {error}", is_disk_full=is_disk_full
            ) from error


class SnapshotWriter(SnapshotDraft):
    """Writes a snapshot of a state machine, one file after the other."""

    def __init__(
        self, files: FileSystem, paths: SnapshotPaths, manifest: Manifest, chunk_bytes: int
    ) -> None:
        super().__init__(files, paths, manifest)
        self._chunk_bytes = chunk_bytes
        self._name: str | None = None
        self._names: set[str] = set()
        self._finished: list[SnapshotFile] = []

    def write(self, name: str, data: bytes | memoryview) -> None:
        """Append `data`, of any length, to the file `name`. Empty data makes an empty file.

        A new name finishes the file before. Raises `SnapshotRefused` for an invalid name, and for
        the name of a finished file. Raises `SnapshotFailed`: then the draft was removed.
        """
        with self._guarded("write"):
            if name != self._name:
                self._begin(name)
            assert self._current is not None
            self._current.write(data)

    def finish(self) -> SnapshotInfo:
        """Publish the snapshot, durable on return. Then the owner calls `SnapshotStore.admit`.

        No other snapshot is removed. Raises `SnapshotFailed`: then the next start may find the
        whole snapshot, or none.
        """
        with self._guarded("finish"):
            self._end()
            self._make()
            manifest = replace(self._manifest, files=tuple(self._finished))
            write_manifest(self._files, self.paths.temporary, manifest)
            return self._publish(manifest)

    def _begin(self, name: str) -> None:
        fault = name_fault(name)
        if fault is not None:
            raise SnapshotRefused(fault)
        if name in self._names:
            raise SnapshotRefused(f"the file {name} has been written, files follow one another")
        if len(self._names) >= FILES_MAX:
            raise SnapshotRefused(f"a snapshot has {FILES_MAX} files at most")
        self._end()
        self._open(name, self._chunk_bytes)
        self._names.add(name)
        self._name = name

    def _end(self) -> None:
        if self._current is not None:
            self._finished.append(self._current.finish())
            self._current = None
