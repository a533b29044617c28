"""The files of an archive: full copies of groups, and chunks of their logs.

See docs/internals/backup-formats.md.

Both are blocks as in a backup (`tools.backup.blocks`). A copy is the snapshot of one group. A
log chunk has, for each group that owns slots at its restore point, the entries after those of the
previous log chunk, up to a barrier. One transaction writes the barriers, so they are a consistent
cut.

The records below are msgpack maps. The data of a log chunk is a msgpack stream with the term and
the payload of each entry.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import BinaryIO, Final, Generic, NamedTuple, TypeVar

import msgpack
import msgspec

from rafter_kv.tools.backup.blocks import BackupError, BlockReader, BlockWriter, Kind, check_format

MAGIC: Final = b"rafter archive\n"
FORMAT: Final = 1
_PART_BYTES: Final = 512 << 10


class Position(NamedTuple):
    """An entry of a group's log."""

    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    term: int


class CopyHeader(msgspec.Struct, frozen=True, tag="copy"):
    """The header of a full copy: a group's state just after the entry at `position`."""

    moment_ms: int
    """Unix time at which the copies of all groups began."""
    history: str
    """Identifies the files whose logs belong together."""
    nodes: list[str]
    """The incarnations of the cluster's nodes."""
    group: int
    position: Position
    version: str
    format: int = FORMAT
    groups: int = 0
    """How many groups owned slots; 0 in older files."""


class ChunkHeader(msgspec.Struct, frozen=True, tag="piece"):
    """The metadata of a log chunk."""

    moment_ms: int
    """Unix time of the restore point that it leads to."""
    history: str
    nodes: list[str]
    mark: bytes
    """The name of the barrier in the logs."""
    groups: int
    version: str
    format: int = FORMAT
    users_digest: bytes = b""
    """Identifies the users of the restore point; empty if they are not archived."""
    users: list[bytes] | None = None
    """See `backup_settings`. Only in the first log chunk after full copies, and after a change."""
    settings: dict[str, str] | None = None
    """The values of CONFIG SET. None in older files."""
    previous: bytes = b""
    """The `mark` of the log chunk that this one continues; empty if none, and in older files."""
    copies_ms: int = 0
    """The time of the full copy in use; 0 in older files."""


class GroupEnd(msgspec.Struct, frozen=True):
    """Where the entries of a group end, with the barrier."""

    position: Position
    ahead_ms: int
    """By how much the group's time is ahead of the wall-clock time there."""
    has_more: bool = False
    """Whether something may follow the barrier in its entry."""


Header = TypeVar("Header", CopyHeader, ChunkHeader)


class _Form(msgspec.Struct, frozen=True):
    """The header fields that are the same in every format version."""

    format: int
    version: str


class _Start(msgspec.Struct, frozen=True):
    position: Position
    """The entry before the first."""


class _Ends(msgspec.Struct, frozen=True):
    groups: dict[int, GroupEnd]
    basis: bytes = b""


class ArchiveWriter(BlockWriter):
    """Writes one file of an archive. Buffers one block."""

    def __init__(self, file: BinaryIO, header: CopyHeader | ChunkHeader) -> None:
        super().__init__(file, MAGIC, header)

    def begin(self, group: int, position: Position) -> None:
        """Start a group's section, with the entries after a position."""
        self.start_group(group, _Start(position))

    def add(self, chunk: bytes) -> None:
        """Append a chunk of the copy or of the entries."""
        for begin in range(0, len(chunk), _PART_BYTES):
            super().add(chunk[begin : begin + _PART_BYTES])

    def finish(self, ends: dict[int, GroupEnd], basis: bytes = b"") -> None:
        """Write the trailer, which marks the file as complete."""
        self.end(_Ends(ends, basis))


class Section(NamedTuple):
    """One group's section of a file: its copy, or its entries after `since`.

    Consume and unpack `parts` before reading the next section.
    """

    group: int
    since: Position
    parts: Iterator[bytes]


class ArchiveReader(Generic[Header]):
    """Reads one file of an archive, once. Raises BackupError wherever it is not valid."""

    def __init__(self, file: BinaryIO, kind: type[Header]) -> None:
        self._blocks = BlockReader(file, MAGIC)
        form = self._blocks.block.decoded(_Form)
        check_format(form.format, FORMAT, form.version)
        self.header: Header = self._blocks.block.decoded(kind)
        self.ends: dict[int, GroupEnd] = {}
        """By group, when all sections were read."""
        self.basis = b""
        """A log chunk's `ArchiveFolder.basis`, once all sections were read; or empty."""

    def sections(self) -> Iterator[Section]:
        """Yield each group's section, and read to the end of the file."""
        block = self._blocks.next()
        while block.kind == Kind.GROUP:
            parts = self._blocks.parts()
            yield Section(block.group, block.decoded(_Start).position, parts)
            for _ in parts:
                pass
            block = self._blocks.block
        trailer = self._blocks.finish(_Ends)
        self.ends, self.basis = trailer.groups, trailer.basis


def read_entries(since: Position, chunks: Iterable[bytes]) -> Iterator[tuple[Position, bytes]]:
    """Yield the entries after a position, with their payloads. Raises BackupError."""
    unpacker = msgpack.Unpacker(max_buffer_size=0)
    index = since.index
    term: int | None = None
    try:
        for chunk in chunks:
            unpacker.feed(chunk)
            for item in unpacker:
                if term is None:
                    term = item
                else:
                    index += 1
                    yield Position(index, term), item
                    term = None
    except (ValueError, msgpack.UnpackException) as error:
        raise BackupError(f"the entries of a group are malformed: {error}") from error
