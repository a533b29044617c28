"""Files of checksummed blocks: backups and archives.

See docs/internals/backup-formats.md.

A block is `kind u8 · group u32 · length u32 · checksum u64 · body`, little endian. The checksum is
xxh3_64 of all else in the block, seeded with the number of the block, so that blocks cannot be
lost, repeated or swapped. The first one begins after the line that names the kind of file.
"""

from __future__ import annotations

import struct
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import BinaryIO, Final, NamedTuple, TypeVar

import msgspec
from xxhash import xxh3_64

try:
    from isal import isal_zlib as zlib  # the same format, several times as fast
except ImportError:  # it has wheels only for x86-64 and ARM64
    import zlib  # type: ignore[no-redef]

BLOCK_BYTES_MAX: Final = 1 << 20

_PREFIX: Final = struct.Struct("<BIIQ")
_CHECKED: Final = _PREFIX.size - 8
_CUT_SHORT: Final = "is truncated"
_LEVEL: Final = 1
"""The compression level: about 10% larger than zlib's default, and much faster."""

Record = TypeVar("Record")


class Kind(IntEnum):
    """The type of a block's body."""

    HEADER = 0
    GROUP = 1
    PART = 2
    END = 3


class BackupError(Exception):
    """A file is not a complete and valid backup or archive."""


class Damage(NamedTuple):
    """Bytes of a file that cannot be used."""

    begin: int
    end: int
    reason: str

    def __str__(self) -> str:
        return f"bytes {self.begin:,} to {self.end:,}: {self.reason}"


class Block(NamedTuple):
    """A block, valid or not."""

    kind: int
    group: int
    body: bytes
    begin: int
    end: int
    fault: str
    """Why it cannot be used; empty for a valid one."""

    def decoded(self, kind: type[Record]) -> Record:
        """Return the record in it. Raises BackupError."""
        try:
            return msgspec.msgpack.decode(self.body, type=kind)
        except (msgspec.MsgspecError, UnicodeError) as error:
            raise BackupError(f"the block at byte {self.begin:,} is malformed: {error}") from error


class BlockWriter:
    """Writes a file of blocks, which may be a pipe. Buffers one block."""

    def __init__(self, file: BinaryIO, magic: bytes, header: msgspec.Struct) -> None:
        self._file = file
        self._number = 0
        self._group = 0
        self.size_bytes = len(magic)
        file.write(magic)
        self._write(Kind.HEADER, msgspec.msgpack.encode(header))

    def start_group(self, group: int, start: msgspec.Struct) -> None:
        self._group = group
        self._write(Kind.GROUP, msgspec.msgpack.encode(start))

    def add(self, chunk: bytes) -> None:
        """Append a part, compressed."""
        body = zlib.compress(chunk, _LEVEL)
        # What cannot be compressed becomes a little longer.
        assert len(body) <= BLOCK_BYTES_MAX, "a part is too large for a block"
        self._write(Kind.PART, body)

    def end(self, totals: msgspec.Struct) -> None:
        """Write the trailer, which marks the file as complete."""
        self._group = 0
        self._write(Kind.END, msgspec.msgpack.encode(totals))

    def _write(self, kind: Kind, body: bytes) -> None:
        prefix = _PREFIX.pack(kind, self._group, len(body), 0)[:_CHECKED]
        checksum = _checksum(self._number, prefix, body)
        self._file.write(prefix + checksum.to_bytes(8, "little") + body)
        self._number += 1
        self.size_bytes += _PREFIX.size + len(body)


