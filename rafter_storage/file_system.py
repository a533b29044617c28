"""The file operations that storage needs, behind one interface.

Everything that `rafter_storage` does to a disk goes through a `FileSystem`. Tests pass a file
system with faults, so the product has no code for tests. Most methods are the system calls of the
same name; all of them raise `OSError`. Symbolic links in a data directory are never followed.
"""

import contextlib
import errno
import fcntl
import mmap
import os
import stat
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import NamedTuple, Protocol

from mypy_extensions import mypyc_attr

import rafter_storage.portable as portable

DIRECTORY_MODE = 0o700
FILE_MODE = 0o600

Buffer = bytes | bytearray | memoryview | mmap.mmap

REFUSALS = frozenset({errno.EOPNOTSUPP, errno.ENOTSUP, errno.ENOSYS, errno.EINVAL})
"""Error numbers of `write_synced` where the system or the file system does not support it."""

# Linux refuses more buffers than this in one pwritev (UIO_MAXIOV).
_BUFFERS_MAX = 1024


class FileStatus(NamedTuple):
    """File metadata. `mode` has only the permission bits."""

    is_directory: bool
    is_file: bool
    mode: int
    owner: int
    size: int


@mypyc_attr(native_class=False)
class FileSystem(Protocol):
    """The operations of a file system."""

    def open(self, path: Path, flags: int) -> int:
        """Open `path`; a created file gets mode 0600. Symbolic links are not followed."""

    def close(self, descriptor: int) -> None:
        """Close a descriptor."""

    def size(self, descriptor: int) -> int:
        """Return the size of the open file in bytes."""

    def pread(self, descriptor: int, length: int, offset: int) -> bytes:
        """Read up to `length` bytes; fewer only at the end of the file or by a short read."""

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], offset: int) -> int:
        """Write the buffers in order at `offset`; return how many bytes were written."""

    def write_synced(self, descriptor: int, buffers: Sequence[Buffer], offset: int) -> int:
        """Write as `pwritev` does; on return the bytes that were written are durable.

        Only these bytes are durable, and the size of the file that includes them, but not what was
        written before and not synced. After an error it is not known which of the bytes are on the
        disk, and a later `sync_data` does not report it. Where a system cannot do both in one call,
        raises `OSError` with one of `REFUSALS`, and has written nothing.
        """

    def allocate(self, descriptor: int, length: int) -> None:
        """Reserve `length` bytes from the start of the file; unwritten bytes read as zeros."""

    def truncate(self, descriptor: int, length: int) -> None:
        """Set the size of the file; new bytes read as zeros."""

    def sync_data(self, descriptor: int) -> None:
        """Make the file's bytes, and its size, durable."""

    def sync_directory(self, path: Path) -> None:
        """Make creations, renames and removals in the directory `path` durable."""

    def make_directory(self, path: Path) -> None:
        """Create one directory with mode 0700."""

    def remove_directory(self, path: Path) -> None:
        """Remove one directory, which must be empty."""

    def names(self, path: Path) -> list[str]:
        """List the names in a directory, sorted."""

    def status(self, path: Path) -> FileStatus | None:
        """Return the status of `path`, or None if it does not exist. Links are not followed."""

    def change_mode(self, path: Path, mode: int) -> None:
        """Set the permission bits of a file or directory. Links are not followed."""

    def rename(self, source: Path, target: Path) -> None:
        """Rename a file, replacing the target, or a directory, whose target must not exist."""

    def link(self, source: Path, target: Path) -> None:
        """Create a hard link. The new name must not exist."""

    def unlink(self, path: Path) -> None:
        """Remove a file's name; open descriptors stay usable."""

    def lock(self, descriptor: int) -> bool:
        """Lock an open file; return False if another process holds the lock.

        The lock holds as long as the file is open here or in a forked child.
        """

    def free_bytes(self, path: Path) -> int:
        """Return how many bytes can still be written to the disk under `path`."""


