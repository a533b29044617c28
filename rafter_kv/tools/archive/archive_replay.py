"""Replays an archive to a restore point, which gives the same snapshots as a backup.

The state machine applies the archived logs to the copies, one group at a time. All files are read
and checked before the first snapshot is made. The logs are kept in a temporary file meanwhile,
still compressed, since a log chunk mixes all groups.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from typing import BinaryIO, Final, Self, TypeAlias

from rafter_core.sessions.batch import PayloadError
from rafter_core.sessions.served_machine import SnapshotError
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.snapshots import PreparedSnapshot
from rafter_kv.slots import owned_slots
from rafter_kv.tools.archive.archive_chain import Link, chain_of
from rafter_kv.tools.archive.archive_file import (
    ArchiveReader,
    ChunkHeader,
    CopyHeader,
    Position,
    read_entries,
)
from rafter_kv.tools.archive.archive_folder import ArchiveFolder
from rafter_kv.tools.backup.backup_file import GroupSnapshot
from rafter_kv.tools.backup.backup_state import frames_after_state
from rafter_kv.tools.backup.blocks import BackupError, unpacked

_ENTRIES_TOGETHER: Final = 64
"""The number of entries per call of the state machine."""

_Parts: TypeAlias = list[tuple[int, int]]
"""The offsets and lengths of a group's entries of one log chunk, in the temporary file."""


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
        self._parts: dict[tuple[str, int], _Parts] = {}
        # By group, the log chunks from its copy on.
        self._chains: dict[int, list[Link]] = {}
        try:
            chain, gap = self._take_chunks(folder.chunks_between(copies_ms, moment_ms))
            self._header, self._ends = chain[-1].header, chain[-1].ends
            self._check_copies(chain, gap)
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

    def _check_copies(self, chain: list[Link], gap: BackupError | None) -> None:
        """Check that each group with slots at the restore point has a copy and its log since."""
        groups = sorted(self._ends.keys() & self._copies.keys())
        for group in groups:
            with self._folder.reading(self._copies[group]) as file:
                reader = ArchiveReader(file, CopyHeader)
                if reader.header.group != group:
                    raise BackupError(f"it is the copy of group {reader.header.group}")
                is_own = reader.header.history == self._header.history
                for section in reader.sections() if is_own else ():
                    # This refuses group state of an unknown kind.
                    next(frames_after_state(unpacked(section.parts), Databases()))
            self._chains[group] = self._log_from(reader.header, chain, gap)
        if len(groups) != self._header.groups:
            raise BackupError(f"there are {len(groups)} of {self._header.groups} copies")

    def _log_from(self, copy: CopyHeader, chain: list[Link], gap: BackupError | None) -> list[Link]:
        """Return the log chunks that lead from a copy to the restore point."""
        at, group, first = copy.position, copy.group, chain[-1]
        for number, link in reversed([*enumerate(chain)]):
            if group not in link.since:
                break
            first = link
            if link.starts_from(copy) and (
                at == link.since[group]
                or any(found == at for found, _ in self._entries(link, group))
            ):
                return chain[number:]
        if copy.history != first.header.history or first.since[group].index <= at.index:
            raise BackupError(
                f"{first.name}: it belongs to a different cluster than the preceding copies"
            )
        raise gap or BackupError(
            f"{first.name}: the log of group {group} is missing from entry {at.index + 1:,} to "
            f"{first.since[group].index:,}"
        )

    def _take_chunks(self, names: list[str]) -> tuple[list[Link], BackupError | None]:
        """Return the chain to the last log chunk, and the fault of a file that may precede it."""
        links, faults = [], {}
        for name in names:
            try:
                links.append(self._take_chunk(name))
            except BackupError as error:
                if name == names[-1]:
                    raise
                faults[name] = error
        chain = chain_of(links)
        self.settings = chain[-1].header.settings
        for link in chain:
            if link.header.users is not None or not link.header.users_digest:
                self.users = link.header.users
        return chain, next(
            (faults[name] for name in reversed(faults) if name < chain[0].name), None
        )

    def _take_chunk(self, name: str) -> Link:
        """Keep the entries of a log chunk."""
        since = {}
        with self._folder.reading(name) as file:
            reader = ArchiveReader(file, ChunkHeader)
            for section in reader.sections():
                since[section.group] = section.since
                parts = self._parts[name, section.group] = []
                for part in section.parts:
                    parts.append((self._logs.tell(), len(part)))
                    self._logs.write(part)
        return Link(name, reader.header, since, reader.ends)

    # Replay -----------------------------------------------------------------------------------

    def _image(self, group: int) -> Iterator[bytes]:
        machine = KeyValueMachine()
        images: list[PreparedSnapshot] = []

        def mark(name: bytes) -> None:
            if name == self._header.mark:
                images.append(machine.prepare_image())

        machine.mark_with(mark)
        with self._folder.reading(self._copies[group]) as file:
            reader = ArchiveReader(file, CopyHeader)
            # Only scripts of feature level 1 ask for it, and they precede all migrations.
            groups = reader.header.groups or self._chains[group][0].header.groups
            if group <= groups:
                machine.scripts.owns_slot = owned_slots(group, groups)
            for section in reader.sections():
                try:
                    machine.recover_from_snapshot(unpacked(section.parts))
                except SnapshotError as error:
                    raise BackupError(f"the copy of a group cannot be read: {error}") from error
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
        for link in self._chains[group]:
            for found, payload in self._entries(link, group):
                if found.index > position.index:
                    updates.append(Update(found.index, payload, None))
                if len(updates) == _ENTRIES_TOGETHER:
                    machine.update(updates)
                    updates = []
        machine.update(updates)

    def _entries(self, link: Link, group: int) -> Iterator[tuple[Position, bytes]]:
        parts = map(self._read, self._parts[link.name, group])
        return read_entries(link.since[group], unpacked(parts))

    def _read(self, place: tuple[int, int]) -> bytes:
        offset, length = place
        self._logs.seek(offset)
        return self._logs.read(length)
