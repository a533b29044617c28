from __future__ import annotations

import contextlib

import lzf
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.rdb.compression import decompress
from rafter_kv.data.rdb.errors import RdbError

TEXT = b"again and again and again " * 50


def test_compressed_data_round_trips() -> None:
    assert decompress(lzf.compress(TEXT), len(TEXT)) == TEXT
    assert decompress(lzf.compress(bytes(100_000)), 100_000) == bytes(100_000)


@pytest.mark.parametrize("size", [0, -1, 1, len(TEXT) - 1, len(TEXT) + 1, 1 << 40, 1 << 64])
def test_a_wrong_uncompressed_size_is_refused(size: int) -> None:
    with pytest.raises(RdbError):
        decompress(lzf.compress(TEXT), size)


@pytest.mark.slow
@given(st.binary(max_size=50), st.integers(0, 5000))
def test_any_bytes_become_data_of_that_size_or_are_refused(data: bytes, size: int) -> None:
    with contextlib.suppress(RdbError):
        assert len(decompress(data, size)) == size
