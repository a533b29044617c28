"""The files of an archive: read as they were written, now and by every later version."""

from __future__ import annotations

import io

import msgpack
import pytest

from rafter_kv.tools.archive.archive_file import (
    FORMAT,
    ArchiveReader,
    ArchiveWriter,
    ChunkHeader,
    CopyHeader,
    GroupEnd,
    Position,
    read_entries,
)
from rafter_kv.tools.backup.blocks import BackupError, unpacked

COPY = CopyHeader(1_700_000_000_123, "history", ["aa", "bb"], 3, Position(7, 2), "0.1.0")
PIECE = ChunkHeader(1_700_000_000_456, "history", ["aa", "bb"], b"mark", 2, "0.1.0")
ENDS = {1: GroupEnd(Position(9, 2), 0), 2: GroupEnd(Position(5, 3), 70_000, has_more=True)}
ENTRIES = msgpack.packb(2) + msgpack.packb(b"one") + msgpack.packb(3) + msgpack.packb(b"")

# Written by format 1; they must stay readable for good.
PIECE_FORMAT_1 = (
    "72616674657220617263686976650a000000000065000000ad04ca248d3a3cee88a474797065a57069656365a96d"
    "6f6d656e745f6d73cf0000018bcfe569c8a7686973746f7279a7686973746f7279a56e6f64657392a26161a26262"
    "a46d61726bc4046d61726ba667726f75707302a776657273696f6ea5302e312e30a6666f726d6174010101000000"
    "0d00000087dd4d1c6d96db3f81a8706f736974696f6e92070202010000000a000000f921e980c2cea4867801633a"
    "020000ca00c702010000000f0000005275e1bfe5584b4a780163cecf4b653ec200000801020d01020000000d0000"
    "00e236f54ebfb1c00b81a8706f736974696f6e920503030000000051000000f974248b14d4909281a667726f7570"
    "73820183a8706f736974696f6e920902a861686561645f6d7300a86861735f6d6f7265c20283a8706f736974696f"
    "6e920503a861686561645f6d73ce00011170a86861735f6d6f7265c3"
)
COPY_FORMAT_1 = (
    "72616674657220617263686976650a000000000064000000aac2d9fd47305e5a88a474797065a4636f7079a96d6f"
    "6d656e745f6d73cf0000018bcfe5687ba7686973746f7279a7686973746f7279a56e6f64657392a26161a26262a5"
    "67726f757003a8706f736974696f6e920702a776657273696f6ea5302e312e30a6666f726d61740101010000000d"
    "00000087dd4d1c6d96db3f81a8706f736974696f6e92070202010000000a000000f921e980c2cea4867801633a02"
    "0000ca00c702010000000f0000005275e1bfe5584b4a780163cecf4b653ec200000801020d01020000000d000000"
    "e236f54ebfb1c00b81a8706f736974696f6e920503030000000051000000f974248b14d4909281a667726f757073"
    "820183a8706f736974696f6e920902a861686561645f6d7300a86861735f6d6f7265c20283a8706f736974696f6e"
    "920503a861686561645f6d73ce00011170a86861735f6d6f7265c3"
)


def written(header: CopyHeader | ChunkHeader) -> bytes:
    file = io.BytesIO()
    writer = ArchiveWriter(file, header)
    writer.begin(1, Position(7, 2))
    writer.add(ENTRIES[:2])
    writer.add(ENTRIES[2:])
    writer.begin(2, Position(5, 3))
    writer.finish(ENDS)
    return file.getvalue()


@pytest.mark.parametrize("data", [written(PIECE), bytes.fromhex(PIECE_FORMAT_1)])
def test_a_log_chunk_round_trips(data: bytes) -> None:
    reader = ArchiveReader(io.BytesIO(data), ChunkHeader)
    assert reader.header == PIECE
    found = {
        section.group: [*read_entries(section.since, unpacked(section.parts))]
        for section in reader.sections()
    }
    assert found == {1: [((8, 2), b"one"), ((9, 3), b"")], 2: []}
    assert reader.ends == ENDS


def test_file_kinds_are_not_confused() -> None:
    for data in (written(COPY), bytes.fromhex(COPY_FORMAT_1)):
        assert ArchiveReader(io.BytesIO(data), CopyHeader).header == COPY
    with pytest.raises(BackupError, match="malformed"):
        ArchiveReader(io.BytesIO(written(COPY)), ChunkHeader)
    with pytest.raises(BackupError, match="not a rafter archive"):
        ArchiveReader(io.BytesIO(b"rafter backup\n..."), ChunkHeader)


def test_a_later_format_is_refused_with_the_version_that_reads_it() -> None:
    later = CopyHeader(1, "", [], 1, Position(1, 1), "9.9", FORMAT + 1)
    with pytest.raises(BackupError, match=r"use the version 9\.9 that wrote it"):
        ArchiveReader(io.BytesIO(written(later)), CopyHeader)


def test_long_chunks_become_several_blocks() -> None:
    file = io.BytesIO()
    writer = ArchiveWriter(file, COPY)
    writer.begin(3, COPY.position)
    chunk = bytes(range(256)) * 10_000
    writer.add(chunk)
    writer.finish({})
    reader = ArchiveReader(io.BytesIO(file.getvalue()), CopyHeader)
    assert [b"".join(unpacked(section.parts)) for section in reader.sections()] == [chunk]


def test_invalid_entries_are_refused() -> None:
    with pytest.raises(BackupError, match="the entries of a group are malformed"):
        [*read_entries(Position(0, 0), [b"\xc1"])]
