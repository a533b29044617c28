from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.payload import dump, load
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.source import Source
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.value_reader import read_value
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value
from tests.kv.data.rdb import redis_values
from tests.kv.data.rdb.kit import ELEMENTS, listpack, sealed
from tests.kv.data.rdb.old_forms import intset, string, ziplist, zipmap
from tests.support.redis_server import running_redis

PAIRS = [(element, b"%d" % at) for at, element in enumerate(ELEMENTS) if element != b"0"]
FLAT = [text for pair in PAIRS for text in pair]
SCORES = [(b"a", b"1.5"), (b"b", b"-3"), (b"c", b"inf"), (b"d", b"1e-300")]
SCORES_FLAT = [text for pair in SCORES for text in pair]

OLD: dict[ValueType, tuple[bytes, Value]] = {
    ValueType.SORTED_SET: (
        write_length(4) + b"\x01a\x031.5" + b"\x01b\xff" + b"\x01c\xfe" + b"\x01d\x0217",
        SortedSetData({b"a": 1.5, b"b": float("-inf"), b"c": float("inf"), b"d": 17.0}),
    ),
    ValueType.HASH_ZIPMAP: (string(zipmap(PAIRS, free=2)), HashData(dict(PAIRS))),
    ValueType.LIST_ZIPLIST: (string(ziplist(ELEMENTS)), ListData(ELEMENTS)),
    ValueType.SET_INTSET: (string(intset([-5, 7], 2)), SetData([b"-5", b"7"])),
    ValueType.SORTED_SET_ZIPLIST: (
        string(ziplist(SCORES_FLAT)),
        SortedSetData({member: float(score) for member, score in SCORES}),
    ),
    ValueType.HASH_ZIPLIST: (string(ziplist(FLAT)), HashData(dict(PAIRS))),
    ValueType.QUICKLIST: (
        write_length(2) + string(ziplist(ELEMENTS)) + string(ziplist([b"end"])),
        ListData([*ELEMENTS, b"end"]),
    ),
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", OLD, ids=str)
def test_forms_that_only_old_servers_write_are_read_as_redis_reads_them(
    kind: ValueType, tmp_path: Path
) -> None:
    body, value = OLD[kind]
    payload = sealed(bytes((kind,)) + body, version=6)
    assert load(payload) == value
    with running_redis(tmp_path) as redis:
        redis_values.ask(redis, "RESTORE", "key", 0, payload)
        assert redis_values.read(redis, b"key") == redis_values.comparable(value)


def test_the_set_of_redis_7_2_is_read() -> None:
    members = [b"a", b"12", b"x" * 100]
    assert load(sealed(bytes((20,)) + string(listpack(members)))) == SetData(members)


@pytest.mark.parametrize(
    "value",
    [
        ListData([b"%d" % number for number in range(1000)]),
        SetData([b"%d" % number for number in range(1000)]),
        HashData({b"%d" % number: b"x" for number in range(1000)}),
        SortedSetData({b"%d" % number: float(number) for number in range(1000)}),
    ],
    ids=lambda value: type(value).__name__,
)
def test_the_parts_of_a_large_value_add_up_to_it(value: Value) -> None:
    source = Source(dump(value)[:-10])
    parts = list(read_value(source.take_byte(), source, 10_000))
    assert 5 < len(parts) < 20
    assert redis_values.joined(parts) == value


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"\x02\x02\x01a\x01a", "member twice"),
        (b"\x04\x02\x01a\x01b\x01a\x01c", "field twice"),
        (b"\x03\x02\x01a\x011\x01a\x012", "member twice"),
        (b"\x03\x01\x01a\xfd", "not a number"),
        (b"\x03\x01\x01a\x01x", "no number"),
        (b"\x0d" + string(ziplist([b"a"])), "no value"),
        (b"\x0c" + string(ziplist([b"a"])), "no score"),
        (b"\x07\x01", "modules are not read"),
        (b"\x17\x01", "expiring fields"),
        (b"\x63\x01", "unknown kind of value or record: 99"),
        (b"\x00\xc4", "no string has the form 4"),
        (b"\x01\xc0\x01", "where a number should be"),
        (b"\x01\x82", "no length begins with 130"),
    ],
)
def test_each_fault_of_a_value_has_its_name(body: bytes, reason: str) -> None:
    with pytest.raises(RdbError, match=reason):
        load(sealed(body))
