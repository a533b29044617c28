import pytest

from rafter_kv.cli.key_copies import Copy, are_equal
from rafter_kv.rdb.payload import dump
from rafter_kv.rdb.values import ConsumerGroup, HashData, ListData, SetData, StreamData, Value

NOW = 100_000
MISSING = Copy(None, None)


def key(value: Value, expires_ms: int | None = None) -> Copy:
    return Copy(dump(value), expires_ms)


@pytest.mark.parametrize(
    ("one", "other", "expected"),
    [
        (key(SetData([b"a", b"b"])), key(SetData([b"b", b"a"])), True),
        (key(ListData([b"a", b"b"])), key(ListData([b"b", b"a"])), False),
        (key(b""), MISSING, False),
        (key(b"a", NOW + 5), MISSING, True),
        (key(b"a", 2 * NOW), key(b"a", 2 * NOW + 5), True),
        (key(b"a", 2 * NOW), key(b"a", 3 * NOW), False),
        (key(b"a", NOW + 5), key(b"a"), False),
        (key(HashData({b"a": b"1"}, {b"a": NOW})), MISSING, True),
        (key(HashData({b"a": b"1"}, {b"a": 2 * NOW})), key(HashData({b"a": b"1"})), False),
        (key(StreamData([])), key(StreamData([], groups=[ConsumerGroup(b"g", (0, 0), 0)])), False),
    ],
)
def test_copies_are_compared_by_what_applications_see(
    one: Copy, other: Copy, expected: bool
) -> None:
    assert are_equal(one, other, NOW) == are_equal(other, one, NOW) == expected
