"""Commands on thousands of members leave what a command for each member would leave.

That includes the order of the members in their table, which decides scans and SPOP.
"""

from collections.abc import Iterable
from itertools import chain
from random import Random
from typing import Any

import pytest

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.bucket import digest_of, tag_of
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.table import GATHERED_MAX
from rafter_kv.data.values.table_collection import TableCollection
from rafter_kv.results import SET, LongCommand, LongResult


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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_hyperloglog_has_the_same_bytes_however_its_elements_are_grouped() -> None:
    keyspace = Databases().first
    for first in range(0, 2400, 400):  # it becomes dense on the way
        run(keyspace, "PFADD", "together", *range(first, first + 400))
        for element in range(first, first + 400):
            run(keyspace, "PFADD", "singly", element)
        assert run(keyspace, "GET", "together") == run(keyspace, "GET", "singly")


def names(numbers: Iterable[int]) -> list[bytes]:
    """Return members, of which some are too long for a column."""
    return [b"%d" % number + b"m" * (0, 9, 70, 300)[number % 4] for number in numbers]


def words_of(name: str, members: list[bytes], random: Random) -> list[list[object]]:
    """Return the arguments of each member."""
    if name == "HSET":
        return [[member, "v" * random.choice([0, 5, 300])] for member in members]
    if name.startswith("ZADD"):
        return [[random.choice(["-0", 0, 1, random.random()]), member] for member in members]
    return [[member] for member in members]


def filled_twice(name: str, size: int, is_idle: bool) -> tuple[KeySpace, KeySpace]:
    """Return two keyspaces, each with a key "a" that was filled member by member, and its copy."""
    keyspaces = Databases().first, Databases().first
    for keyspace in keyspaces:
        for words in words_of(name, names(range(size)), Random(size)):
            run(keyspace, name.split(maxsplit=1)[0], "a", *words)
        if is_idle:
            value = keyspace.take(b"a", 0)
            assert isinstance(value, TableCollection)
            value.compact()
        run(keyspace, "COPY", "a", "copy")
    return keyspaces


@pytest.mark.slow
@pytest.mark.parametrize("name", ["HSET", "SADD", "ZADD", "ZADD GT CH"])
@pytest.mark.parametrize(
    ("size", "count", "is_idle"), [(1, 1100, False), (20, 3300, True), (900, 2500, True)]
)
def test_adding_many_is_adding_one_after_another(
    name: str, size: int, count: int, is_idle: bool
) -> None:
    together, singly = filled_twice(name, size, is_idle)
    before, random = state(together, b"a"), Random(count)
    command, *options = name.split()
    each = words_of(name, names(random.choices(range(2 * count), k=count)), random)
    reply = run(together, command, "a", *options, *chain(*each))
    assert reply == sum(run(singly, command, "a", *options, *words) for words in each)
    assert state(together, b"a") == state(singly, b"a")
    assert state(together, b"copy") == before


@pytest.mark.parametrize("name", ["HSET", "SADD", "ZADD"])
def test_an_idle_collection_stays_compact_when_its_members_are_added_again(name: str) -> None:
    keyspace, members = Databases().first, [b"member %d" % at for at in range(900)]
    words = [*chain(*words_of(name, members, Random(0)))]
    sizes: list[int] = []
    for _ in range(2):
        run(keyspace, name, "a", *words)
        while keyspace.rest():
            pass
        value = keyspace.read(b"a", 0)
        assert isinstance(value, TableCollection)
        sizes.append(value.memory_bytes)
    assert sizes[0] == sizes[1]


@pytest.mark.slow
def test_a_command_with_more_members_than_one_dict_gathers_adds_them_in_turn() -> None:
    keyspace, members = Databases().first, [b"%d" % at for at in range(GATHERED_MAX + 1500)]
    assert run(keyspace, "SADD", "together", *members) == len(members)
    keyspace.put(b"singly", SetValue(members))
    assert state(keyspace, b"together") == state(keyspace, b"singly")
    assert run(keyspace, "SREM", "together", *members[1:]) == len(members) - 1
    assert run(keyspace, "SMEMBERS", "together")[1:] == [b"0"]


