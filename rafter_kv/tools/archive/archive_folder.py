"""The contents of an archive, derived from its file names.

`rafter-20261220T143000.123Z.log` is the log chunk that leads to that restore point. The full copy
of group 12 that began then is `rafter-20261220T143000.123Z-12.copy`. Each restore point is later
than all before, even if the clock is set back, and a log chunk is written only once all its groups
have an earlier copy. So a restore point is restored from the newest copies before it, and from the
log chunks between. The copy of a group that receives its first slots is added to the newest copies,
under their time. An empty `rafter-20261220T143000.123Z.request` asks for a full copy of that time
or later.
"""

from __future__ import annotations

import errno
import re
from bisect import bisect
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime, timedelta
from typing import TYPE_CHECKING, BinaryIO, Final

from xxhash import xxh3_64_digest

from rafter_kv.tools.archive.archive_file import ArchiveReader, ChunkHeader, CopyHeader
from rafter_kv.tools.backup.blocks import BackupError

if TYPE_CHECKING:
    from rafter_kv.tools.backup.file_store import FileStore

PREFIX: Final = "rafter-"
NAME_FILE: Final = "rafter-archive.id"
"""Random text that identifies the folder, whatever the path to it."""
_NAME: Final = re.compile(r"rafter-(\d{8}T\d{6}\.\d{3}Z)(?:-(\d{1,9})\.copy|\.log|\.request)")
_NOT_OF_THE_FILE: Final = (errno.EHOSTUNREACH, errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)


class ArchiveFolder:
    """The files of an archive. Lists them once, and then tracks its own additions."""

    def __init__(self, store: FileStore) -> None:
        self.store = store
        self.copies: dict[int, dict[int, str]] = {}
        """The file name of each copy, by start time in ascending order and by group."""
        self.chunks: dict[int, str] = {}
        """By restore point, in order."""
        self.sizes: dict[str, int] = {}
        """The size of each copy and log chunk, by name."""
        self.requests: dict[int, str] = {}
        """The requests for a full copy, by time."""
        self.unreadable: dict[int, str] = {}
        """By the time of a full copy, why its cluster is unknown."""
        self._identities: dict[int, set[str]] = {}
        for file in store.names(PREFIX):
            self.add(*file)

    def add(self, name: str, size_bytes: int) -> None:
        """Record a file. Full copies and log chunks must each be added in the order of time."""
        match, moment_ms = _NAME.fullmatch(name), moment_in(name)
        if match is None or moment_ms is None:
            return
        if name.endswith(".request"):
            self.requests[moment_ms] = name
            return
        self.sizes[name] = size_bytes
        if match[2] is None:
            self.chunks[moment_ms] = name
        else:
            self.copies.setdefault(moment_ms, {})[int(match[2])] = name
            self.unreadable.clear()  # worth another try

    def look_again(self) -> str:
        """List the folder, and describe one change that others have made, if any.

        Only `requests` is updated. Raises OSError.
        """
        found = ArchiveFolder(self.store)
        self.requests = found.requests
        for name, _ in sorted(self.sizes.items() ^ found.sizes.items(), reverse=True):
            if name not in found.sizes:
                return f"{name} has disappeared"
            return f"{name} has {'changed its size' if name in self.sizes else 'appeared'}"
        return ""

    @contextmanager
    def reading(self, name: str) -> Iterator[BinaryIO]:
        """Open a file. Raises BackupError with its name if it is unusable, else OSError."""
        try:
            with self.store.read(name) as file:
                yield file
        except BackupError as error:
            raise BackupError(f"{name}: {error}") from error
        except OSError as error:
            if error.errno in _NOT_OF_THE_FILE:
                raise
            raise BackupError(f"{name} cannot be read: {error.strerror}") from error

    def basis(self, copies_ms: int, groups: Iterable[int], moment_ms: int) -> bytes:
        """Return a digest of the names and sizes of the files on which a log chunk rests."""
        copies = self.copies.get(copies_ms, {})
        names = [copies[group] for group in sorted(groups) if group in copies]
        names += self.chunks_between(copies_ms, moment_ms - 1)
        return xxh3_64_digest("".join(f"{name} {self.sizes[name]}\n" for name in names).encode())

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

        Copies whose cluster is unknown are left out, and are in `unreadable`.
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
        if copies_ms not in self._identities and copies_ms not in self.unreadable:
            try:
                header = self._first_header(copies_ms)
                self._identities[copies_ms] = {header.history, *header.nodes}
            except BackupError as error:
                self.unreadable[copies_ms] = str(error)
        return self._identities.get(copies_ms, set())

    def _first_header(self, copies_ms: int) -> CopyHeader | ChunkHeader:
        """Return a header of a full copy or, failing that, of its first log chunk."""
        fault = BackupError("the full copy is missing")
        for name in self.copies[copies_ms].values():
            try:
                with self.reading(name) as file:
                    return ArchiveReader(file, CopyHeader).header
            except BackupError as error:
                fault = error
        for point_ms in self.points()[copies_ms][:1]:
            with suppress(BackupError), self.reading(self.chunks[point_ms]) as file:
                return ArchiveReader(file, ChunkHeader).header
        raise fault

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
            del self.sizes[names.pop(key)]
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


def request_name(moment_ms: int) -> str:
    """Return the name of the file that asks for a full copy."""
    return f"{PREFIX}{_text_of(moment_ms)}.request"


def _text_of(moment_ms: int) -> str:
    moment = _EPOCH + timedelta(milliseconds=moment_ms)
    return f"{moment:%Y%m%dT%H%M%S}.{moment_ms % 1000:03}Z"


def moment_in(name: str) -> int | None:
    """Return the time in the name or handle of a file; None if it has no valid one."""
    if (match := _NAME.match(name)) is None:
        return None
    try:
        return (datetime.fromisoformat(match[1]) - _EPOCH) // timedelta(milliseconds=1)
    except ValueError:
        return None
