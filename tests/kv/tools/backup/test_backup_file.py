"""The file of a backup: read as it was written, and every damage found and told."""

from __future__ import annotations

import errno
import io

import msgspec
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.tools.backup.backup_file import (
    FORMAT,
    MAGIC,
    BackupReader,
    BackupWriter,
    Header,
    Totals,
    find_damage,
)
from rafter_kv.tools.backup.blocks import BackupError, Kind

HEADER = Header(1_700_000_000_123, 2, "0.1.0")
IMAGES = {1: [b"one" * 1000, b"two"], 2: [], 3: [b"three"]}

# Written by format 1; it must stay readable for good.
FIXTURE_FORMAT_1 = (
    "726166746572206261636b75700a0000000000320000000f1bea280afd488784a96d6f6d656e745f6d73cf00"
    "00018bcfe5687ba667726f75707301a776657273696f6ea5302e312e30a6666f726d61740101010000000b00"
    "0000dc78bd493383825c81a861686561645f6d7305020100000018000000ce8bf794834b36ee78012bcecf4d"
    "55c84f5348cc53c8cc4d4c4f0500311a05bc030000000007000000887185c8f94f414a81a46b65797309"
)


def written(header: Header = HEADER, images: dict[int, list[bytes]] = IMAGES) -> bytes:
    file = io.BytesIO()
    writer = BackupWriter(file, header)
    for group, chunks in images.items():
        writer.begin_group(group, 5 * group)
        for chunk in chunks:
            writer.add(chunk)
    writer.finish(Totals(9))
    assert writer.size_bytes == len(file.getvalue())
    return file.getvalue()


def read(data: bytes) -> dict[int, list[bytes]]:
    reader = BackupReader(io.BytesIO(data))
    assert reader.header == HEADER
    found = {}
    for image in reader.groups():
        assert image.ahead_ms == 5 * image.group
        found[image.group] = list(image.chunks)
    assert (reader.totals, reader.offset) == (Totals(9), len(data))
    return found


class Pipe(io.BytesIO):
    """Hands out a few bytes at a time."""

    def read(self, size: int | None = -1) -> bytes:
        return super().read(min(size or 0, 7))


def test_a_backup_is_read_as_it_was_written() -> None:
    assert read(written()) == IMAGES
    assert list(find_damage(io.BytesIO(written()))) == []


def test_a_backup_of_format_1_is_still_readable() -> None:
    reader = BackupReader(io.BytesIO(bytes.fromhex(FIXTURE_FORMAT_1)))
    assert reader.header == Header(1_700_000_000_123, 1, "0.1.0")
    (found,) = ((image.group, image.ahead_ms, *image.chunks) for image in reader.groups())
    assert found == (1, 5, b"some of an image")
    assert reader.totals == Totals(9)


def test_a_pipe_is_read_and_unread_chunks_are_skipped() -> None:
    reader = BackupReader(Pipe(written()))
    assert [image.group for image in reader.groups()] == [1, 2, 3]


@pytest.mark.slow
@given(st.integers(0, len(written()) - 1), st.integers(1, 255))
def test_every_changed_byte_is_found(at: int, change: int) -> None:
    data = bytearray(written())
    data[at] ^= change
    with pytest.raises(BackupError):
        read(bytes(data))
    if at < len(MAGIC):
        with pytest.raises(BackupError, match="not a rafter backup"):
            list(find_damage(io.BytesIO(data)))
    else:
        first = next(iter(find_damage(io.BytesIO(data))))
        assert first.begin <= at
        assert at < first.end or "truncated" in first.reason or "match" in first.reason


@pytest.mark.slow
@given(st.integers(0, len(written()) - 1))
def test_every_truncation_is_detected(length: int) -> None:
    data = written()[:length]
    with pytest.raises(BackupError):
        read(data)
    if length >= len(MAGIC):
        assert list(find_damage(io.BytesIO(data)))[-1].end == length


def test_damage_is_reported_with_offset_and_group_and_reading_continues() -> None:
    data = bytearray(written(images={4: [b"first"], 5: [b"second"], 6: [b"third"]}))
    places = [data.index(bytes((Kind.GROUP, group, 0, 0, 0))) for group in (4, 6)]
    for place in places:
        data[place + 17] ^= 1  # in the body
    texts = list(map(str, find_damage(io.BytesIO(data))))
    assert [text.partition(": ")[2] for text in texts] == [
        "a block of group 4 does not match its checksum",
        "a block of group 6 does not match its checksum",
    ]
    assert texts[0].startswith(f"bytes {places[0]} to ")


def test_reading_stops_when_block_boundaries_are_lost() -> None:
    data = bytearray(written(images={4: [b"x" * 100] * 5}))
    place = data.index(bytes((Kind.GROUP, 4, 0, 0, 0)))
    data[place + 5 : place + 9] = (3).to_bytes(4, "little")  # the length
    damages = list(find_damage(io.BytesIO(data)))
    assert len(damages) == 2
    assert damages[1].end == len(data)
    assert damages[1].reason == "this range is unreadable"


def test_blocks_cannot_be_swapped_or_followed_by_others() -> None:
    one, other = written(images={1: [b"a"]}), written(images={1: [b"b"]})
    assert len(one) == len(other)
    with pytest.raises(BackupError, match="unexpected data after its end"):
        read(one + one[len(MAGIC) :])
    begin = one.index(bytes((Kind.PART, 1, 0, 0, 0)))
    end = one.index(bytes((Kind.END, 0, 0, 0, 0)))
    with pytest.raises(BackupError, match="does not match its checksum"):
        read(one[:begin] + one[begin:end] * 2 + one[end:])


def test_a_read_error_is_reported() -> None:
    class Broken(io.BytesIO):
        def read(self, size: int | None = -1) -> bytes:
            if self.tell() > 100:
                raise OSError(errno.EIO, "Input/output error")
            return super().read(size)

    with pytest.raises(BackupError, match="it cannot be read: Input/output error"):
        list(find_damage(Broken(written())))


def test_a_later_format_is_refused_with_the_version_that_reads_it() -> None:
    later = written(msgspec.structs.replace(HEADER, format=FORMAT + 1, version="9.9"))
    with pytest.raises(BackupError, match=r"use the version 9\.9 that wrote it"):
        BackupReader(io.BytesIO(later))
