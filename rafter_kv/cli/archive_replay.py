"""An archive brought to one of its moments: images of all groups, as a backup of it would have.

What is archived of the logs is applied to the copies by the state machine itself, one group after
the other. All files are read and checked before the first image is made. The logs are kept in a
temporary file meanwhile, compressed as they are, since a piece has some of each group.
"""

from __future__ import annotations

import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from typing import BinaryIO, Final, NamedTuple, Self

from rafter_core.state_machine import Update
from rafter_kv.cli.archive_file import (
    ArchiveReader,
    CopyHeader,
    GroupEnd,
    PieceHeader,
    Position,
    read_entries,
)
from rafter_kv.cli.archive_folder import ArchiveFolder
from rafter_kv.cli.backup_file import GroupImage
from rafter_kv.cli.blocks import BackupError, unpacked
from rafter_kv.machine.batch import PayloadError
from rafter_kv.machine.machine import KeyValueMachine
from rafter_kv.slots import owned_slots
from rafter_kv.state.image_frames import SnapshotError
from rafter_kv.state.snapshots import PreparedSnapshot

_ENTRIES_TOGETHER: Final = 64
"""So many are given to the state machine at once."""


class _Stretch(NamedTuple):
    """The entries of a group in a piece: where they begin in the log, and in the temporary file."""

    since: Position
    parts: list[tuple[int, int]]
    """Offsets and lengths."""


@contextmanager
def _naming(name: str) -> Iterator[None]:
    """Put the name of a file in front of what is wrong with it."""
    try:
        yield
    except BackupError as error:
        raise BackupError(f"{name}: {error}") from error
    except SnapshotError as error:
        raise BackupError(f"{name}: the copy of a group cannot be read: {error}") from error


class ArchivedMoment:
    """A moment of an archive; to be used in a `with` block. Raises BackupError and OSError."""

    def __init__(self, folder: ArchiveFolder, copies_ms: int, moment_ms: int) -> None:
        """Read and check all that leads from full copies to the moment of a piece."""
        self.moment_ms = moment_ms
        self.offset = 0
        """Nothing: there is no file to compare it with."""
        self._folder = folder
        self._copies = folder.copies[copies_ms]
        self._logs: BinaryIO = tempfile.TemporaryFile()  # noqa: SIM115 - see `__exit__`
        self._stretches: dict[int, list[_Stretch]] = {}
        self._header: PieceHeader
        self._ends: dict[int, GroupEnd] = {}
        self._reached: dict[int, Position] = {}
        self._histories: set[str] = set()
        try:
            self._check_copies()
            for name in folder.pieces_between(copies_ms, moment_ms):
                self._take_piece(name)
        except BaseException:
            self._logs.close()
            raise

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self._logs.close()

    def groups(self) -> Iterator[GroupImage]:
        """Yield the image of each group at the moment; takes the memory of one group."""
        for group in sorted(self._copies):
            yield GroupImage(group, self._ends[group].ahead_ms, self._image(group))

    # Checks -----------------------------------------------------------------------------------

    def _check_copies(self) -> None:
        for group, name in sorted(self._copies.items()):
            with self._folder.store.read(name) as file, _naming(name):
                reader = ArchiveReader(file, CopyHeader)
                if reader.header.group != group:
                    raise BackupError(f"it is the copy of group {reader.header.group}")
                for _ in reader.sections():
                    pass
                self._reached[group] = reader.header.position
                self._histories.add(reader.header.history)

    def _take_piece(self, name: str) -> None:
        """Keep the entries of a piece, which must follow those before."""
        with self._folder.store.read(name) as file, _naming(name):
            reader = ArchiveReader(file, PieceHeader)
            self._histories.add(reader.header.history)
            if len(self._histories) > 1:
                raise BackupError("it is of another cluster than the copies before it")
            if reader.header.groups != len(self._copies):
                raise BackupError(f"there are {len(self._copies)} of {reader.header.groups} copies")
            for section in reader.sections():
                reached = self._reached[section.group]
                if section.since.index > reached.index:
                    raise BackupError(
                        f"the log of group {section.group} is missing from entry "
                        f"{reached.index + 1:,} to {section.since.index:,}"
                    )
                parts = []
                for part in section.parts:
                    parts.append((self._logs.tell(), len(part)))
                    self._logs.write(part)
                self._stretches.setdefault(section.group, []).append(_Stretch(section.since, parts))
            self._reached = {group: end.position for group, end in reader.ends.items()}
        self._header, self._ends = reader.header, reader.ends

    # Replay -----------------------------------------------------------------------------------

    def _image(self, group: int) -> Iterator[bytes]:
        machine = KeyValueMachine()
        machine.scripts.owns_slot = owned_slots(group, self._header.groups)
        images: list[PreparedSnapshot] = []

        def mark(name: bytes) -> None:
            if name == self._header.mark:
                images.append(machine.prepare_image())

        machine.mark_with(mark)
        name = self._copies[group]
        with self._folder.store.read(name) as file, _naming(name):
            reader = ArchiveReader(file, CopyHeader)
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
            raise BackupError(f"the log of group {group} does not have the mark of the moment")
        yield from machine.save_snapshot(images[-1])

    def _replay(self, group: int, machine: KeyValueMachine, position: Position) -> None:
        """Apply all entries behind a position. Raises BackupError."""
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
