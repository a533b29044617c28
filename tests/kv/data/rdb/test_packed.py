from __future__ import annotations

import contextlib
from collections.abc import Callable

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.packed import unpack_intset, unpack_listpack, unpack_ziplist, unpack_zipmap
from tests.kv.data.rdb.kit import ELEMENTS, TEXTS, listpack
from tests.kv.data.rdb.old_forms import intset, ziplist, zipmap


def test_each_form_of_an_element_is_read_from_a_ziplist() -> None:
    assert unpack_ziplist(ziplist(ELEMENTS)) == ELEMENTS
    assert unpack_ziplist(ziplist([])) == []


@pytest.mark.slow
def test_more_elements_than_the_header_can_count_are_read() -> None:
    many = [b"1"] * 70_000
    assert unpack_ziplist(ziplist(many)) == many
    assert unpack_listpack(listpack(many)) == many


def test_a_zipmap_is_read_with_its_padding() -> None:
    pairs = [(field, value) for field in TEXTS for value in TEXTS[:7]]
    flat = [text for pair in pairs for text in pair]
    assert unpack_zipmap(zipmap(pairs)) == flat
    assert unpack_zipmap(zipmap(pairs, free=4)) == flat
    assert unpack_zipmap(zipmap([])) == []


@pytest.mark.parametrize("size", [2, 4, 8])
def test_an_intset_is_read_with_numbers_of_each_size(size: int) -> None:
    numbers = [-(1 << 8 * size - 1), -1, 0, 1, (1 << 8 * size - 1) - 1]
    assert unpack_intset(intset(numbers, size)) == [b"%d" % number for number in numbers]


@pytest.mark.parametrize(
    ("unpack", "good"),
    [
        (unpack_ziplist, ziplist([b"a", b"300", b"x" * 70])),
        (unpack_listpack, listpack([b"a", b"300", b"x" * 70])),
        (unpack_zipmap, zipmap([(b"a", b"300"), (b"b", b"x" * 300)])),
        (unpack_intset, intset([1, 2, 3], 4)),
    ],
)
def test_truncated_data_is_refused(unpack: Callable[[bytes], list[bytes]], good: bytes) -> None:
    unpack(good)
    for size in range(len(good)):
        with pytest.raises(RdbError):
            unpack(good[:size])
    with pytest.raises(RdbError):
        unpack(good + b"\xff")


@given(st.binary(max_size=60))
def test_any_bytes_in_a_right_frame_are_read_or_refused(body: bytes) -> None:
    size = len(body)
    framed = {
        unpack_ziplist: (size + 11).to_bytes(4, "little") + bytes(4) + b"\xff\xff" + body + b"\xff",
        unpack_listpack: (size + 7).to_bytes(4, "little") + b"\xff\xff" + body + b"\xff",
        unpack_zipmap: b"\x01" + body + b"\xff",
        unpack_intset: b"\x02\x00\x00\x00" + (size // 2).to_bytes(4, "little") + body,
    }
    for unpack, data in framed.items():
        with contextlib.suppress(RdbError):
            assert len(unpack(data)) <= len(data)
