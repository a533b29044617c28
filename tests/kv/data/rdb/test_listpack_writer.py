from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.rdb.packed import unpack_listpack
from rafter_kv.data.rdb.stream_writer import ListpackWriter

numbers = st.integers(-(1 << 63), (1 << 63) - 1) | st.integers(-200, 200)


@pytest.mark.slow
@given(st.lists(numbers | st.binary()))
def test_numbers_and_strings_come_back_in_their_order(elements: list[int | bytes]) -> None:
    writer = ListpackWriter()
    for element in elements:
        if isinstance(element, int):
            writer.numbers(element)
        else:
            writer.strings([element])
    expected = [b"%d" % item if isinstance(item, int) else item for item in elements]
    assert unpack_listpack(writer.finish()) == expected


def test_strings_of_all_lengths_come_back() -> None:
    """Each border of the length before an element and of the one behind it."""
    borders = [63, 64, 125, 126, 127, 4095, 4096, 16376, 16377, 16378, 2097145, 2097146]
    strings = [b"x" * size for size in borders]
    writer = ListpackWriter()
    writer.strings(strings)
    assert unpack_listpack(writer.finish()) == strings
