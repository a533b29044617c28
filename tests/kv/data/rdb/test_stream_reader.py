from __future__ import annotations

import struct
from pathlib import Path
from typing import Any

import pytest

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.payload import dump, load
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.stream_reader import read_stream
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.value_reader import read_value
from rafter_kv.data.rdb.values import (
    Consumer,
    ConsumerGroup,
    PendingEntry,
    StreamData,
    StreamEntry,
)
from tests.kv.data.rdb.kit import sealed
from tests.kv.data.rdb.old_forms import string
from tests.kv.data.rdb.redis_values import ask, joined
from tests.support.redis_server import running_redis
from tests.support.tools import need_tool

RAW_ID = (5).to_bytes(8, "big") + (1).to_bytes(8, "big")


def group_of_7_2(pending: bytes, owned: bytes) -> bytes:
    """Return an empty stream of Redis 7.2 with one group of one consumer."""
    ids = b"\x05\x01" + b"\x00\x00" + b"\x05\x01" + b"\x01"
    group = b"\x01" + string(b"group") + b"\x05\x01" + b"\x01" + pending
    times = struct.pack("<qq", 1000, 900)
    return bytes((ValueType.STREAM_3, 0, 0)) + ids + group + b"\x01" + string(b"me") + times + owned


def test_a_consumer_of_redis_7_2_has_two_times() -> None:
    pending = b"\x01" + RAW_ID + struct.pack("<q", 950) + b"\x03"
    assert load(sealed(group_of_7_2(pending, b"\x01" + RAW_ID))) == StreamData(
        [],
        (5, 1),
        (5, 1),
        1,
        [
            ConsumerGroup(
                b"group",
                (5, 1),
                1,
                [Consumer(b"me", 1000, 900)],
                [PendingEntry((5, 1), b"me", 950, 3)],
            )
        ],
    )


@pytest.mark.parametrize(
    ("pending", "owned"),
    [
        (b"\x01" + RAW_ID + bytes(8) + b"\x03", b"\x00"),
        (b"\x00", b"\x01" + RAW_ID),
        (b"\x01" + RAW_ID + bytes(8) + b"\x03", b"\x02" + RAW_ID * 2),
    ],
)
def test_the_pending_entries_of_a_group_and_its_consumers_must_agree(
    pending: bytes, owned: bytes
) -> None:
    with pytest.raises(RdbError, match="group"):
        load(sealed(group_of_7_2(pending, owned)))


def test_the_last_part_of_a_large_stream_has_its_groups() -> None:
    entries = [StreamEntry((number, 7), [b"field", b"x" * 50]) for number in range(1, 2000)]
    groups = [
        ConsumerGroup(name, position, read)
        for name, position, read in (
            (b"begin", (0, 0), 0),
            (b"first", (1, 7), 1),
            (b"middle", (9, 7), None),
            (b"end", (1999, 7), 1999),
        )
    ]
    stream = StreamData(entries, (1999, 7), (0, 0), 1999, groups)
    payload = dump(stream)
    assert payload[0] == ValueType.STREAM
    source = Source(payload[:-10])
    parts: list[Any] = list(read_value(source.take_byte(), source, 50_000))
    assert len(parts) > 5
    assert all(part == StreamData(part.entries) for part in parts[:-1])
    assert joined(parts) == stream


@pytest.mark.parametrize(
    "stream",
    [
        StreamData([StreamEntry((2, 0), [b"a", b"b"]), StreamEntry((1, 0), [b"a", b"b"])], (2, 0)),
        StreamData([StreamEntry((2, 0), [b"a", b"b"])], (1, 0)),
    ],
)
def test_ids_out_of_order_are_refused(stream: StreamData) -> None:
    with pytest.raises(RdbError, match=r"order|after"):
        load(dump(stream))


def test_a_wrong_entry_count_is_refused() -> None:
    payload = dump(StreamData([StreamEntry((2, 0), [b"a", b"b"])], (2, 0), (0, 0), 1))
    assert payload.endswith(write_length(1) + b"\x02\x00\x00", 0, -10)
    with pytest.raises(RdbError, match="another number"):
        load(sealed(payload[:-14] + b"\x05\x02\x00\x00"))


def test_streams_of_current_redis_keep_released_entries(tmp_path: Path) -> None:
    with running_redis(tmp_path, program=need_tool("redis-server")) as redis:
        ids = [ask(redis, "XADD", "s", "IDMP", "producer", at, "*", "f", at) for at in range(3)]
        for name in "gh":
            ask(redis, "XGROUP", "CREATE", "s", name, 0)
            ask(redis, "XREADGROUP", "GROUP", name, "me", "STREAMS", "s", ">")
        ask(redis, "XNACK", "s", "g", "FAIL", "IDS", 1, ids[1])
        source = Source(ask(redis, "DUMP", "s"))
    (stream,) = read_stream(source.take_byte(), source, 1 << 20)
    owners = [[entry.consumer for entry in group.pending] for group in stream.groups]
    assert owners == [[b"me", b"", b"me"], [b"me"] * 3]
    assert len(source.take_up_to(100)) == 10, "only the footer is left"
