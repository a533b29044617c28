"""Marker files that identify the replica to which a node's files belong.

A node's first replica of a group needs no marker. When the replica moves away, the marker records
it as *gone*: its log and snapshots are removed, and its log is never recreated. Otherwise the node
would forget its votes and acknowledgements. If the group returns to the node, it is a new replica,
whose ID the marker holds.

Each mark is a small file, `replicas/<group>` in the data directory.
"""

from __future__ import annotations

import contextlib
import json
from pathlib import Path
from typing import NamedTuple

from rafter_storage.data_directory import is_directory, replicas_directory
from rafter_storage.errors import DataDirectoryError
from rafter_storage.file_system import (
    REAL_FILE_SYSTEM,
    FileSystem,
    read_file,
    replace_file,
)
from rafter_storage.identity import json_checksum

MARK_FORMAT = 1

_FILE_BYTES_MAX = 4096


class ReplicaMark(NamedTuple):
    """The newest replica that a node had of a group, by its id in raft."""

    replica: int
    is_gone: bool


class ReplicaMarks:
    """The marks in the data directory `data_directory`. `store` may be called on any thread.

    Several processes may use one directory, each for its own groups.
    """

    def __init__(self, data_directory: Path, files: FileSystem = REAL_FILE_SYSTEM) -> None:
        self._directory = replicas_directory(data_directory)
        self._files = files

    def find(self, group: int) -> ReplicaMark | None:
        """Return the mark of a group, None without one.

        Raises `DataDirectoryError` if it is damaged or cannot be read.
        """
        files, path = self._files, self._directory / str(group)
        try:
            if files.status(path) is None:
                return None
            data = read_file(files, path, _FILE_BYTES_MAX)
        except OSError as error:
            raise DataDirectoryError(f"cannot read {path}: {error}") from error
        try:
            fields = json.loads(data)
            checksum = fields.pop("checksum")
            if fields["format"] != MARK_FORMAT or checksum != json_checksum(fields):
                raise ValueError("its format or its checksum is wrong")
            return ReplicaMark(int(fields["replica"]), bool(fields["is_gone"]))
        except (KeyError, TypeError, ValueError, AttributeError) as error:
            raise DataDirectoryError(f"{path} is damaged: {error}") from error

    def store(self, group: int, mark: ReplicaMark) -> None:
        """Replace the mark of a group, durable on return. Raises `DataDirectoryError`."""
        files, directory = self._files, self._directory
        path, temporary = directory / str(group), directory / f"{group}.tmp"
        fields: dict[str, object] = {"format": MARK_FORMAT, "group": group, **mark._asdict()}
        fields["checksum"] = json_checksum(fields)
        try:
            if not is_directory(files, directory):
                _make(files, directory)
            replace_file(files, path, temporary, json.dumps(fields).encode() + b"\n")
        except OSError as error:
            raise DataDirectoryError(f"cannot write {path}: {error}") from error


def _make(files: FileSystem, directory: Path) -> None:
    with contextlib.suppress(FileExistsError):  # another shard of the node was quicker
        files.make_directory(directory)
    files.sync_directory(directory.parent)
