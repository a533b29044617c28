"""Keeps the files of damaged replicas for diagnosis, in `damaged/<shard>` of the data directory.

Each repair has an entry: a directory `<unix time>-group-<group>-<replica>`, or `<unix time>-log`
for the whole log of a shard. The server never reads the files again. It uses the names of the
entries to count recent repairs, so an entry that exceeds the size limit is emptied, not removed.
"""

from __future__ import annotations

import contextlib
import os
import re
from collections.abc import Iterable
from pathlib import Path
from typing import NamedTuple

from rafter_storage.data_directory import is_directory, remove_tree
from rafter_storage.file_system import FileSystem, opened, read_exactly, replace_file, write_exactly

QUARANTINE_NAME = "damaged"
BYTES_MAX = 1 << 30
KEEP_SECONDS = 7 * 24 * 3600

_REASON_NAME = "reason"
_ENTRY_NAME = re.compile(r"([0-9]{1,18})-(?:log|group-([0-9]{1,9})-([0-9]{1,20}))")
_COPY_BYTES = 1 << 20


class PastRepair(NamedTuple):
    """A replica, by its id in raft, that was discarded at a Unix time."""

    seconds: int
    group: int
    replica: int


class Quarantine:
    """The damaged files of one shard. All methods block, and raise `OSError`."""

    def __init__(
        self, data_directory: Path, shard: int, files: FileSystem, bytes_max: int = BYTES_MAX
    ) -> None:
        self.path = data_directory / QUARANTINE_NAME / str(shard)
        self._files = files
        self._bytes_max = bytes_max

    def history(self) -> list[PastRepair]:
        """Return the repairs that have an entry, newest first."""
        return [PastRepair(*map(int, entry.groups())) for entry in self._entries() if entry[2]]

    def keep_replica(
        self, repair: PastRepair, reason: str, snapshots: Path, segment: Path | None
    ) -> None:
        """Move the snapshots of a replica here, and copy its damaged segment, which is shared."""
        files = self._files
        try:
            entry = self._add(f"{repair.seconds}-group-{repair.group}-{repair.replica}", reason)
            if is_directory(files, snapshots):
                self._move([snapshots], entry)
            if segment is not None and self._size(segment) <= self._room():
                self._copy(segment, entry / segment.name)
        finally:
            self._prune(repair.seconds)

    def keep_log(self, seconds: int, reason: str, paths: Iterable[Path]) -> None:
        """Move the files of a discarded log here."""
        try:
            self._move([*paths], self._add(f"{seconds}-log", reason))
        finally:
            self._prune(seconds)

    def _add(self, name: str, reason: str) -> Path:
        entry = self.path / name
        for directory in (self.path.parent, self.path, entry):
            with contextlib.suppress(FileExistsError):
                self._files.make_directory(directory)
            self._files.sync_directory(directory.parent)
        text = f"{reason}\n".encode(errors="replace")
        replace_file(self._files, entry / _REASON_NAME, entry / "reason.tmp", text)
        return entry

    def _move(self, paths: list[Path], entry: Path) -> None:
        for path in paths:
            self._files.rename(path, entry / path.name)
        for directory in (entry, *sorted({path.parent for path in paths})):
            self._files.sync_directory(directory)

    def _copy(self, source: Path, target: Path) -> None:
        files = self._files
        flags = os.O_RDWR | os.O_CREAT | os.O_TRUNC
        with opened(files, source) as reading, opened(files, target, flags) as writing:
            for offset in range(0, files.size(reading), _COPY_BYTES):
                block = read_exactly(files, reading, _COPY_BYTES, offset)
                write_exactly(files, writing, [block], offset)

    def _room(self) -> int:
        """Return the size limit: the new replica needs the free space more."""
        return min(self._bytes_max, self._files.free_bytes(self.path) // 4)

    def _prune(self, now_seconds: int) -> None:
        """Remove expired entries, and the files that do not fit beside newer ones."""
        files, room = self._files, self._room()
        for found in self._entries():
            entry = self.path / found[0]
            if int(found[1]) < now_seconds - KEEP_SECONDS:
                remove_tree(files, entry)
                continue
            for name in sorted({*files.names(entry)} - {_REASON_NAME}, reverse=True):
                size = self._size(entry / name)
                if size <= room:
                    room -= size
                elif is_directory(files, entry / name):
                    remove_tree(files, entry / name)
                else:
                    files.unlink(entry / name)

    def _entries(self) -> list[re.Match[str]]:
        names = self._files.names(self.path) if is_directory(self._files, self.path) else []
        found = filter(None, map(_ENTRY_NAME.fullmatch, names))
        return sorted(found, key=lambda entry: (int(entry[1]), entry[0]), reverse=True)

    def _size(self, path: Path) -> int:
        status = self._files.status(path)
        if status is not None and status.is_directory:
            return sum(self._size(path / name) for name in self._files.names(path))
        return 0 if status is None else status.size
