"""The data directory of a node: its paths, its lock, and its access rights.

It has `lock`, `identity`, `snapshots/` and the logs: `shards-<layout>/<shard>/wal/<sequence>.log`;
`replicas/`, if groups have moved (`replica_marks`); and `recovery`, a report, if the node was made
the only one of its cluster; `damaged/`, after a repair (`quarantine`); and `runs`, its last starts.
A *layout* is the tree of logs for one number of shards. The identity names the valid layout.
`shard_count` makes the next one, and removes all others.

All of these belong to the user that runs the node, and no other user may read or write them
(`privacy`). Other files in the directory are left alone.
"""

import contextlib
import errno
import os
import re
from collections.abc import Iterator
from pathlib import Path

from rafter_storage.errors import DataDirectoryError, LockedError
from rafter_storage.file_system import REAL_FILE_SYSTEM, FileSystem, write_exactly
from rafter_storage.privacy import (
    check_data_directory_private,
    check_private,
    make_data_directory_private,
    make_private,
)

IDENTITY_NAME = "identity"
IDENTITY_TEMPORARY_NAME = "identity.tmp"
LOCK_NAME = "lock"
LOST_NAME = "lost+found"
RECOVERY_NAME = "recovery"
RECOVERY_TEMPORARY_NAME = "recovery.tmp"
RUNS_NAME = "runs"
RUNS_TEMPORARY_NAME = "runs.tmp"
SNAPSHOTS_NAME = "snapshots"
REPLICAS_NAME = "replicas"
WAL_NAME = "wal"

_LAYOUT_NAME = re.compile(r"shards-([0-9]{5,9})")
_PID_WIDTH = 20
# Errors of syncing a directory of another user, above the data directory.
_SYNC_REFUSALS = {errno.EACCES, errno.EPERM, errno.EROFS, errno.EINVAL}


class DataDirectory:
    """The data directory of one node, locked by this process and its forked children.

    The lock is free when all of them have closed it or ended. Executed programs do not inherit it.
    """

    def __init__(self, path: Path, descriptor: int | None, files: FileSystem) -> None:
        """Take the descriptor that holds the lock. Without it, the directory is only read."""
        self.path = path
        self.files = files
        self._descriptor = descriptor

    @classmethod
    def acquire(cls, path: Path, *, files: FileSystem = REAL_FILE_SYSTEM) -> "DataDirectory":
        """Create the directory if it is missing, close it to other users, and lock it.

        `path` itself must not be a link: the caller resolves links. Raises `LockedError`, with the
        id of the process that holds the lock. Raises `DataDirectoryError` for links, for files of
        another user, for files that stay open to others, or if the directory cannot be made.
        """
        try:
            _make_directories(files, path)
            make_data_directory_private(files, path, lambda: _is_only_ours(files, path))
            if files.status(path / IDENTITY_NAME) is None:
                _sync_parents(files, path)
            roots = _own_roots(files, path)
            for below in _with_all_below(files, roots):
                make_private(files, below, roots)
            return cls(path, _lock(files, path), files)
        except OSError as error:
            raise DataDirectoryError(f"cannot use the data directory {path}: {error}") from error

    @property
    def lock_descriptor(self) -> int:
        """The descriptor that holds the lock, or -1."""
        return -1 if self._descriptor is None else self._descriptor

    @property
    def identity_path(self) -> Path:
        """The file with the identity."""
        return self.path / IDENTITY_NAME

    @property
    def snapshots_directory(self) -> Path:
        """The directory of the snapshots of all groups. It does not depend on the layout."""
        return snapshots_directory(self.path)

    def layout_directory(self, layout: int) -> Path:
        """Return the directory of one layout's shards."""
        return layout_directory(self.path, layout)

    def shard_directory(self, layout: int, shard: int) -> Path:
        """Return the directory of a shard, as `SegmentManager` takes it."""
        return shard_directory(self.path, layout, shard)

    def wal_directory(self, layout: int, shard: int) -> Path:
        """Return the directory of a shard's log."""
        return shard_directory(self.path, layout, shard) / WAL_NAME

    def layouts(self) -> list[int]:
        """Return the numbers of all layouts on disk, ascending. Raises `OSError`."""
        return sorted(_layouts(self.files, self.path))

    def make_layout(self, layout: int, shards: int) -> None:
        """Durably create the missing directories of a layout.

        Raises `OSError`.
        """
        wanted = [self.layout_directory(layout)]
        for shard in range(shards):
            wanted += [self.shard_directory(layout, shard), self.wal_directory(layout, shard)]
        self.make_directories(wanted)

    def make_directories(self, paths: list[Path]) -> None:
        """Durably create directories. Parents come first in `paths`. Raises `OSError`.

        Existing directories are synced, too: an earlier start may have been killed before its sync.
        """
        for path in paths:
            if not is_directory(self.files, path):
                self.files.make_directory(path)
        for parent in dict.fromkeys(path.parent for path in paths):
            self.files.sync_directory(parent)

    def release(self) -> None:
        """Release the lock in this process. May be called again."""
        descriptor, self._descriptor = self._descriptor, None
        if descriptor is not None:
            # Closed, not unlocked: a forked child may still use the directory.
            self.files.close(descriptor)


