"""The library's Linux-only calls, with fallbacks for macOS and other POSIX systems.

Each call is chosen once, at import. Storage is the lowest package that needs them, so those of the
clock and of sockets are here too.
"""

import errno
import fcntl
import functools
import os
import socket
import struct
import time
from collections.abc import Callable, Collection, Sequence
from pathlib import Path
from typing import Any, Final

O_DIRECT: Final[int] = getattr(os, "O_DIRECT", 0)
"""0 where there is no direct I/O."""
MSG_NOSIGNAL: Final[int] = getattr(socket, "MSG_NOSIGNAL", 0)
"""0 where it is missing; Python ignores SIGPIPE by default."""
TCP_USER_TIMEOUT: Final[int | None] = getattr(socket, "TCP_USER_TIMEOUT", None)

_FULL_SYNC: Final[int | None] = getattr(fcntl, "F_FULLFSYNC", None)
_UNSUPPORTED: Final = frozenset({errno.ENOTSUP, errno.EOPNOTSUPP, errno.ENOTTY, errno.EINVAL})
_UCRED: Final = struct.Struct("iII")
_XUCRED: Final = struct.Struct("IIh16I")
_SOL_LOCAL: Final = 0


def sync(descriptor: int) -> None:
    """Make a file or directory durable. On macOS, `fsync` leaves it in the drive's cache."""
    if _FULL_SYNC is not None:
        try:
            fcntl.fcntl(descriptor, _FULL_SYNC)
        except OSError as error:
            if error.errno not in _UNSUPPORTED:  # as on network file systems
                raise
        else:
            return
    os.fsync(descriptor)


def _write_joined(descriptor: int, buffers: Sequence[Any], offset: int) -> int:
    return os.pwrite(descriptor, b"".join(buffers), offset)


def _extend(descriptor: int, offset: int, length: int) -> None:
    """Extend a file if the disk has space now. Nothing is reserved, so a write may still fail."""
    missing = offset + length - os.fstat(descriptor).st_size
    if missing > 0:
        disk = os.fstatvfs(descriptor)
        if missing > disk.f_bavail * disk.f_frsize:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        os.ftruncate(descriptor, offset + length)


fdatasync: Callable[[int], None] = getattr(os, "fdatasync", sync) if _FULL_SYNC is None else sync
pwritev: Callable[[int, Sequence[Any], int], int] = getattr(os, "pwritev", _write_joined)
fallocate: Callable[[int, int, int], None] = getattr(os, "posix_fallocate", _extend)

elapsed_seconds: Callable[[], float] = functools.partial(
    time.clock_gettime, getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC)
)
"""Returns the time since boot, including suspension, as CLOCK_MONOTONIC does on macOS.

An event loop caches its time for each iteration, so that would hide a pause.
"""


def allowed_cores() -> Collection[int]:
    """Return the cores that this process may run on."""
    if hasattr(os, "sched_getaffinity"):
        return os.sched_getaffinity(0)
    return range(os.cpu_count() or 1)


def bind_private(listener: socket.socket, path: Path) -> None:
    """Bind a Unix socket to a file of mode 0600. Nobody can connect before it listens."""
    try:
        os.fchmod(listener.fileno(), 0o600)  # before the file exists
    except OSError as error:
        if error.errno not in _UNSUPPORTED:
            raise
    listener.bind(str(path))
    if path.stat().st_mode & 0o077:
        path.chmod(0o600)


def peer_user(connection: socket.socket) -> int:
    """Return the user at the other end of a connection to a socket of `bind_private`."""
    if hasattr(socket, "SO_PEERCRED"):
        packed = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, _UCRED.size)
        return int(_UCRED.unpack(packed)[1])
    if (option := getattr(socket, "LOCAL_PEERCRED", None)) is not None:
        return int(_XUCRED.unpack(connection.getsockopt(_SOL_LOCAL, option, _XUCRED.size))[1])
    # The file belongs to the server's user, and its mode admits no other clients but root.
    return os.stat(connection.getsockname() or connection.getpeername()).st_uid
