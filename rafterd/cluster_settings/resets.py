"""`rafterd reset-default-user`: the request is a file in the node's data directory.

So it needs write access to that directory, but no login, quorum or restart. The node deletes the
file before it acts, so that a request never takes effect a second time.
"""

import logging
import os
import re
import secrets
import time
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from rafter_core.log_event import LogEvent
from rafter_kv.server.front_end.acl.user import digest_of
from rafter_kv.terminal.whole_file import sync_directory
from rafter_storage.data_directory import IDENTITY_NAME
from rafter_transport.peer_log import PeerLog
from rafterd.cluster_settings.files import change_files
from rafterd.config.secret_file import SecretFileError, read_secret_file, write_secret_file
from rafterd.multiraft.shared import SharedState

logger = logging.getLogger(f"rafter.{__name__}")
_failures: Final = PeerLog(logger)

RESET_FILE: Final = "reset-default-user"
"""Has the hash of the new password."""
TAKE_SECONDS: Final = 3.0
_POLL_SECONDS: Final = 0.05
_DIGEST: Final = re.compile(rb"[0-9a-f]{64}")


class ResetError(Exception):
    """The request cannot be made. The text says why."""


def request_reset(directory: Path) -> str:
    """Leave a request in a data directory, and return the new password. Raises ResetError."""
    if not os.path.exists(directory / IDENTITY_NAME):
        raise ResetError(
            f"{directory} contains no node data that this user can read: name the node's "
            "directory with --config or --data-dir, and run this as root or as the node's user"
        )
    password, path = secrets.token_hex(24), str(directory / RESET_FILE)
    try:
        write_secret_file(path, path, digest_of(password.encode()))
    except SecretFileError as error:
        raise ResetError(str(error)) from error
    return password


def is_taken_in_time(directory: Path) -> bool:
    """Wait for a running node to take the request; return whether it has."""
    end_seconds = time.monotonic() + TAKE_SECONDS
    while time.monotonic() < end_seconds:
        time.sleep(_POLL_SECONDS)
        if not os.path.lexists(directory / RESET_FILE):
            return True
    return False


def take_reset(directory: Path, shared: SharedState) -> None:
    """Pass a request on to the shards, if there is one. The supervisor polls this."""
    path = directory / RESET_FILE
    if not os.path.lexists(path):
        return
    try:
        digest = read_secret_file(str(path), str(path), 128)
        if not _DIGEST.fullmatch(digest):
            raise SecretFileError(f"{path}: was not written by `rafterd reset-default-user`")
        path.unlink()
        sync_directory(str(directory))
    except (OSError, SecretFileError) as error:
        _failures.report("", RESET_FILE, LogEvent("default user not reset", error=error))
        return
    logger.warning(LogEvent("default user reset"))
    change_files(shared, lambda files: replace(files, reset=digest))
