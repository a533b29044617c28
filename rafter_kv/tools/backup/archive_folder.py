"""The contents of an archive, derived from its file names.

`rafter-20261220T143000.123Z.log` is the log chunk that leads to that restore point. The full copy
of group 12 that began then is `rafter-20261220T143000.123Z-12.copy`. Each restore point is later
than all before, even if the clock is set back, and a log chunk is written only once all its groups
have an earlier copy. So a restore point is restored from the newest copies before it, and from the
log chunks between. The copy of a group that receives its first slots is added to the newest copies,
under their time.
"""

from __future__ import annotations

import re
from bisect import bisect
from collections.abc import Callable
from contextlib import suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, Final

from rafter_kv.tools.backup.archive_file import ArchiveReader, CopyHeader
from rafter_kv.tools.backup.blocks import BackupError

if TYPE_CHECKING:
    from rafter_kv.tools.backup.file_store import FileStore

PREFIX: Final = "rafter-"
NAME_FILE: Final = "rafter-archive.id"
"""Random text that identifies the folder, whatever the path to it."""
_NAME: Final = re.compile(r"rafter-(\d{8}T\d{6}\.\d{3}Z)(?:-(\d{1,9})\.copy|\.log)")
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class ArchiveFolder:
    """The files of an archive. Lists them once, and then tracks its own additions."""

    def __init__(self, store: FileStore) -> None:
        self.store = store
        self.copies: dict[int, dict[int, str]] = {}
        """The file name of each copy, by start time in ascending order and by group."""
        self.chunks: dict[int, str] = {}
        """By restore point, in order."""
        self._identities: dict[int, set[str]] = {}
        for file in store.names(PREFIX):
            match = _NAME.fullmatch(file.name)
            moment_ms = None if match is None else _moment_of(match[1])
            if match is None or moment_ms is None:
                continue
            if match[2] is None:
                self.chunks[moment_ms] = file.name
            else:
                self.copies.setdefault(moment_ms, {})[int(match[2])] = file.name

    @property
    def last_ms(self) -> int:
        """The latest restore point that a file has in its name, 0 without any."""
        return max(self.newest_copies_ms, self.newest_chunk_ms)

    @property
    def newest_copies_ms(self) -> int:
        """When the newest copies began, 0 without any."""
        return next(reversed(self.copies), 0)

    @property
    def newest_chunk_ms(self) -> int:
        """The newest restore point that can be restored, 0 without any."""
        return next(reversed(self.chunks), 0)

    def copies_before(self, moment_ms: int) -> list[int]:
        """Return the restore points of the copies from which one can be restored, newest first."""
        return [each for each in reversed(self.copies) if each < moment_ms]

    def chunks_between(self, copies_ms: int, moment_ms: int) -> list[str]:
        """Return the log chunks that lead from copies to a restore point, in order."""
        return [name for each, name in self.chunks.items() if copies_ms < each <= moment_ms]

    def points(self) -> dict[int, list[int]]:
        """Return, for each full copy, the restore points between it and the next."""
        moments = [*self.copies]
        points: dict[int, list[int]] = {each: [] for each in moments}
        for point_ms in self.chunks:
            if after := bisect(moments, point_ms):
                points[moments[after - 1]].append(point_ms)
        return points

    def clusters(self) -> list[list[int]]:
        """Return the times of the full copies of each cluster, in order. Raises OSError.

        Copies without a readable header are left out.
        """
        clusters: list[tuple[set[str], list[int]]] = []
        for copies_ms in self.copies:
            if identity := self._identity(copies_ms):
                for known, copies in clusters:
                    if known & identity:
                        known.update(identity)
                        copies.append(copies_ms)
                        break
                else:
                    clusters.append(({*identity}, [copies_ms]))
        return [copies for _, copies in clusters]

    def _identity(self, copies_ms: int) -> set[str]:
        """Return the history and the node incarnations of a full copy; empty if unknown."""
        for name in self.copies[copies_ms].values():
            if copies_ms not in self._identities:
                with suppress(BackupError, FileNotFoundError), self.store.read(name) as file:
                    header = ArchiveReader(file, CopyHeader).header
                    self._identities[copies_ms] = {header.history, *header.nodes}
        return self._identities.get(copies_ms, set())

    def remove(self, copies_ms: int, is_time_up: Callable[[], bool] = lambda: False) -> None:
        """Remove a full copy and its log chunks, newest first, so the rest stays restorable.

        `is_time_up` is asked before each file, and leaves the rest to another call.
        """
        files = [(self.chunks, point_ms) for point_ms in reversed(self.points()[copies_ms])]
        files += [(self.copies[copies_ms], group) for group in self.copies[copies_ms]]
        for names, key in files:
            if is_time_up():
                return
            with suppress(FileNotFoundError):  # removed concurrently
                self.store.remove(names[key])
            del names[key]
        del self.copies[copies_ms]
        self._identities.pop(copies_ms, None)


def is_archive_name(name: str) -> bool:
    """Return whether the name of an unfinished file is that of a copy or log chunk."""
    return _NAME.match(name) is not None


def chunk_name(moment_ms: int) -> str:
    """Return the name of the log chunk that leads to a restore point."""
    return f"{PREFIX}{_text_of(moment_ms)}.log"


def copy_name(moment_ms: int, group: int) -> str:
    """Return the name of the copy of a group."""
    return f"{PREFIX}{_text_of(moment_ms)}-{group}.copy"


def _text_of(moment_ms: int) -> str:
    moment = _EPOCH + timedelta(milliseconds=moment_ms)
    return f"{moment:%Y%m%dT%H%M%S}.{moment_ms % 1000:03}Z"


def _moment_of(text: str) -> int | None:
    """Parse the restore point in a name; None if the date is invalid."""
    try:
        return (datetime.fromisoformat(text) - _EPOCH) // timedelta(milliseconds=1)
    except ValueError:
        return None
