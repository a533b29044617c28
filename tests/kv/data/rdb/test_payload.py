from __future__ import annotations

import contextlib
import math
import tracemalloc
from pathlib import Path

import lzf
import pytest
from hypothesis import given
from hypothesis import strategies as st

from rafter_core.slices import finish
from rafter_kv.data.rdb.errors import FooterError, RdbError
from rafter_kv.data.rdb.payload import INFLATED_BYTES_MAX, dump, dump_incrementally, load
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import (
    Consumer,
    ConsumerGroup,
    HashData,
    ListData,
    PendingEntry,
    SetData,
    SortedSetData,
    StreamData,
    StreamEntry,
    Value,
)
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.kit import SETTINGS, sealed
from tests.support.redis_server import running_redis


@pytest.mark.slow
@pytest.mark.parametrize("settings", SETTINGS)
def test_payloads_of_redis_are_read_and_ours_are_restored_by_it(
    settings: str, tmp_path: Path
) -> None:
    with running_redis(tmp_path) as redis:
        for name, setting in SETTINGS[settings].items():
            redis_values.ask(redis, "CONFIG", "SET", name, setting)
        redis_values.make_values(redis, "")
        kinds = set()
        for key in redis_values.keys(redis):
            payload = redis_values.ask(redis, "DUMP", key)
            kinds.add(payload[0])
            expected = redis_values.read(redis, key)
            value = load(payload)
            assert redis_values.comparable(value) == expected
            redis_values.ask(redis, "RESTORE", b"copy", 0, dump(value), "REPLACE")
            assert redis_values.read(redis, b"copy") == expected
        assert len(kinds) >= 6


scores = st.floats(allow_nan=False)
ids = st.tuples(st.integers(0, 2**64 - 1), st.integers(0, 2**64 - 1))


@st.composite
def streams(draw: st.DrawFn) -> StreamData:
    entry_ids = sorted(draw(st.sets(ids.filter(any), max_size=8)))
    fields = st.lists(st.binary(max_size=90), min_size=1, max_size=3).map(lambda names: names * 2)
    consumers = draw(st.lists(st.binary(max_size=3), min_size=1, max_size=3, unique=True))
    times = st.integers(-1, 2**62)
    pending = [
        PendingEntry(entry_id, draw(st.sampled_from(consumers)), draw(times), draw(st.integers(0)))
        for entry_id in entry_ids[::2]
    ]
    pending = [entry._replace(deliveries=entry.deliveries % 2**64) for entry in pending]
    group = ConsumerGroup(
        draw(st.binary()),
        draw(ids),
        draw(st.none() | st.integers(0, 2**63)),
        [Consumer(name, len(name), len(name)) for name in consumers],
        pending,
    )
    return StreamData(
        [StreamEntry(entry_id, draw(fields)) for entry_id in entry_ids],
        max([draw(ids), *entry_ids]),
        draw(ids),
        draw(st.integers(0, 2**63)),
        draw(st.sampled_from([[], [group]])),
    )


values: st.SearchStrategy[Value] = st.one_of(
    st.binary(),
    st.lists(st.binary(), min_size=1).map(ListData),
    st.lists(st.binary(), min_size=1, unique=True).map(SetData),
    st.dictionaries(st.binary(), st.binary(), min_size=1).map(HashData),
    st.dictionaries(st.binary(), scores, min_size=1).map(SortedSetData),
    streams(),
)


@pytest.mark.slow
@given(values)
def test_a_payload_preserves_the_whole_value(value: Value) -> None:
    assert load(dump(value)) == value


@pytest.mark.parametrize("size", [0, 1, 300_000, 1 << 20])
def test_a_string_in_slices_is_the_same_payload(size: int) -> None:
    value = bytes(range(256)) * (size // 256) + bytes(size % 256)
    parts = [value[at : at + (1 << 18)] for at in range(0, max(1, size), 1 << 18)]
    assert finish(dump_incrementally(size, parts)) == dump(value)
    assert sum(1 for _ in dump_incrementally(size, parts)) >= size >> 18


@pytest.mark.slow
@given(values, st.data())
def test_an_altered_payload_is_refused_whether_or_not_its_checksum_is_right(
    value: Value, data: st.DataObject
) -> None:
    payload = bytearray(dump(value))
    at = data.draw(st.integers(0, len(payload) - 11), label="position")
    payload[at] ^= data.draw(st.integers(1, 255), label="change")
    with pytest.raises(FooterError, match="checksum"):
        load(bytes(payload))
    with contextlib.suppress(RdbError):  # Anything else would stop a replica.
        load(sealed(bytes(payload[:-10])))


@pytest.mark.slow
@given(st.sampled_from(ValueType), st.binary(max_size=200))
def test_any_bytes_after_any_type_are_read_or_refused(kind: ValueType, body: bytes) -> None:
    with contextlib.suppress(RdbError):
        load(sealed(bytes((kind,)) + body))


@pytest.mark.parametrize(
    "body",
    [
        b"\x00\x81" + b"\xff" * 8,
        b"\x00\x80\x20\x00\x00\x00",
        b"\x00\xc3\x05\x81\x00\x00\x00\x10\x00\x00\x00\x00" + b"\xe0\xff\x00\xff\x00",
        b"\x01\x81\x00\x00\x00\x10\x00\x00\x00\x00",
        b"\x04\x80\xff\xff\xff\xff\x01a",
        b"\x0f\x80\xff\xff\xff\xff\x01a",
    ],
)
def test_a_length_beyond_the_payload_is_refused_at_once(body: bytes) -> None:
    with pytest.raises(RdbError):
        load(sealed(body))


@pytest.mark.slow
def test_the_total_size_of_decompressed_strings_is_bounded() -> None:
    size = INFLATED_BYTES_MAX // 3 - 1000
    compressed = lzf.compress(bytes(size))
    string = b"\xc3" + write_length(len(compressed)) + write_length(size) + compressed
    assert load(sealed(b"\x01\x03" + string * 3)) == ListData([bytes(size)] * 3)
    with pytest.raises(RdbError, match="larger than is allowed"):
        load(sealed(b"\x01\x04" + string * 4))


def test_newer_versions_and_truncated_payloads_have_an_error_of_their_own() -> None:
    assert load(sealed(b"\x00\x01a", version=11)) == b"a"
    for payload in (sealed(b"\x00\x01a", version=70), b"", b"123456789", sealed(b"")[1:]):
        with pytest.raises(FooterError):
            load(payload)


def test_collections_without_members_are_refused() -> None:
    for value in (ListData([]), SetData([]), HashData({}), SortedSetData({})):
        with pytest.raises(RdbError, match="no members"):
            load(dump(value))
    assert load(dump(b"")) == b""
    assert load(dump(StreamData([]))) == StreamData([])


def test_a_nan_score_is_refused() -> None:
    with pytest.raises(RdbError, match="not a number"):
        load(dump(SortedSetData({b"a": math.nan})))


def test_a_large_member_is_dumped_without_a_copy_before_the_first_pauses() -> None:
    value = HashData({b"small": b"1", b"large": bytes(8 << 20)})
    work = dump_incrementally(2, [value])
    tracemalloc.start()
    for _ in range(32):
        next(work)
    peak_bytes = tracemalloc.get_traced_memory()[1]
    tracemalloc.stop()
    assert peak_bytes < 4 << 20
    assert finish(work) == dump(value)
