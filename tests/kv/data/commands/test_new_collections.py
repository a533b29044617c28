"""A list, set or sorted set that is packed at once equals one that was packed when idle."""

import random

import pytest

from rafter_kv.data.values.packed_collection import PackedCollection
from tests.kv.data.json.kit import Documents

MEMBERS = ("", "a", "b", "7", "-7", "007", "300", "99999999", "9" * 19, "x" * 64, "y" * 65)
SCORES = ("0", "-0", "1", "-2.5", "inf", "1e17", "70000")


@pytest.mark.slow
@pytest.mark.parametrize(
    "line", ["RPUSH k", "LPUSH k", "SADD k", "ZADD k", "ZADD k NX", "ZADD k GT CH"]
)
def test_it_has_the_same_reply_bytes_and_memory(line: str) -> None:
    draw, packed_at_once = random.Random(1), 0
    for _ in range(100):
        whole, single = Documents(), Documents()
        members = draw.choices(MEMBERS, k=draw.choice([2, 3, 4, 9, 24, 25]))
        items = [[draw.choice(SCORES), each] if "Z" in line else [each] for each in members]
        replies = [single.run(line, *item) for item in items]
        reply = whole.run(line, *[word for item in items for word in item])
        assert reply == (replies[-1] if "PUSH" in line else sum(replies))
        packed_at_once += isinstance(whole.keyspace.table.get(b"k"), PackedCollection)
        stored = []
        for keyspace in (whole.keyspace, single.keyspace):
            while keyspace.rest():
                pass
            value = keyspace.table.get(b"k")
            assert isinstance(value, PackedCollection)
            stored.append((value.number, value.data, keyspace.used_bytes))
        assert stored[0] == stored[1]
    assert packed_at_once > 15


@pytest.mark.parametrize("line", ["RPUSH k a b", "SADD k a b", "ZADD k 1 a 2 b"])
def test_it_does_not_inherit_the_deadline_of_an_expired_key(line: str) -> None:
    keys = Documents()
    keys.keyspace.put(b"k", b"old", deadline_ms=1)
    assert (keys.run(line), keys.run("TTL k"), keys.keyspace.expired) == (2, -1, 1)
