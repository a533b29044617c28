"""The memory of idle collections, compared with Valkey.

Both get the same commands. For rafter, the figure is the size of all objects, rounded as the
allocator does. For Valkey it is the growth of `used_memory`, which is rounded likewise.
"""

import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from pathlib import Path
from random import Random

import pytest

from bench.costs.servers import Link
from rafter_core.slices import finish
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.key_table import DEADLINE_BYTES, KEY_BYTES
from rafter_kv.results import LongCommand
from tests.support.redis_server import running_redis_port
from tests.support.tools import need_tool

MEMBERS_IN_ALL = 20_000
NOW_MS = 1_800_000_000_000
Words = Callable[[bytes, int], list[bytes]]
TYPES: dict[str, tuple[bytes, Words]] = {
    "hash": (b"HSET", lambda text, n: [b"field:%d" % n, text]),
    "hash with TTLs": (b"HSETEX", lambda text, n: [b"field:%d" % n, text]),
    "list": (b"RPUSH", lambda text, _: [text]),
    "set": (b"SADD", lambda text, _: [text]),
    "sorted set": (b"ZADD", lambda text, n: [b"%d" % (1_700_000_000 + n * n % 99_991), text]),
}
CELLS = [
    ("hash", 450, 12), ("hash", 800, 12), ("hash with TTLs", 100, 12), ("list", 1500, 12),
    ("set", 800, 12), ("sorted set", 400, 12), ("sorted set", 1500, 12), ("sorted set", 3000, 200),
    ("set", 310, 0), ("list", 1500, 0), ("sorted set", 64, 0),
]  # fmt: skip


def commands(kind: str, size: int, length: int) -> Iterator[list[bytes]]:
    """Yield the commands that fill `key:000000`. A length of 0 means integers of seven digits."""
    (name, words), step = TYPES[kind], 10
    numbers = Random(size).sample(range(1_000_000, 10_000_000), size)
    texts = [(b"m%d" % each).ljust(length, b".") if length else b"%d" % each for each in numbers]
    for begin in range(0, size, step):
        page = range(begin, min(begin + step, size))
        options = [b"EX", b"90000", b"FIELDS", b"%d" % len(page)] if name == b"HSETEX" else []
        yield [name, b"key:000000", *options, *[w for n in page for w in words(texts[n], n)]]


def rafter_bytes(filling: list[list[bytes]]) -> int:
    """Return the memory of the key once it is idle."""
    keyspace, key = KeySpace(), filling[0][1]
    for command in filling:
        result = OPERATIONS[command[0]](keyspace, command, NOW_MS)
        if isinstance(result, LongCommand):
            finish(result.executed())
    while keyspace.rest():
        pass
    value = keyspace.table.get_object(key)
    if value is None:
        return keyspace.table.bytes_of(key)
    index_bytes = DEADLINE_BYTES if keyspace.field_deadlines is not None else 0
    return KEY_BYTES + len(key) + index_bytes + size_of(value)


def size_of(value: object) -> int:
    seen, waiting, total = set[int](), [value], 0
    while waiting:
        each = waiting.pop()
        is_shared = each is None or isinstance(each, (type, bool))
        if id(each) not in seen and not is_shared and not (type(each) is int and -5 <= each <= 256):
            seen.add(id(each))
            total += sys.getsizeof(each) + 15 & ~15
            waiting += gc.get_referents(each)
    return total


def valkey_bytes(server: Link, filling: list[list[bytes]], size: int) -> float:
    """Return the average memory of some such keys."""

    def used() -> int:
        (text,) = server.run([[b"INFO", b"memory"]])
        fields = dict(line.split(b":", 1) for line in text.splitlines() if b":" in line)
        return int(fields[b"used_memory"]) - int(fields[b"mem_clients_normal"])

    server.run([[b"FLUSHALL", b"SYNC"]])
    before, count = used(), max(1, MEMBERS_IN_ALL // size)
    every = [[c[0], b"key:%06d" % key, *c[2:]] for key in range(count) for c in filling]
    for begin in range(0, len(every), 100):
        server.run(every[begin : begin + 100])
    return (used() - before) / count


@pytest.mark.slow
def test_medium_collections_take_at_most_one_and_a_half_times_the_memory_of_valkey(
    tmp_path: Path,
) -> None:
    with (
        running_redis_port(tmp_path, program=need_tool("valkey-server")) as port,
        closing(Link(port)) as valkey,
    ):
        for kind, size, length in CELLS:
            filling = [*commands(kind, size, length)]
            ratio = rafter_bytes(filling) / valkey_bytes(valkey, filling, size)
            assert 0.3 < ratio <= 1.5, (kind, size, length)


def test_a_sorted_set_of_some_hundred_members_holds_each_only_once() -> None:
    assert rafter_bytes([*commands("sorted set", 300, 12)]) < 300 * 26
