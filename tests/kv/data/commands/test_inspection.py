"""OBJECT and MEMORY, beside a real redis-server where its version does the same."""

import pytest

from rafter_kv.data.commands.inspection import encoding
from rafter_kv.data.state.databases import Databases
from rafter_kv.results import LongCommand
from tests.kv.data.state.kit import run
from tests.kv.differential import Pair

NUMBERS = [b"%d" % number for number in range(2000)]
SHORT, LONG = b"x" * 64, b"x" * 65


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [
        (b"SET", b"k", b"12"),
        (b"SET", b"k", b"-9223372036854775808"),
        (b"SET", b"k", b"9223372036854775808"),
        (b"SET", b"k", b"012"),
        (b"SET", b"k", b""),
        (b"SET", b"k", b"x" * 44),
        (b"SET", b"k", b"x" * 45),
        (b"SET", b"k", b"x" * 100_000),
        (b"HSET", b"k", *NUMBERS[:1024]),
        (b"HSET", b"k", *NUMBERS[:1026]),
        (b"HSET", b"k", b"field", SHORT),
        (b"HSET", b"k", b"field", LONG),
        (b"HSET", b"k", LONG, b"value"),
        (b"SADD", b"k", *NUMBERS[:512]),
        (b"SADD", b"k", *NUMBERS[:513]),
        (b"SADD", b"k", *NUMBERS[:200], b"x"),
        (b"SADD", b"k", LONG),
        (b"ZADD", b"k", *NUMBERS[:256]),
        (b"ZADD", b"k", *NUMBERS[:258]),
        (b"ZADD", b"k", b"1", LONG),
        (b"XADD", b"k", b"1-1", b"field", b"value"),
    ],
    ids=lambda command: b" ".join(command)[:30].decode(),
)
def test_the_encoding_is_that_of_redis(pair: Pair, command: tuple[bytes, ...]) -> None:
    pair.clear()
    pair.run([command, (b"OBJECT", b"ENCODING", b"k")])


def test_small_sets_and_lists_are_listpacks_as_since_7_2() -> None:
    keyspace = Databases().first
    run(keyspace, b"SADD set a 1")
    assert run(keyspace, b"OBJECT|ENCODING ENCODING set") == b"listpack"
    # 7 bytes, and for each element its length in front and behind.
    run(keyspace, b"RPUSH list %b" % b" ".join([b"x" * 35] * 221))
    run(keyspace, b"RPUSH list %b" % (b"y" * 6))
    assert run(keyspace, b"OBJECT|ENCODING ENCODING list") == b"listpack"
    run(keyspace, b"RPUSH list 1")
    run(keyspace, b"RPUSH list 1 200 5000 100000 3000000000")
    assert run(keyspace, b"OBJECT|ENCODING ENCODING list") == b"quicklist"


@pytest.mark.parametrize(("count", "expected"), [(4092, b"listpack"), (4093, b"quicklist")])
def test_a_list_of_thousands_of_elements_is_measured_in_slices(count: int, expected: bytes) -> None:
    keyspace = Databases().first
    run(keyspace, b"RPUSH list" + b" 1" * count)
    result = encoding(keyspace, [b"OBJECT|ENCODING", b"ENCODING", b"list"], 0)
    assert isinstance(result, LongCommand)
    assert result.whole() == expected


def test_errors_and_the_answers_without_a_key_are_those_of_redis(pair: Pair) -> None:
    pair.clear()
    pair.run(
        [
            *((b"OBJECT", name, b"none") for name in (b"ENCODING", b"FREQ", b"IDLETIME")),
            (b"SET", b"k", b"value"),
            (b"OBJECT", b"FREQ", b"k"),
            (b"OBJECT", b"REFCOUNT", b"k"),
            (b"OBJECT", b"REFCOUNT", b"none"),
            (b"MEMORY", b"USAGE", b"none"),
            (b"MEMORY", b"USAGE", b"none", b"SAMPLES", b"0"),
            *((b"MEMORY", b"USAGE", b"k", b"SAMPLES", count) for count in (b"x", b"-1")),
            (b"MEMORY", b"USAGE", b"k", b"SAMPLES"),
            (b"MEMORY", b"USAGE", b"k", b"OTHER", b"1"),
        ]
    )


def test_idle_times_are_refused_and_not_invented() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET k v")
    assert (
        run(keyspace, b"OBJECT|IDLETIME IDLETIME k")
        == "-ERR idle time not tracked: raise node.idle_time_keys_max, or set a maxmemory-policy"
    )


def test_the_memory_of_all_keys_is_what_the_key_space_counts() -> None:
    keyspace = Databases().first
    run(keyspace, b"SET string %b" % (b"x" * 1000))
    run(keyspace, b"SET brief value PX 100")
    run(keyspace, b"RPUSH list a b c")
    run(keyspace, b"HSET hash %b" % b" ".join(NUMBERS))
    keys = (b"string", b"brief", b"list", b"hash")
    sizes = [run(keyspace, b"MEMORY|USAGE USAGE %b" % key) for key in keys]
    assert sum(size for size in sizes if isinstance(size, int)) == keyspace.used_bytes
    assert run(keyspace, b"MEMORY|USAGE USAGE brief", 100) is None
