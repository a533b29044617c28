"""Divides a backup or a restore point into runs of groups, which can be restored one at a time."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import chain

from rafter_kv.tools.archive.archive_replay import RestorePoint
from rafter_kv.tools.backup.backup_file import BackupReader, GroupSnapshot


class BackupPart:
    """Consecutive groups of a source, up to the one with which they reach `size_bytes`."""

    def __init__(
        self, source: BackupReader | RestorePoint, rest: Iterator[GroupSnapshot], size_bytes: int
    ) -> None:
        self.moment_ms = source.moment_ms
        self.groups_read = 0
        self._source = source
        self._rest = rest
        self._left_bytes = size_bytes

    @property
    def offset(self) -> int:
        """How many bytes of the whole source were read."""
        return self._source.offset

    def groups(self) -> Iterator[GroupSnapshot]:
        """Yield the groups, once. Raises BackupError and OSError."""
        for image in self._rest:
            self.groups_read += 1
            yield image._replace(chunks=map(self._counted, image.chunks))
            if self._left_bytes <= 0:
                return

    def _counted(self, chunk: bytes) -> bytes:
        self._left_bytes -= len(chunk)
        return chunk


def parts_of(source: BackupReader | RestorePoint, size_bytes: int) -> Iterator[BackupPart]:
    """Yield the parts of a source. Read each to its end before asking for the next."""
    rest = source.groups()
    for first in rest:
        yield BackupPart(source, chain([first], rest), size_bytes)
