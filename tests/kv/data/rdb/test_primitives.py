from __future__ import annotations

import math

import lzf
import pytest

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.primitives import (
    read_count,
    read_double_text,
    read_length,
    read_string,
    write_length,
)
from rafter_kv.data.rdb.source import Source


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        (b"\x03abc", b"abc"),
        (b"\x40\x03abc", b"abc"),
        (b"\xc0\xff", b"-1"),
        (b"\xc1\x00\x80", b"-32768"),
        (b"\xc2\xff\xff\xff\x7f", b"2147483647"),
    ],
)
def test_a_string_is_read_in_each_of_its_forms(data: bytes, expected: bytes) -> None:
    assert read_string(Source(data)) == expected


def test_a_compressed_string_is_read() -> None:
    text = b"once more, " * 100
    compressed = lzf.compress(text)
    lengths = write_length(len(compressed)) + write_length(len(text))
    assert read_string(Source(b"\xc3" + lengths + compressed)) == text


def test_infinities_have_short_forms() -> None:
    assert read_double_text(Source(b"\x042e-3")) == 0.002
    assert read_double_text(Source(b"\xfe")) == math.inf
    assert read_double_text(Source(b"\xff")) == -math.inf
    assert math.isnan(read_double_text(Source(b"\xfd")))


def test_a_count_beyond_the_remaining_input_is_refused() -> None:
    assert read_length(Source(b"\x05")) == 5
    assert read_count(Source(b"\x05hello")) == 5
    with pytest.raises(RdbError):
        read_count(Source(b"\x05hell"))
