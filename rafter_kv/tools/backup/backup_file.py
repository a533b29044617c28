"""A backup file: blocks with a snapshot of each group; see docs/internals/backup-formats.md.

After `MAGIC` come a `Header`, a `GroupStart` and the snapshot data of each group, and the `Totals`.
These records are msgpack maps. The data is compressed with zlib, and has the frames of
`data.state.snapshots`, without the state that belongs to one group alone.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import BinaryIO, Final, NamedTuple

import msgspec

from rafter_kv.tools.backup.blocks import (
    BlockReader,
    BlockWriter,
    Damage,
    Kind,
    check_format,
    damage_in,
    unpacked,
)

MAGIC: Final = b"rafter backup\n"
FORMAT: Final = 4
"""Format 2 allows packed snapshot data, whose frames older versions would skip. Format 3 allows the
values of feature level 4, at which they would fail in the middle of a restore. Format 4 allows
feeds with NOEVICT, which they would restore without it."""


class Header(msgspec.Struct, frozen=True):
    """The metadata at the start of a backup."""

    moment_ms: int
    """Unix time of the backup's restore point."""
    groups: int
    version: str
    format: int = 1
    nodes: list[str] = []
    """The incarnations of the nodes, which identify the cluster. Older files have none."""
    users: list[bytes] | None = None
    """See `backup_settings`. None if the backup does not include them."""
    settings: dict[str, str] | None = None
    """The values of CONFIG SET. None in older files."""


class GroupStart(msgspec.Struct, frozen=True):
    """The metadata that precedes a group's snapshot."""

    ahead_ms: int
    """By how much the times in the snapshot are ahead of the wall-clock time."""


class Totals(msgspec.Struct, frozen=True):
    """The totals at the end of a backup."""

    keys: int


class GroupSnapshot(NamedTuple):
    """One group of a backup. Consume `chunks` before reading the next group."""

    group: int
    ahead_ms: int
    chunks: Iterator[bytes]


class BackupWriter(BlockWriter):
    """Writes a backup to a file, which may be a pipe. Buffers one block."""

    def __init__(self, file: BinaryIO, header: Header) -> None:
        super().__init__(file, MAGIC, header)

    def begin_group(self, group: int, ahead_ms: int) -> None:
        """Begin with the snapshot of a group."""
        self.start_group(group, GroupStart(ahead_ms))

    def finish(self, totals: Totals) -> None:
        """Write the trailer, which marks the file as complete."""
        self.end(totals)


class BackupReader:
    """Reads a backup from the beginning, once. Raises BackupError wherever it is not valid."""

    def __init__(self, file: BinaryIO) -> None:
        self.recorded_keys: int | None = None
        """The number of keys in the trailer, once it was read."""
        self._file = file
        self._blocks = BlockReader(file, MAGIC)
        self.header = self._blocks.block.decoded(Header)
        check_format(self.header.format, FORMAT, self.header.version)
        self.moment_ms = self.header.moment_ms
        self.users, self.settings = self.header.users, self.header.settings

    @property
    def offset(self) -> int:
        """How many bytes were read."""
        return self._blocks.offset

    def groups(self) -> Iterator[GroupSnapshot]:
        """Yield the groups in their order, and read to the end of the file."""
        block = self._blocks.next()
        while block.kind == Kind.GROUP:
            start = block.decoded(GroupStart)
            chunks = unpacked(self._blocks.parts())
            yield GroupSnapshot(block.group, start.ahead_ms, chunks)
            for _ in chunks:
                pass
            block = self._blocks.block
        self.totals = self._blocks.finish(Totals)
        self.recorded_keys = self.totals.keys

    def rewind(self) -> None:
        """Prepare to yield the groups again. The file must be seekable."""
        self._file.seek(0)
        self._blocks = BlockReader(self._file, MAGIC)


def find_damage(file: BinaryIO) -> Iterator[Damage]:
    """Check each block of a backup: see `damage_in`."""
    return damage_in(file, MAGIC)
