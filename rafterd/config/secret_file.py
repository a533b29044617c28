"""Files with passwords, which only the user of the server may read."""

from __future__ import annotations

import os
import secrets
import stat

from rafter_kv.terminal.whole_file import written_whole
from rafter_transport.tls import is_exposed


class SecretFileError(Exception):
    """A file cannot be used. The text has its path and the reason, not its content."""


def read_secret_file(path: str, what: str, bytes_max: int, reader: int | None = None) -> bytes:
    """Return up to `bytes_max` bytes of a file; `what` names it in errors.

    `reader` is the uid of the user that needs the file; None: the user of this process. Raises
    SecretFileError.
    """
    try:
        # O_NONBLOCK, as opening a named pipe would block for ever.
        descriptor = os.open(path, os.O_RDONLY | os.O_CLOEXEC | os.O_NONBLOCK)
    except OSError as error:
        raise SecretFileError(f"{what}: cannot be read: {error.strerror}") from error
    try:
        status = os.fstat(descriptor)
        if not stat.S_ISREG(status.st_mode):
            raise SecretFileError(f"{what}: is not a file")
        reader = os.geteuid() if reader is None else reader
        if is_exposed(stat.S_IMODE(status.st_mode), status.st_uid, reader):
            raise SecretFileError(
                f"{what}: is accessible to other users; it must have mode 0600 or 0400"
            )
        return os.read(descriptor, bytes_max)
    finally:
        os.close(descriptor)


def write_secret_file(path: str, what: str, data: bytes) -> None:
    """Replace a file atomically, blocking on the disk. Raises SecretFileError, naming `what`."""
    target = os.path.realpath(path)  # a symbolic link stays one
    directory, name = os.path.split(target)
    # Several shards may write at once.
    temporary = os.path.join(directory, f".{name}.{secrets.token_hex(8)}")
    try:
        with written_whole(target, temporary) as file:
            file.write(data)
    except OSError as error:
        raise SecretFileError(f"{what}: cannot be written: {error.strerror}") from error
