"""A segment: one preallocated file of a shard's log.

A segment starts with a header block. The header has a random seed, which is part of every checksum
in the segment. It also has the seed of the segment before, and the offset where the records of that
segment end.

A segment is made of a spare file, or of a new file with a temporary name. It gets its header, is
synced, and only then gets its name. So a file with the name of a segment always has a durable
header. The segment before is synced first. So each segment proves that the one before it was
durable up to `previous_end`.

A spare is a file of a segment's size whose blocks were written before, with zeros or as an earlier
segment. Writing to such blocks is nearly twice as fast as writing to blocks that are only
allocated.

Header, little endian: 0 magic (8 bytes), 8 u32 format version, 12 u32 header bytes, 16 u64
sequence, 24 u64 seed, 32 u64 previous seed, 40 u64 previous end, 48 u64 segment bytes, 56 u64
first sequence, 64 u64 checksum of the bytes before it; zeros up to 4096.
"""

import contextlib
import mmap
import os
import re
import secrets
import struct
from pathlib import Path
from typing import Final, NamedTuple

from xxhash import xxh3_64_intdigest

from rafter_core.newer_data import mark_newer
from rafter_storage.errors import StorageError
from rafter_storage.file_system import Buffer, FileSystem, read_exactly, write_exactly

FORMAT_VERSION = 2
HEADER_BYTES: Final = 4096
DORMANT_SEGMENT_BYTES: Final = 64 << 10
"""The size of the one segment of a log without groups."""
SEGMENT_BYTES_MAX = (1 << 32) - HEADER_BYTES

_MAGIC: Final = b"RAFTRWAL"
_HEADER: Final = struct.Struct("<8sIIQQQQQQ")
_CHECKSUM: Final = struct.Struct("<Q")
_NAME: Final = re.compile(r"([0-9]{20})\.log")
_SPARE_NAME: Final = re.compile(r"spare-([0-9]{20})\.free")
_BLOCK_BYTES: Final = 1 << 20
_ZEROS: Final = bytes(_BLOCK_BYTES)


class SegmentHeader(NamedTuple):
    """The header of a segment. `previous_*` are zero in the first segment of a log.

    `first_sequence` is the oldest segment that the log needed when this segment was made.
    """

    sequence: int
    seed: int
    previous_seed: int
    previous_end: int
    segment_bytes: int
    first_sequence: int


def segment_path(directory: Path, sequence: int) -> Path:
    """Return the file of the segment `sequence` of the log in `directory`."""
    return directory / f"{sequence:020d}.log"


def sequence_of(name: str) -> int | None:
    """Return the sequence number in a segment's file name, or None for any other name."""
    match = _NAME.fullmatch(name)
    return int(match[1]) if match else None


def spare_path(directory: Path, number: int) -> Path:
    """Return the spare file `number` of the log in `directory`."""
    return directory / f"spare-{number:020d}.free"


def spare_number_of(name: str) -> int | None:
    """Return the number in a spare file's name, or None for any other name."""
    match = _SPARE_NAME.fullmatch(name)
    return int(match[1]) if match else None


def draw_seed() -> int:
    """Return a random seed: never 0, and small enough to need no object in compiled code."""
    return secrets.randbits(62) or 1


def encode_header(header: SegmentHeader) -> bytes:
    """Build the header block of a segment."""
    fields = _HEADER.pack(_MAGIC, FORMAT_VERSION, HEADER_BYTES, *header)
    block = fields + _CHECKSUM.pack(xxh3_64_intdigest(fields))
    return block.ljust(HEADER_BYTES, b"\0")


def decode_header(path: Path, block: Buffer) -> SegmentHeader | None:
    """Return the header in `block`, or None if it is damaged.

    Raises `StorageError` for an intact header of a version that this program cannot read.
    """
    if len(block) < HEADER_BYTES:
        return None
    fields = bytes(block[: _HEADER.size])
    (checksum,) = _CHECKSUM.unpack_from(block, _HEADER.size)
    if checksum != xxh3_64_intdigest(fields):
        return None
    magic, version, header_bytes, *numbers = _HEADER.unpack(fields)
    if magic != _MAGIC or header_bytes != HEADER_BYTES:
        return None
    if version != FORMAT_VERSION:
        text = (
            f"{path} has log format {version}, this program reads format {FORMAT_VERSION}: "
            "start the version of rafterd that wrote it"
        )
        raise mark_newer(StorageError(text), only_if=version > FORMAT_VERSION)
    return SegmentHeader(*numbers)


def create_segment(
    files: FileSystem,
    directory: Path,
    header: SegmentHeader,
    spare: Path | None = None,
    flags: int = 0,
) -> int:
    """Create a segment and return a descriptor for writing it, opened with `flags`.

    On return the file, its whole allocation, its header and its name are durable. A `spare` must
    have the segment's size, and becomes the segment; after an error it is still a spare. A
    temporary file is removed after an error, to free its space; after a crash, the next recovery
    removes it. Raises `OSError`.
    """
    path = segment_path(directory, header.sequence)
    temporary = path.with_suffix(".tmp") if spare is None else spare
    creation = os.O_CREAT | os.O_TRUNC if spare is None else 0
    descriptor = files.open(temporary, os.O_RDWR | creation)
    try:
        if spare is None:
            files.allocate(descriptor, header.segment_bytes)
        write_exactly(files, descriptor, [encode_header(header)], 0)
        files.sync_data(descriptor)
        if flags:
            writable = files.open(temporary, os.O_RDWR | flags)
            files.close(descriptor)
            descriptor = writable
        files.rename(temporary, path)
        files.sync_directory(directory)
    except BaseException:
        files.close(descriptor)
        if spare is None:
            with contextlib.suppress(OSError):
                files.unlink(temporary)
        raise
    return descriptor


class LoadedSegment(NamedTuple):
    """The bytes of a segment in memory. From `used` on there are only zeros."""

    data: mmap.mmap | bytes
    used: int


def load_segment(files: FileSystem, path: Path) -> LoadedSegment:
    """Read a whole segment in large steps.

    The bytes are copied, not mapped from the file: so a read error is an `OSError`, and not a
    signal that ends the process. Blocks of zeros are not copied, so that a segment with few records
    takes little memory.
    """
    descriptor = files.open(path, os.O_RDONLY)
    try:
        size = files.size(descriptor)
        if size > SEGMENT_BYTES_MAX:
            raise StorageError(f"{path} has {size} bytes, a segment has at most 4 GiB")
        if size == 0:
            return LoadedSegment(b"", 0)
        data = mmap.mmap(-1, size)
        used = 0
        for offset in range(0, size, _BLOCK_BYTES):
            length = min(_BLOCK_BYTES, size - offset)
            block = read_exactly(files, descriptor, length, offset)
            if block != _ZEROS:
                used = offset + len(block)
                data[offset:used] = block
    finally:
        files.close(descriptor)
    return LoadedSegment(data, used)