@pytest.mark.slow
@pytest.mark.parametrize(("add", "name"), [("HSET", "HDEL"), ("SADD", "SREM"), ("ZADD", "ZREM")])
@pytest.mark.parametrize(
    ("size", "count", "is_idle"),
    [(700, 300, True), (1500, 700, False), (3100, 600, False), (3100, 3300, False)],
)
def test_removing_many_is_removing_one_after_another(
    add: str, name: str, size: int, count: int, is_idle: bool
) -> None:
    together, singly = filled_twice(add, size, is_idle)
    if add == "ZADD":
        run(together, "ZRANGE", "a", 0, 0)  # a small set has no order until it is read
    before = state(together, b"a")
    members = names([0, 0, *Random(count).sample(range(size + size // 10), count)])
    assert run(together, name, "a", *members) == sum(run(singly, name, "a", m) for m in members)
    assert state(together, b"a") == state(singly, b"a")
    assert state(together, b"copy") == before


@pytest.mark.slow
@pytest.mark.parametrize(("name", "reply"), [(b"HSET", 1500), (b"HDEL", 100)])
def test_a_write_to_many_expired_fields_removes_them_in_slices(name: bytes, reply: int) -> None:
    keyspace, fields = filled_twice("HSET", 1600, False)[0], names(range(1600))
    run(keyspace, "HPEXPIRE", "a", 5, "FIELDS", 1500, *fields[:1500])
    words = [*chain(*zip(fields, fields, strict=True))] if name == b"HSET" else fields
    value = keyspace.read(b"a", 0)
    command = OPERATIONS[name](keyspace, [name, b"a", *words], 10)
    assert isinstance(value, ExpiringHash)
    assert isinstance(command, LongCommand)
    assert value.expired_count(10) > 500
    assert command.whole() == reply


def test_deleting_many_fields_deletes_their_deadlines() -> None:
    keyspace, fields = filled_twice("HSET", 1500, False)[0], names(range(700))
    run(keyspace, "HEXPIRE", "a", 100, "FIELDS", 1, fields[0])
    assert run(keyspace, "HDEL", "a", *fields) == 700
    value = keyspace.read(b"a", 0)
    assert isinstance(value, TableCollection)
    assert value.first_deadline_ms() == 0


@pytest.mark.slow
@pytest.mark.parametrize(
    ("add", "many", "one"),
    [("HSET", "HMGET", "HGET"), ("SADD", "SMISMEMBER", "SISMEMBER"), ("ZADD", "ZMSCORE", "ZSCORE")],
)
@pytest.mark.parametrize(("size", "is_idle"), [(700, True), (2500, False)])
def test_reading_many_is_reading_one_after_another(
    add: str, many: str, one: str, size: int, is_idle: bool
) -> None:
    keyspace = filled_twice(add, size, is_idle)[0]
    members = names(Random(size).choices(range(2 * size), k=size))
    assert run(keyspace, many, "a", *members) == [run(keyspace, one, "a", m) for m in members]


def test_many_members_with_similar_tags_are_all_found() -> None:
    candidates = [b"%d" % number for number in range(60_000)]
    similar = [member for member in candidates if not tag_of(digest_of(member)) % 2048]
    keyspace, members = Databases().first, [*dict.fromkeys(candidates[:600] + similar[1:])]
    value = SetValue(members)
    value.compact()
    keyspace.put(b"a", value)
    assert len(similar) > 20
    found = run(keyspace, "SMISMEMBER", "a", *members, similar[0])
    assert found == [1] * len(members) + [int(similar[0] in members)]


@pytest.mark.parametrize("keys", [("SDIFF", "few", "many"), ("SINTER", "many", "few")])
def test_a_small_set_is_compared_with_a_large_one_at_once(keys: tuple[str, ...]) -> None:
    keyspace = Databases().first
    run(keyspace, "SADD", "many", *range(3000))
    run(keyspace, "SADD", "few", 1, -1)
    arguments = [word.encode() for word in keys]
    result = OPERATIONS[arguments[0]](keyspace, arguments, 0)
    assert result == [SET, b"-1" if keys[0] == "SDIFF" else b"1"]