@mypyc_attr(allow_interpreted_subclasses=True)
class RealFileSystem:
    """`FileSystem` on the real file system."""

    def open(self, path: Path, flags: int) -> int:
        """Open or create a file. Links are not followed, executed programs do not inherit it."""
        return os.open(path, flags | os.O_NOFOLLOW | os.O_CLOEXEC, FILE_MODE)

    def close(self, descriptor: int) -> None:
        os.close(descriptor)

    def size(self, descriptor: int) -> int:
        return os.fstat(descriptor).st_size

    def pread(self, descriptor: int, length: int, offset: int) -> bytes:
        return os.pread(descriptor, length, offset)

    def pwritev(self, descriptor: int, buffers: Sequence[Buffer], offset: int) -> int:
        return portable.pwritev(descriptor, buffers, offset)

    def write_synced(self, descriptor: int, buffers: Sequence[Buffer], offset: int) -> int:
        """System call: pwritev2 with RWF_DSYNC."""
        flag = getattr(os, "RWF_DSYNC", None)
        if flag is None:
            raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
        return os.pwritev(descriptor, buffers, offset, flag)

    def allocate(self, descriptor: int, length: int) -> None:
        """System call: posix_fallocate."""
        portable.fallocate(descriptor, 0, length)

    def truncate(self, descriptor: int, length: int) -> None:
        """System call: ftruncate."""
        os.ftruncate(descriptor, length)

    def sync_data(self, descriptor: int) -> None:
        """System call: fdatasync; bytes, and the size that is needed to reach them."""
        portable.fdatasync(descriptor)

    def sync_directory(self, path: Path) -> None:
        """System call: fsync, of a directory."""
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        try:
            portable.sync(descriptor)
        finally:
            os.close(descriptor)

    def make_directory(self, path: Path) -> None:
        path.mkdir(mode=DIRECTORY_MODE)

    def remove_directory(self, path: Path) -> None:
        path.rmdir()

    def names(self, path: Path) -> list[str]:
        """System call: readdir; sorted."""
        return sorted(os.listdir(path))

    def status(self, path: Path) -> FileStatus | None:
        try:
            found = path.lstat()
        except (FileNotFoundError, NotADirectoryError):
            return None
        return FileStatus(
            stat.S_ISDIR(found.st_mode),
            stat.S_ISREG(found.st_mode),
            stat.S_IMODE(found.st_mode),
            found.st_uid,
            found.st_size,
        )

    def change_mode(self, path: Path, mode: int) -> None:
        """System call: fchmod."""
        descriptor = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK | os.O_CLOEXEC)
        try:
            os.fchmod(descriptor, mode)
        finally:
            os.close(descriptor)

    def rename(self, source: Path, target: Path) -> None:
        source.rename(target)

    def link(self, source: Path, target: Path) -> None:
        target.hardlink_to(source)

    def unlink(self, path: Path) -> None:
        path.unlink()

    def lock(self, descriptor: int) -> bool:
        """System call: flock."""
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def free_bytes(self, path: Path) -> int:
        """System call: statvfs."""
        found = os.statvfs(path)
        return found.f_bavail * found.f_frsize


REAL_FILE_SYSTEM = RealFileSystem()


@contextlib.contextmanager
def opened(files: FileSystem, path: Path, flags: int = os.O_RDONLY) -> Iterator[int]:
    """Open a file for a `with` block, which gets its descriptor. Raises `OSError`."""
    descriptor = files.open(path, flags)
    try:
        yield descriptor
    finally:
        files.close(descriptor)


def read_file(files: FileSystem, path: Path, bytes_max: int | None = None) -> bytes:
    """Return a whole file, or its first `bytes_max` bytes. Raises `OSError`."""
    with opened(files, path) as descriptor:
        length = files.size(descriptor) if bytes_max is None else bytes_max
        return read_exactly(files, descriptor, length, 0)


def write_file(files: FileSystem, path: Path, data: bytes, flags: int) -> None:
    """Write a file and sync its bytes, but not its name. Raises `OSError`."""
    with opened(files, path, flags) as descriptor:
        write_exactly(files, descriptor, [data], 0)
        files.sync_data(descriptor)


def replace_file(files: FileSystem, path: Path, temporary: Path, data: bytes) -> None:
    """Replace a file; durable on return.

    `temporary` is in the same directory. Raises `OSError`. Then the next start may find the old
    file or the new one.
    """
    write_file(files, temporary, data, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
    files.rename(temporary, path)
    files.sync_directory(path.parent)


def total_bytes(buffers: list[Buffer]) -> int:
    """Return the sum of the lengths of some buffers."""
    total = 0
    for buffer in buffers:
        total += len(buffer)
    return total


def write_exactly(
    files: FileSystem,
    descriptor: int,
    buffers: Sequence[Buffer],
    offset: int,
    *,
    is_synced: bool = False,
) -> None:
    """Write all of `buffers` at `offset`; after a short write, write the rest.

    Normally this is one system call. The bytes are durable after a sync, or on return if
    `is_synced`: then each call is `write_synced`.
    """
    pending = buffers if isinstance(buffers, list) else [*buffers]
    while pending:
        chunk = pending if len(pending) <= _BUFFERS_MAX else pending[:_BUFFERS_MAX]
        expected = total_bytes(chunk)
        if is_synced:
            written = files.write_synced(descriptor, chunk, offset)
        else:
            written = files.pwritev(descriptor, chunk, offset)
        if written == expected:
            if chunk is pending:
                return
            pending = pending[_BUFFERS_MAX:]
        elif written > 0:
            pending = _unwritten(pending, written)
        else:
            raise OSError(f"wrote {written} of {expected} bytes at offset {offset}")
        offset += written


def _unwritten(pending: list[Buffer], written: int) -> list[Buffer]:
    """Return the buffers without their first `written` bytes."""
    whole = 0
    while whole < len(pending) and written >= len(pending[whole]):
        written -= len(pending[whole])
        whole += 1
    rest = pending[whole:]
    if written:
        rest[0] = memoryview(rest[0])[written:]
    return rest


def read_exactly(files: FileSystem, descriptor: int, length: int, offset: int) -> bytes:
    """Read `length` bytes at `offset`, or fewer only where the file ends."""
    data = files.pread(descriptor, length, offset)
    if len(data) == length:
        return data
    pieces = [data]
    missing = length - len(data)
    while data and missing:
        offset += len(data)
        data = files.pread(descriptor, missing, offset)
        pieces.append(data)
        missing -= len(data)
    return b"".join(pieces)
