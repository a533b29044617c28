"""Replays an archive to a restore point, which gives the same snapshots as a backup.

The state machine applies the archived logs to the copies, one group at a time. All files are read
and checked before the first snapshot is made. The logs are kept in a temporary file meanwhile,
still compressed, since a log chunk mixes all groups.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, Final, NamedTuple, Self

from rafter_core.sessions.batch import PayloadError
from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.snapshots import PreparedSnapshot
from rafter_kv.slots import owned_slots
from rafter_kv.tools.backup.archive_file import (
    ArchiveReader,
    ChunkHeader,
    CopyHeader,
    GroupEnd,
    Position,
    read_entries,
)
from rafter_kv.tools.backup.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.backup_file import GroupSnapshot
from rafter_kv.tools.backup.blocks import BackupError, unpacked

_ENTRIES_TOGETHER: Final = 64
"""The number of entries per call of the state machine."""


class _Stretch(NamedTuple):
    """Where a group's entries of a log chunk begin, in the log and in the temporary file."""

    name: str
    header: ChunkHeader
    since: Position
    end: int
    parts: list[tuple[int, int]]
    """Offsets and lengths."""


@contextmanager
def _naming(name: str) -> Iterator[None]:
    """Prefix errors with the file name."""
    try:
        yield
    except BackupError as error:
        raise BackupError(f"{name}: {error}") from error
    except SnapshotError as error:
        raise BackupError(f"{name}: the copy of a group cannot be read: {error}") from error


class RestorePoint:
    """A restore point of an archive, as a context manager. Raises BackupError and OSError."""

    def __init__(self, folder: ArchiveFolder, copies_ms: int, moment_ms: int) -> None:
        """Read and verify the full copies and log chunks that a restore point needs."""
        self.moment_ms = moment_ms
        self.offset = 0
        """Always 0: there is no single file to report progress for."""
        self.recorded_keys: int | None = None
        """Always None: logs do not count keys."""
        self.settings: dict[str, str] | None = None
        self.users: list[bytes] | None = None
        """See `backup_settings`. None if the archive does not include them."""
        self._folder = folder
        self._copies = folder.copies[copies_ms]
        self._logs: BinaryIO = tempfile.TemporaryFile()  # noqa: SIM115 - see `__exit__`
        self._stretches: dict[int, list[_Stretch]] = {}
        self._header: ChunkHeader
        self._ends: dict[int, GroupEnd] = {}
        try:
            for name in folder.chunks_between(copies_ms, moment_ms):
                self._take_chunk(name)
            self._check_copies()
        except BaseException:
            self._logs.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._logs.close()

    def groups(self) -> Iterator[GroupSnapshot]:
        """Yield the snapshot of each group at the restore point; takes the memory of one group."""
        for group in sorted(self._ends):
            yield GroupSnapshot(group, self._ends[group].ahead_ms, self._image(group))

    def rewind(self) -> None:
        """Do nothing: `groups` replays the archive each time."""

    # Checks -----------------------------------------------------------------------------------

    def _check_copies(self) -> None:
        """Check that each group with slots at the restore point has a copy and its log since."""
        groups = sorted(self._ends.keys() & self._copies.keys())
        for group in groups:
            name = self._copies[group]
            with self._folder.store.read(name) as file, _naming(name):
                reader = ArchiveReader(file, CopyHeader)
                if reader.header.group != group:
                    raise BackupError(f"it is the copy of group {reader.header.group}")
                for _ in reader.sections():
                    pass
            self._check_log(reader.header)
        if len(groups) != self._header.groups:
            raise BackupError(f"there are {len(groups)} of {self._header.groups} copies")

    def _check_log(self, copy: CopyHeader) -> None:
        reached = copy.position.index
        for name, header, since, end, _ in self._stretches[copy.group]:
            if header.history != copy.history:
                raise BackupError(
                    f"{name}: it belongs to a different cluster than the preceding copies"
                )
            if since.index > reached:
                raise BackupError(
                    f"{name}: the log of group {copy.group} is missing from entry "
                    f"{reached + 1:,} to {since.index:,}"
                )
            reached = end

    def _take_chunk(self, name: str) -> None:
        """Keep the entries of a log chunk."""
        sections = []
        with self._folder.store.read(name) as file, _naming(name):
            reader = ArchiveReader(file, ChunkHeader)
            for section in reader.sections():
                parts = []
                for part in section.parts:
                    parts.append((self._logs.tell(), len(part)))
                    self._logs.write(part)
                sections.append((section.group, section.since, parts))
        self._header, self._ends = reader.header, reader.ends
        self.settings = reader.header.settings
        if reader.header.users is not None or not reader.header.users_digest:
            self.users = reader.header.users
        for group, since, parts in sections:
            stretch = _Stretch(name, reader.header, since, reader.ends[group].position.index, parts)
            self._stretches.setdefault(group, []).append(stretch)

    # Replay -----------------------------------------------------------------------------------

    def _image(self, group: int) -> Iterator[bytes]:
        machine = KeyValueMachine()
        images: list[PreparedSnapshot] = []

        def mark(name: bytes) -> None:
            if name == self._header.mark:
                images.append(machine.prepare_image())

        machine.mark_with(mark)
        name = self._copies[group]
        with self._folder.store.read(name) as file, _naming(name):
            reader = ArchiveReader(file, CopyHeader)
            # Only scripts of feature level 1 ask for it, and they precede all migrations.
            groups = reader.header.groups or self._stretches[group][0].header.groups
            if group <= groups:
                machine.scripts.owns_slot = owned_slots(group, groups)
            for section in reader.sections():
                machine.recover_from_snapshot(unpacked(section.parts))
        try:
            self._replay(group, machine, reader.header.position)
        except PayloadError as error:
            raise BackupError(
                f"the log of group {group} cannot be applied: {error}; use the version "
                f"{self._header.version} that wrote it"
            ) from error
        if not images:
            raise BackupError(f"the log of group {group} lacks the barrier of the restore point")
        yield from machine.save_snapshot(images[-1])

    def _replay(self, group: int, machine: KeyValueMachine, position: Position) -> None:
        """Apply all entries after a position. Raises BackupError."""
        updates: list[Update] = []
        for found, payload in self._entries(group):
            if found.index < position.index:
                continue
            if found.index == position.index:
                if found.term != position.term:
                    raise BackupError(f"the log of group {group} does not belong to its copy")
                continue
            position = found
            updates.append(Update(found.index, payload, None))
            if len(updates) == _ENTRIES_TOGETHER:
                machine.update(updates)
                updates = []
        machine.update(updates)

    def _entries(self, group: int) -> Iterator[tuple[Position, bytes]]:
        for stretch in self._stretches.get(group, ()):
            yield from read_entries(stretch.since, unpacked(map(self._read, stretch.parts)))

    def _read(self, place: tuple[int, int]) -> bytes:
        offset, length = place
        self._logs.seek(offset)
        return self._logs.read(length)
