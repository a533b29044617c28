"""Access rights: only the user that runs a node may read or write its files.

A data directory may be open to others at first: `mkdir` makes it with mode 0755, and Kubernetes
opens a whole volume to the fsGroup when it mounts the volume. So files of this user are closed to
others here. Files of another user are refused, and so are files that stay open.
"""

import errno
import os
from collections.abc import Callable, Sequence
from pathlib import Path

from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import DIRECTORY_MODE, FILE_MODE, FileStatus, FileSystem

_OF_OTHERS = 0o077
_WRITABLE_BY_GROUP = 0o020
_WRITABLE_BY_ALL = 0o002
_STICKY = 0o1000


def make_private(files: FileSystem, path: Path, roots: Sequence[Path] = ()) -> None:
    """Close `path`, a file or directory of a node, to other users.

    `roots` are all paths of the node, for the advice in the message. Raises `DataDirectoryError` if
    the path belongs to another user or stays open, `OSError` if it cannot be read.
    """
    _close_to_others(files, path, check_private(files, path, os.geteuid(), roots))


def check_private(
    files: FileSystem, path: Path, user: int, roots: Sequence[Path] = ()
) -> FileStatus:
    """Check `path` as `make_private` does when `user` runs it, and change nothing.

    Does not find out whether the mode can be changed. Returns the status of `path`. Raises what
    `make_private` raises.
    """
    status = _status_of(files, path)
    _check(path, status, user, f"run chown -R {user} {' '.join(map(str, roots or [path]))}")
    return status


def make_data_directory_private(
    files: FileSystem, path: Path, is_only_ours: Callable[[], bool]
) -> None:
    """Make sure that no other user can change the names in the data directory `path`.

    The files of the node below it are always private. So the directory itself may stay readable if
    it also has other files. It may also be a volume that belongs to root, and that this user can
    write to by its group. Raises what `make_private` raises.
    """
    status = check_data_directory_private(files, path, is_only_ours, os.geteuid())
    if status is not None:
        _close_to_others(files, path, status)


def check_data_directory_private(
    files: FileSystem, path: Path, is_only_ours: Callable[[], bool], user: int
) -> FileStatus | None:
    """Check `path` as `make_data_directory_private` does when `user` runs it, and change nothing.

    Returns the status of `path` if it must be closed to others, None if it may stay as it is.
    """
    own = f"use a dedicated directory, such as {path / 'rafterd'}"
    if path == path.parent:
        raise DataDirectoryError(f"{path} cannot be a data directory: {own}")
    status = _status_of(files, path)
    is_volume = status.is_directory and status.owner == 0 != user
    is_shared = bool(status.mode & (_WRITABLE_BY_ALL if is_volume else _STICKY))
    if is_volume and status.mode & _WRITABLE_BY_GROUP and not is_shared:
        return None
    if not is_shared:
        # The path may be a directory of the system, such as /var/lib: `chown -R` would harm it.
        cure = f"{own}; run chown -R {user} {path} only if it contains nothing but node data"
        _check(path, status, user, cure)
    if not is_shared and is_only_ours():
        return status
    if status.mode & (_WRITABLE_BY_GROUP | _WRITABLE_BY_ALL):
        raise DataDirectoryError(
            f"{path} has mode {status.mode:04o}: other users could replace its contents; {own}"
        )
    return None


def access_fault(path: Path, status: FileStatus) -> str | None:
    """Return why even its owner cannot use `path`, None if the owner can."""
    if not (status.is_directory or status.is_file):
        return "is neither a directory nor a regular file"
    expected = _expected_mode(status)
    if status.mode & expected != expected:
        return f"has mode {status.mode:04o}, expected {expected:04o}: run chmod {expected:o} {path}"
    return None


def _check(path: Path, status: FileStatus, user: int, cure: str) -> None:
    fault = access_fault(path, status)
    if fault is None and status.owner != user:
        fault = (
            f"belongs to user {status.owner}, but the node runs as user {user}: "
            f"start it as that user, or {cure}"
        )
    if fault is not None:
        raise DataDirectoryError(f"{path} {fault}")


def _close_to_others(files: FileSystem, path: Path, status: FileStatus) -> None:
    if not status.mode & _OF_OTHERS:
        return
    try:
        files.change_mode(path, _expected_mode(status))
    except OSError as error:
        if error.errno not in {errno.EPERM, errno.ENOTSUP, errno.EROFS}:
            raise
    mode = _status_of(files, path).mode
    if mode & _OF_OTHERS:
        raise DataDirectoryError(
            f"{path} keeps mode {mode:04o}, so other users can access it: its file system does "
            "not support modes; mount it with umask=077, or use another one"
        )


def _expected_mode(status: FileStatus) -> int:
    return DIRECTORY_MODE if status.is_directory else FILE_MODE


def _status_of(files: FileSystem, path: Path) -> FileStatus:
    status = files.status(path)
    if status is None:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), str(path))
    return status
