from pathlib import Path

import pytest

from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.values import ConsumerGroup, HashData, ListData, SetData, StreamData, Value
from rafter_kv.tools.importing.key_copies import Copy, are_equal, expiry_command, read_source
from tests.kv.data.rdb.contents import LATER
from tests.kv.tools.importing.imports import client_of
from tests.support.redis_server import running_redis_port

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


def test_deadlines_are_read_exactly_where_the_server_allows_it(tmp_path: Path) -> None:
    with running_redis_port(tmp_path) as port, client_of(port) as client:
        client.call("SET", "k", "v", "PXAT", LATER)
        assert expiry_command(client) == b"PEXPIRETIME"
        for expiry, error_ms in ((b"PEXPIRETIME", 0), (b"PTTL", 1000)):
            found, missing = read_source(client, 0, [b"k", b"none"], expiry)[2]
            assert abs((found.expires_ms or 0) - LATER) <= error_ms
            assert missing == MISSING
