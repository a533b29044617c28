"""Decoding in slices finds what msgpack finds, and refuses what it refuses."""

from typing import Any

import msgpack
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.long_bytes import STRING_CHUNK_BYTES
from rafter_core.long_unpacking import DEPTH_MAX, WINDOW_BYTES, unpacking
from rafter_core.slices import finish

LONG = bytes(range(256)) * (WINDOW_BYTES // 256 + 1)
values = st.recursive(
    st.sampled_from([None, 7, -(1 << 40), 0.5, "+OK", "x" * len(LONG), b"", LONG, 5 * LONG])
    | st.just([b"member"] * WINDOW_BYTES),
    lambda inner: st.lists(inner, max_size=17),
    max_leaves=20,
)


@pytest.mark.slow
@given(values, st.integers(100, 100_000), st.booleans())
def test_any_value_in_any_chunks_decodes_as_in_msgpack(
    value: Any, size: int, use_list: bool
) -> None:
    data = msgpack.packb(value)
    pieces = [data[begin : begin + size] for begin in range(0, len(data), size)]
    found = finish(unpacking(pieces, use_list=use_list))
    assert found == msgpack.unpackb(data, use_list=use_list)


@pytest.mark.parametrize(
    "value", [[b"SET", b"k", bytes(20 * STRING_CHUNK_BYTES)], [[[b"member"] * (3 * WINDOW_BYTES)]]]
)
def test_long_strings_and_arrays_take_many_slices(value: list[Any]) -> None:
    assert len([*unpacking([msgpack.packb(value)], use_list=True)]) >= 20


@pytest.mark.slow
@pytest.mark.parametrize(
    "data",
    [
        b"",
        b"\xc1",
        b"\x92\x01",
        b"\x01\x02",
        b"\xc6\x00\x00",
        b"\xc6\xff\xff\xff\xff",
        b"\xdd\xff\xff\xff\xff\x01",
        msgpack.packb([LONG, 1])[:-2],
        msgpack.packb([LONG, 1])[:-1] + b"\xc1",
        b"\x91" * (DEPTH_MAX + 1) + msgpack.packb(LONG),
    ],
    ids=len,
)
def test_what_is_malformed_is_refused(data: bytes) -> None:
    with pytest.raises(ValueError, match=r"item|follows|its length"):
        finish(unpacking([data], use_list=True))