class BlockReader:
    """Reads a file of blocks from the beginning, once. Raises BackupError where it is not valid."""

    def __init__(self, file: BinaryIO, magic: bytes) -> None:
        self._blocks = read_blocks(file, magic)
        self.offset = 0
        """How many bytes were read."""
        self.block = self.next()
        if self.block.kind != Kind.HEADER:
            raise BackupError("it does not begin with a header")

    def next(self) -> Block:
        """Read the next block, which must exist."""
        block = next(self._blocks, None)
        if block is None:
            raise BackupError(f"unexpected end at byte {self.offset:,}: it is truncated")
        if block.fault:
            raise BackupError(str(damage_of(block)))
        self.offset = block.end
        self.block = block
        return block

    def parts(self) -> Iterator[bytes]:
        """Yield the following chunks, still compressed, and read the block after them."""
        group = self.block.group
        while (block := self.next()).kind == Kind.PART and block.group == group:
            yield block.body

    def finish(self, kind: type[Record]) -> Record:
        """Return the content of the trailer, which must be the last block."""
        if self.block.kind != Kind.END:
            raise BackupError(f"there is a block of an unknown kind at byte {self.block.begin:,}")
        totals = self.block.decoded(kind)
        if next(self._blocks, None) is not None:
            raise BackupError(f"unexpected data after its end at byte {self.block.end:,}")
        return totals


def unpacked(parts: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the decompressed chunks. Raises BackupError."""
    for part in parts:
        try:
            yield zlib.decompress(part)
        except zlib.error as error:  # type: ignore[misc,unused-ignore]  # isal's stub is wrong
            raise BackupError(f"a part is malformed: {error}") from error


def check_format(found: int, known: int, version: str) -> None:
    """Raise BackupError for the format of a later version."""
    if found > known:
        raise BackupError(
            f"it has format {found}, and this version of rafter reads up to {known}: use the "
            f"version {version} that wrote it"
        )


def damage_in(file: BinaryIO, magic: bytes) -> Iterator[Damage]:
    """Check each block and yield the damage. Raises BackupError for another kind of file.

    Reading continues past damage as long as blocks are at their expected offsets.
    """
    damage: Damage | None = None
    block: Block | None = None
    for block in read_blocks(file, magic):
        if not block.fault:
            damage = None
            continue
        if damage is not None:
            yield Damage(damage.end, file.seek(0, 2), "this range is unreadable")
            return
        damage = damage_of(block)
        yield damage
    if damage is None and (block is None or block.kind != Kind.END):
        size_bytes = file.seek(0, 2)
        yield Damage(size_bytes, size_bytes, "the end is missing: the file is truncated")


def damage_of(block: Block) -> Damage:
    """Describe a damaged block."""
    what = f"a block of group {block.group}" if block.group else "a block"
    return Damage(block.begin, block.end, f"{what} {block.fault}")


def read_blocks(file: BinaryIO, magic: bytes) -> Iterator[Block]:
    """Yield the blocks of a file, valid or not; one that is cut short is the last."""
    offset = len(magic)
    if _read(file, offset) != magic:
        name = magic.decode().strip()
        raise BackupError(f"not a rafter {name.split()[1]}: it must start with {name!r}")
    number = 0
    while prefix := _read(file, _PREFIX.size):
        if len(prefix) < _PREFIX.size:
            yield Block(0, 0, b"", offset, offset + len(prefix), _CUT_SHORT)
            return
        kind, group, length, checksum = _PREFIX.unpack(prefix)
        body = _read(file, min(length, BLOCK_BYTES_MAX))
        end = offset + _PREFIX.size + len(body)
        fault = ""
        if len(body) < min(length, BLOCK_BYTES_MAX):
            fault = _CUT_SHORT
        elif _checksum(number, prefix[:_CHECKED], body) != checksum:
            fault = "does not match its checksum"
        yield Block(kind, group, body, offset, end, fault)
        offset = end
        number += 1


def _read(file: BinaryIO, count: int) -> bytes:
    """Read exactly this many bytes unless the file ends; a pipe may return short reads."""
    chunks: list[bytes] = []
    try:
        while count and (chunk := file.read(count)):
            chunks.append(chunk)
            count -= len(chunk)
    except OSError as error:
        raise BackupError(f"it cannot be read: {error.strerror}") from error
    return b"".join(chunks)


def _checksum(number: int, prefix: bytes, body: bytes) -> int:
    checksum = xxh3_64(prefix, seed=number)
    checksum.update(body)
    return checksum.intdigest()
