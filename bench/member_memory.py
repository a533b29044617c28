"""The memory of idle collections of every type and size, compared with Valkey.

Both get the same commands, with ten members each. For rafter, a keyspace in this process executes
them, and the figure is the size of all objects, rounded as the allocator does. For Valkey it is the
growth of `used_memory`, which is rounded likewise. `python -m bench dataset` has resident memory.
"""

from __future__ import annotations

import argparse
import gc
import sys
from collections.abc import Callable, Iterator
from contextlib import closing
from random import Random

from bench.compare.members import directory_of
from bench.costs.matrix import Server
from bench.pages import machine, markdown
from rafter_core.slices import finish
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.key_table import DEADLINE_BYTES, KEY_BYTES
from rafter_kv.results import LongCommand
from tests.support.redis_server import running_redis_port
from tests.support.tools import find_tool

SIZES = (4, 12, 16, 64, 128, 129, 310, 512, 513, 1025, 2000, 5000, 100_000)
LENGTHS = (0, 12, 60, 100, 300)
"""The bytes of a member or value. 0 stands for integers of seven digits."""
_MEMBERS_IN_ALL = 20_000
_NOW_MS = 1_800_000_000_000
Words = Callable[[bytes, int], list[bytes]]
TYPES: dict[str, tuple[bytes, Words]] = {
    "hash": (b"HSET", lambda text, n: [b"field:%d" % n, text]),
    "hash with TTLs": (b"HSETEX", lambda text, n: [b"field:%d" % n, text]),
    "list": (b"RPUSH", lambda text, _: [text]),
    "set": (b"SADD", lambda text, _: [text]),
    "sorted set": (b"ZADD", lambda text, n: [b"%d" % (1_700_000_000 + n * n % 99_991), text]),
    "stream": (b"XADD", lambda text, n: [b"%d-0" % (_NOW_MS + 7 * n), b"data", text]),
}


def commands(kind: str, size: int, length: int) -> Iterator[list[bytes]]:
    """Yield the commands that fill `key:000000`."""
    (name, words), step = TYPES[kind], 1 if kind == "stream" else 10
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
        result = OPERATIONS[command[0]](keyspace, command, _NOW_MS)
        if isinstance(result, LongCommand):
            finish(result.executed())
    while keyspace.rest():
        pass
    value = keyspace.table.get_object(key)
    if value is None:
        return keyspace.table.bytes_of(key)
    index_bytes = DEADLINE_BYTES if keyspace.field_deadlines is not None else 0
    return KEY_BYTES + len(key) + index_bytes + _size_of(value)


def _size_of(value: object) -> int:
    seen, waiting, total = set[int](), [value], 0
    while waiting:
        each = waiting.pop()
        is_shared = each is None or isinstance(each, (type, bool))
        if id(each) not in seen and not is_shared and not (type(each) is int and -5 <= each <= 256):
            seen.add(id(each))
            total += sys.getsizeof(each) + 15 & ~15
            waiting += gc.get_referents(each)
    return total


def valkey_bytes(server: Server, filling: list[list[bytes]], size: int) -> float:
    """Return the average memory of some such keys."""

    def used() -> int:
        (text,) = server.run([[b"INFO", b"memory"]])
        fields = dict(line.split(b":", 1) for line in text.splitlines() if b":" in line)
        return int(fields[b"used_memory"]) - int(fields[b"mem_clients_normal"])

    server.run([[b"FLUSHALL", b"SYNC"]])
    before, count = used(), max(1, _MEMBERS_IN_ALL // size)
    every = [[c[0], b"key:%06d" % key, *c[2:]] for key in range(count) for c in filling]
    for begin in range(0, len(every), 100):
        server.run(every[begin : begin + 100])
    return (used() - before) / count


def main() -> None:
    """Print the highest ratio of each type and length, and with --all every ratio."""
    parser = argparse.ArgumentParser(prog="python -m bench member_memory", description=__doc__)
    parser.add_argument("--types", nargs="+", choices=TYPES, default=[*TYPES])
    parser.add_argument("--sizes", nargs="+", type=int, default=SIZES)
    parser.add_argument("--lengths", nargs="+", type=int, default=LENGTHS)
    parser.add_argument("--all", action="store_true", help="also print the ratio at each size")
    options = parser.parse_args()
    program = find_tool("valkey-server") or parser.error("Valkey is not installed: make servers")
    rows = []
    with (
        directory_of("memory") as directory,
        running_redis_port(directory, program=program) as port,
        closing(Server(port, [])) as valkey,
    ):
        for kind in options.types:
            rows.append([kind])
            for length in options.lengths:
                ratios = {}
                for size in options.sizes:
                    filling = [*commands(kind, size, length)]
                    ratios[size] = rafter_bytes(filling) / valkey_bytes(valkey, filling, size)
                if options.all:
                    print(kind, length, *[f"{size}: {each:.2f} " for size, each in ratios.items()])
                worst = max(ratios, key=ratios.__getitem__)
                rows[-1].append(f"{ratios[worst]:.2f} at {worst:,}")
    titles = [f"{length} bytes" if length else "integers" for length in options.lengths]
    note = f"From {min(options.sizes):,} to {max(options.sizes):,} members. {machine()}."
    print(markdown(["highest ratio", *titles], rows, note))


if __name__ == "__main__":
    main()
