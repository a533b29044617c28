"""Commands on thousands of members leave what a command for each member would leave.

That includes the order of the members in their table, which decides scans and SPOP.
"""

from random import Random
from typing import Any

import pytest

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.table_collection import TableCollection
from rafter_kv.results import LongResult


def run(keyspace: KeySpace, *words: object) -> Any:
    arguments = [word if isinstance(word, bytes) else str(word).encode() for word in words]
    result = OPERATIONS[arguments[0]](keyspace, arguments, 0)
    return result.whole() if isinstance(result, LongResult) else result


def state(keyspace: KeySpace, key: bytes) -> str:
    """Return a value as snapshots have it, and its order. As text, -0 differs from 0."""
    value = keyspace.read(key, 0)
    assert isinstance(value, TableCollection)
    order = [*value.order()] if isinstance(value, SortedSet) else None
    return repr(([*value.image_parts()], value.size_bytes, order))


def with_sorted_sets(count: int, *keys: str) -> KeySpace:
    keyspace, random = Databases().first, Random(count)
    for key in keys:
        words: list[object] = []
        for number in random.sample(range(2 * count), count):
            words += random.choice(["-0", 1, random.random()]), "m" * (number % 70) + str(number)
        run(keyspace, "ZADD", key, *words)
    return keyspace


@pytest.mark.parametrize("count", [1024, 1025, 3073])
@pytest.mark.parametrize("options", [(0, -1), (0, -1, "REV"), ("+inf", "-inf", "BYSCORE", "REV")])
def test_a_stored_range_is_its_members_added_in_turn(count: int, options: tuple[Any, ...]) -> None:
    keyspace = with_sorted_sets(count, "a")
    assert run(keyspace, "ZRANGESTORE", "stored", "a", *options) == count
    for member in run(keyspace, "ZRANGE", "a", *options):
        run(keyspace, "ZADD", "added", 5, member)  # a set that is still small would store -0 as 0
        run(keyspace, "ZADD", "added", run(keyspace, "ZSCORE", "stored", member), member)
        assert run(keyspace, "ZSCORE", "stored", member) == run(keyspace, "ZSCORE", "a", member)
    assert state(keyspace, b"stored").replace("-0.0", "0.0") == state(keyspace, b"added").replace(
        "-0.0", "0.0"
    )


@pytest.mark.parametrize("count", [1025, 2500])
def test_a_stored_union_is_its_members_added_in_turn(count: int) -> None:
    keyspace, added = Databases().first, list[bytes]()
    for key, first in ("a", 0), ("b", count // 3):
        run(keyspace, "SADD", key, *range(first, first + count))
        added += run(keyspace, "SMEMBERS", key)[1:]
    run(keyspace, "SUNIONSTORE", "set", "a", "b")
    run(keyspace, "ZUNIONSTORE", "sorted", 3, "missing", "a", "b")
    for member in added:
        run(keyspace, "SADD", "added set", member)
        run(keyspace, "ZINCRBY", "added sorted", 1, member)
    assert state(keyspace, b"set") == state(keyspace, b"added set")
    assert state(keyspace, b"sorted") == state(keyspace, b"added sorted")


@pytest.mark.parametrize("name", ["ZPOPMIN", "ZPOPMAX"])
@pytest.mark.parametrize(("size", "count"), [(1500, 700), (3100, 300), (3100, 2950)])
def test_popping_many_is_popping_one_after_another(name: str, size: int, count: int) -> None:
    together, singly = with_sorted_sets(size, "a"), with_sorted_sets(size, "a")
    popped = [each for _ in range(count) for each in run(singly, name, "a")]
    assert run(together, name, "a", count)[1:] == popped
    assert state(together, b"a") == state(singly, b"a")


def test_popping_more_than_a_large_set_has_removes_its_key() -> None:
    keyspace = with_sorted_sets(2100, "a")
    entries = run(keyspace, "ZRANGE", "a", 0, -1, "WITHSCORES")[1:]
    _, popped = run(keyspace, "ZMPOP", 1, "a", "MIN", "COUNT", 5000)
    assert popped == [entries[at : at + 2] for at in range(0, len(entries), 2)]
    assert keyspace.key_count == 0


def test_a_hyperloglog_has_the_same_bytes_however_its_elements_are_grouped() -> None:
    keyspace = Databases().first
    for first in range(0, 2400, 400):  # it becomes dense on the way
        run(keyspace, "PFADD", "together", *range(first, first + 400))
        for element in range(first, first + 400):
            run(keyspace, "PFADD", "singly", element)
        assert run(keyspace, "GET", "together") == run(keyspace, "GET", "singly")