def check_privacy(files: FileSystem, path: Path, user: int) -> None:
    """Check owners and modes as `acquire` does when `user` calls it, and change nothing.

    `path` must exist. No node may run on it, because its files would change meanwhile. Raises
    `DataDirectoryError`.
    """
    try:
        check_data_directory_private(files, path, lambda: _is_only_ours(files, path), user)
        roots = _own_roots(files, path)
        for below in _with_all_below(files, roots):
            check_private(files, below, user, roots)
    except OSError as error:
        raise DataDirectoryError(f"cannot use the data directory {path}: {error}") from error


def layout_directory(data_directory: Path, layout: int) -> Path:
    """Return the directory of one layout's shards."""
    return data_directory / f"shards-{layout:05d}"


def shard_directory(data_directory: Path, layout: int, shard: int) -> Path:
    """Return the directory of a shard, for a process that has no `DataDirectory`."""
    return layout_directory(data_directory, layout) / f"{shard:05d}"


def snapshots_directory(data_directory: Path) -> Path:
    """Return the directory of all snapshots, for a process that has no `DataDirectory`."""
    return data_directory / SNAPSHOTS_NAME


def replicas_directory(data_directory: Path) -> Path:
    """Return the directory of the marks of replicas, which need not exist."""
    return data_directory / REPLICAS_NAME


def is_directory(files: FileSystem, path: Path) -> bool:
    """Return whether `path` is a directory, and not a link to one. Raises `OSError`."""
    status = files.status(path)
    return status is not None and status.is_directory


def remove_tree(files: FileSystem, path: Path) -> None:
    """Remove a directory and all below it; durable on return. Raises `OSError`.

    After a crash a part of the tree may be left: call this again. Links are removed, not followed.
    """
    _remove(files, path)
    files.sync_directory(path.parent)


def _remove(files: FileSystem, path: Path) -> None:
    for name in files.names(path):
        if is_directory(files, path / name):
            _remove(files, path / name)
        else:
            files.unlink(path / name)
    files.remove_directory(path)


def _make_directories(files: FileSystem, path: Path) -> None:
    """Create `path` and all missing directories above it, closed to other users."""
    if files.status(path) is not None:
        return
    if path.parent != path:
        _make_directories(files, path.parent)
    # Nodes that start at the same time may have directories below the same new one.
    with contextlib.suppress(FileExistsError):
        files.make_directory(path)


def _sync_parents(files: FileSystem, path: Path) -> None:
    """Sync `path` and its ancestors, which this or an earlier start may have created."""
    for below in (path, *path.parents):
        status = files.status(below)
        if below == below.parent or status is None or status.owner != os.geteuid():
            return
        try:
            files.sync_directory(below.parent)
        except OSError as error:
            if error.errno not in _SYNC_REFUSALS:
                raise
            return


def _layouts(files: FileSystem, path: Path) -> Iterator[int]:
    """Yield the layouts in a data directory. Similar names of other files are skipped."""
    for name in files.names(path):
        match = _LAYOUT_NAME.fullmatch(name)
        if match is not None:
            layout = int(match[1])
            if layout and layout_directory(path, layout).name == name:
                yield layout


def _is_only_ours(files: FileSystem, path: Path) -> bool:
    """Return whether a directory already belongs to a node, or has no foreign files."""
    names = files.names(path)
    return IDENTITY_NAME in names or not {*names} - {LOCK_NAME, IDENTITY_TEMPORARY_NAME, LOST_NAME}


def _own_roots(files: FileSystem, path: Path) -> list[Path]:
    """Return the files and directories of the node in its data directory, and no others."""
    names = (
        LOCK_NAME, IDENTITY_NAME, IDENTITY_TEMPORARY_NAME, SNAPSHOTS_NAME, REPLICAS_NAME,
        RECOVERY_NAME, RECOVERY_TEMPORARY_NAME, RUNS_NAME, RUNS_TEMPORARY_NAME,
    )  # fmt: skip
    roots = [path / name for name in names if files.status(path / name) is not None]
    return roots + [layout_directory(path, layout) for layout in _layouts(files, path)]


def _with_all_below(files: FileSystem, roots: list[Path]) -> Iterator[Path]:
    """Yield each path and all below it. A directory is read after its own path was yielded."""
    pending = roots[::-1]
    while pending:
        path = pending.pop()
        yield path
        if is_directory(files, path):
            pending += [path / name for name in files.names(path)]


def _lock(files: FileSystem, path: Path) -> int:
    """Lock the directory, write this process's id into the lock file, and return its descriptor."""
    descriptor = files.open(path / LOCK_NAME, os.O_RDWR | os.O_CREAT)
    try:
        if not files.lock(descriptor):
            holder = files.pread(descriptor, _PID_WIDTH, 0).decode("ascii", "replace").strip()
            raise LockedError(
                f"the data directory {path} is in use by process {holder or 'unknown'}: stop it "
                "first, or give this node its own directory"
            )
        _write_holder(files, descriptor)
    except BaseException:
        files.close(descriptor)
        raise
    return descriptor


def _write_holder(files: FileSystem, descriptor: int) -> None:
    """Write this process's id into the lock file. All ids have the same width."""
    text = f"{os.getpid()}\n".rjust(_PID_WIDTH).encode()
    try:
        write_exactly(files, descriptor, [text], 0)
    except OSError as error:
        # The id is only for messages, and a node must be able to start on a full disk.
        if error.errno not in {errno.ENOSPC, errno.EDQUOT}:
            raise
