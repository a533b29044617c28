from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_kv.data.rdb.primitives import read_length, write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import (
    ConsumerGroup,
    HashData,
    SortedSetData,
    StreamData,
    StreamEntry,
    Value,
)
from rafter_kv.data.types.registry import write_value

ENTRY = StreamEntry((1, 0), [b"a", b"b"])


@pytest.mark.slow
@given(st.integers(0, 64).flatmap(lambda bits: st.integers(0, (1 << bits) - 1)))
def test_lengths_round_trip(length: int) -> None:
    source = Source(write_length(length))
    assert read_length(source) == length
    assert source.take_up_to(1) == b""


@pytest.mark.parametrize(
    ("value", "kind"),
    [
        (HashData({b"a": b"b"}), ValueType.HASH),
        (SortedSetData({b"a": 1.0}), ValueType.SORTED_SET_2),
        (StreamData([]), ValueType.STREAM),
        (StreamData([ENTRY], (1, 0), (0, 0), 1), ValueType.STREAM),
        (StreamData([ENTRY], (1, 0), (0, 0), 2), ValueType.STREAM_2),
        (StreamData([ENTRY], (1, 0), (0, 1), 1), ValueType.STREAM_2),
        (
            StreamData([ENTRY], (1, 0), (0, 0), 1, [ConsumerGroup(b"g", (1, 0), 1)]),
            ValueType.STREAM,
        ),
        (
            StreamData([ENTRY], (1, 0), (0, 0), 1, [ConsumerGroup(b"g", (1, 0), None)]),
            ValueType.STREAM_2,
        ),
    ],
)
def test_the_oldest_sufficient_encoding_is_used(value: Value, kind: ValueType) -> None:
    assert write_value(value)[0] == kind


def test_entries_share_the_names_of_their_fields() -> None:
    entries = [StreamEntry((at, 0), [b"a long name of a field", b"1"]) for at in range(1, 100)]
    _, pieces = write_value(StreamData(entries, (99, 0), (0, 0), 99))
    assert b"".join(pieces).count(b"a long name") == 1
