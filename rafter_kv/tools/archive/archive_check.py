"""Finds the usable restore points, the flushes and the damaged files of an archive."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from contextlib import suppress
from typing import Final, NamedTuple, TypeAlias

from rafter_core.sessions.batch import (
    BatchError,
    PayloadError,
    gather_chunks,
    unpack_payload,
    unpacking_commands,
)
from rafter_core.slices import finish
from rafter_kv.data.machine.effects import EFFECTS
from rafter_kv.data.state.databases import split_database
from rafter_kv.tools.archive.archive_chain import Link
from rafter_kv.tools.archive.archive_file import (
    ArchiveReader,
    ChunkHeader,
    CopyHeader,
    read_entries,
)
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.archive.archive_replay import RestorePoint
from rafter_kv.tools.backup.blocks import BackupError, unpacked
from rafter_kv.tools.backup.timestamps import exact_text

_LINKS_MAX: Final = 1000
"""How far back the predecessor of a log chunk is sought, past the files of other clusters."""
_Roots: TypeAlias = dict[int, set[int]]
"""By the time of a full copy, the groups whose log leads from it to a restore point."""


class Stretch(NamedTuple):
    """Consecutive restore points that are all intact, or all damaged."""

    first_ms: int
    last_ms: int
    moments: int
    longest_ms: int
    """The longest gap between restore points: nothing changed, or no archiver ran."""
    is_lost: bool
    """Whether a file that is needed to restore them is damaged or missing."""


class Flush(NamedTuple):
    """The first FLUSHALL, or FLUSHDB of one database, between two restore points."""

    command: str
    moment_ms: int
    before_ms: int | None
    """The last intact restore point before it, if the archive has one."""


def cluster_spans(folder: ArchiveFolder) -> list[tuple[int, int]]:
    """Return the first and last restore point of each cluster in an archive. Raises OSError."""
    points = folder.points()
    clusters = [[ms for each in copies for ms in points[each]] for copies in folder.clusters()]
    return [(each[0], each[-1]) for each in clusters if each]


def spans_text(spans: list[tuple[int, int]]) -> str:
    """Describe the result of `cluster_spans`."""
    listed = "; ".join(f"'{exact_text(first)}' to '{exact_text(last)}'" for first, last in spans)
    return f"it has restore points of {len(spans)} clusters ({listed})"


def open_restore_point(folder: ArchiveFolder, to_ms: int | None) -> RestorePoint:
    """Return the newest restore point, or the last one that is not after `to_ms`.

    Older copies are used if the newest are damaged or foreign. Raises BackupError and OSError.
    """
    if not folder.chunks:
        raise BackupError(
            "no restore point: the archive is missing or its first copy is incomplete"
        )
    if to_ms is None and len(spans := cluster_spans(folder)) > 1:
        raise BackupError(f"{spans_text(spans)}: choose one with --to")
    moments = [each for each in folder.chunks if to_ms is None or each <= to_ms]
    if not moments:
        raise BackupError(f"the archive begins at {exact_text(next(iter(folder.chunks)))}")
    moment_ms = moments[-1]
    fault = BackupError("the full copies that it needs are missing")
    for number, copies_ms in enumerate(folder.copies_before(moment_ms)):
        try:
            return RestorePoint(folder, copies_ms, moment_ms)
        except BackupError as error:
            if not number:
                fault = error
    raise fault


class ArchiveCheck:
    """Reads all files of an archive."""

    def __init__(self, folder: ArchiveFolder) -> None:
        self._folder = folder
        self.damages: list[str] = []
        self.flushes: list[Flush] = []
        # By history, the last restore point so far that is intact.
        self._intact: dict[str, int] = {}

    def stretches(self) -> Iterator[Stretch]:
        """Yield the restore points in order, and collect `damages`. Raises OSError."""
        stretch: Stretch | None = None
        for moment_ms, is_lost in self._moments():
            if stretch is None or stretch.is_lost != is_lost:
                if stretch is not None:
                    yield stretch
                stretch = Stretch(moment_ms, moment_ms, 1, 0, is_lost)
            else:
                pause_ms = max(stretch.longest_ms, moment_ms - stretch.last_ms)
                stretch = stretch._replace(
                    last_ms=moment_ms, moments=stretch.moments + 1, longest_ms=pause_ms
                )
        if stretch is not None:
            yield stretch

    def _moments(self) -> Iterator[tuple[int, bool]]:
        """Yield each restore point, and whether it is lost."""
        folder = self._folder
        copies: dict[int, list[CopyHeader]] = {}
        every: list[CopyHeader] = []  # older log chunks do not name their full copy
        recent: deque[tuple[Link, _Roots]] = deque(maxlen=_LINKS_MAX)
        steps = [(each, "") for each in folder.copies] + [*folder.chunks.items()]
        for moment_ms, name in sorted(steps):
            if not name:
                copies[moment_ms] = [*self._read_copies(moment_ms)]
                every += copies[moment_ms]
                continue
            try:
                link = self._read_chunk(name)
            except BackupError as error:
                self.damages.append(str(error))
                yield moment_ms, True
                continue
            before = next((roots for each, roots in reversed(recent) if link.follows(each)), {})
            roots = {ms: groups & link.since.keys() for ms, groups in before.items()}
            for copy in filter(link.starts_from, copies.get(link.header.copies_ms) or every):
                roots.setdefault(copy.moment_ms, set()).add(copy.group)
            recent.append((link, roots))
            if is_intact := any(len(groups) == len(link.since) for groups in roots.values()):
                self._intact[link.header.history] = moment_ms
            yield moment_ms, not is_intact

    def _read_chunk(self, name: str) -> Link:
        """Read a log chunk to its end and note its flushes."""
        since, stamps = {}, {}
        with self._folder.reading(name) as file:
            reader = ArchiveReader(file, ChunkHeader)
            for group, position, parts in reader.sections():
                since[group] = position
                entries = read_entries(position, unpacked(parts))
                stamps[group] = find_flushes(payload for _, payload in entries)
        first: dict[str, Flush] = {}
        for moment_ms, command in sorted(
            (timestamp_ms - reader.ends[group].ahead_ms, command)
            for group, found in stamps.items()
            for command, timestamp_ms in found.items()
        ):
            before_ms = self._intact.get(reader.header.history)
            first.setdefault(command, Flush(command, moment_ms, before_ms))
        self.flushes += first.values()
        return Link(name, reader.header, since, reader.ends)

    def _read_copies(self, copies_ms: int) -> Iterator[CopyHeader]:
        """Yield the headers of the intact files of a full copy."""
        for name in self._folder.copies[copies_ms].values():
            try:
                with self._folder.reading(name) as file:
                    reader = ArchiveReader(file, CopyHeader)
                    for _ in reader.sections():
                        pass
            except BackupError as error:
                self.damages.append(str(error))
            else:
                yield reader.header


def find_flushes(payloads: Iterable[bytes]) -> dict[str, int]:
    """Return a description of each kind of flush in a log, with the group time of the first."""
    found: dict[str, int] = {}
    chunks: list[bytes] = []
    for payload in filter(None, payloads):
        # A log may begin within a large batch, or be that of a later version.
        with suppress(BatchError, PayloadError):
            content = unpack_payload(payload)
            timestamp_ms, items = content.timestamp_ms, content.items
            for blob in gather_chunks(chunks, items)[3::4]:
                for flush in _flushes_in(blob):
                    found.setdefault(flush, timestamp_ms)
    return found


def _flushes_in(blob: object) -> Iterator[str]:
    if isinstance(blob, bytes) and b"FLUSH" not in blob:
        return
    for marked in finish(unpacking_commands(blob)):
        database, command = split_database(marked)
        if command[0] == b"FLUSHALL":
            yield "FLUSHALL"
        elif command[0] == b"FLUSHDB":
            yield f"FLUSHDB of database {database}"
        elif command[0] == EFFECTS:
            _name, _time, _keys, _reply, *writes = command
            for chunk in writes:
                yield from _flushes_in(chunk)
