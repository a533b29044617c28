from __future__ import annotations

import io

import pytest

from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.source import Source

DATA = bytes(range(251)) * 20_000


class _Pipe(io.BytesIO):
    """Gives a few bytes at a time, as pipes do, and says the largest read that was asked for."""

    largest = 0

    def read(self, size: int | None = -1, /) -> bytes:
        assert size is not None
        self.largest = max(self.largest, size)
        return super().read(min(size, 70_000))


def test_a_file_read_in_chunks_matches_an_in_memory_source() -> None:
    memory, file = Source(DATA), Source(DATA[:10], _Pipe(DATA[10:]))
    for size in (0, 1, 5, 10, 100_000, 3_000_000, 7):
        assert memory.take(size) == file.take(size)
        assert memory.take_byte() == file.take_byte()
        assert memory.offset == file.offset
        assert memory.checksum() == file.checksum() == crc64(DATA[: file.offset])
    assert file.take_up_to(150_000) == memory.take_up_to(150_000) != b""


def test_a_length_beyond_the_input_is_refused_before_reading() -> None:
    file = _Pipe(DATA)
    source = Source(b"", file, len(DATA))
    for call in (source.take, source.expect):
        with pytest.raises(RdbError, match="there are"):
            call(len(DATA) + 1)
    assert file.largest == 0
    assert source.take(len(DATA)) == DATA
    with pytest.raises(RdbError):
        source.take_byte()
    assert source.take_up_to(5) == b""


def test_a_pipe_of_unknown_length_is_read_in_pieces() -> None:
    file = _Pipe(DATA)
    with pytest.raises(RdbError, match=f"there are {len(DATA)}"):
        Source(b"", file).take(1 << 60)
    assert file.largest <= 1 << 20
