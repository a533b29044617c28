from __future__ import annotations

import pytest

from rafter_kv.data.rdb.values import (
    HashData,
    ListData,
    SetData,
    SortedSetData,
    StreamData,
    StreamId,
    Value,
    entries_read_until,
)
from rafter_kv.data.types.registry import is_empty


def test_strings_and_streams_are_never_empty() -> None:
    empty: list[Value] = [ListData([]), SetData([]), HashData({}), SortedSetData({})]
    full: list[Value] = [b"", StreamData([]), ListData([b""]), HashData({b"": b""})]
    assert [is_empty(value) for value in empty + full] == [True] * 4 + [False] * 4


@pytest.mark.parametrize(
    ("position", "max_deleted", "read"),
    [
        ((0, 0), (0, 0), 6),
        ((3, 0), (0, 0), 7),
        ((4, 0), (0, 0), None),
        ((9, 0), (0, 0), 10),
        ((10, 0), (0, 0), None),
        ((3, 0), (2, 0), 7),
        ((3, 0), (5, 0), None),
    ],
)
def test_entries_read_is_derived_from_the_ends_of_the_stream(
    position: StreamId, max_deleted: StreamId, read: int | None
) -> None:
    """Four entries from 3-0 to 9-0 of ten that were added."""
    stream = StreamData([], (9, 0), max_deleted, 10)
    assert entries_read_until(stream, 4, (3, 0), position) == read


def test_a_stream_without_entries_was_read_to_its_end() -> None:
    assert entries_read_until(StreamData([], (9, 0), (9, 0), 10), 0, (0, 0), (5, 0)) == 10
    assert entries_read_until(StreamData([]), 0, (0, 0), (5, 0)) == 0
