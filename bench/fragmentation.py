"""The growth of a node when most of its data expires, and larger strings take its place.

A new node is filled to `maxmemory` with keys that grow in turns, so that their members are mixed in
memory. Then most expire, and it is filled with strings. The figures are multiples of the limit.
"""

from __future__ import annotations

import argparse
import itertools
import socket
import time
from collections.abc import Callable, Iterable, Iterator
from random import Random

from bench.compare.members import directory_of
from rafter_kv.compilation import describe
from rafter_kv.resp.request_encoding import pack_command
from tests.cluster.kit import HOST, running_cluster
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

Command = list[bytes | str | int]
TYPES: dict[str, Callable[[int, bytes], Command]] = {
    "string": lambda key, text: ["SET", key, text],
    "json": lambda key, text: ["JSON.SET", key, "$", b'"%b"' % text],
    "list": lambda key, text: ["RPUSH", key, text],
    "set": lambda key, text: ["SADD", key, text],
    "hash": lambda key, text: ["HSET", key, text[:8], text],
    "ttl-hash": lambda key, text: ["HSETEX", key, "EX", 90_000, "FIELDS", 1, text[:8], text],
    "zset": lambda key, text: ["ZADD", key, text[:8], text],
    "stream": lambda key, text: ["XADD", key, "*", "data", text],
    "idmp-stream": lambda key, text: ["XADD", key, "IDMP", "p", text[:8], "*", "data", text],
    "pending-stream": lambda key, text: ["XADD", key, "*", "data", text],
}
SHAPES = [
    *[f"{name}:1:{size}" for name in ("string", "json") for size in (20, 400, 3000)],
    *[
        f"{name}:{n}:{size}"
        for name in [*TYPES][2:]
        for n in (3, 20, 2000)
        for size in (100, 400, 1000)
    ],
]
KEYS_AT_ONCE = 50
SETTLE_SECONDS = 6


def send(port: int, commands: Iterable[Command], depth: int) -> None:
    """Send commands until they end or the node is full."""
    rest = iter(commands)
    with socket.create_connection((HOST, port), 60) as connection:
        while batch := [*itertools.islice(rest, depth)]:
            connection.sendall(b"".join(map(pack_command, batch)) + b"PING\r\n")
            replies = b"\n"
            while not replies.endswith(b"+PONG\r\n"):
                replies += connection.recv(1 << 16) or b"\n-closed+PONG\r\n"
            if b"\n-OOM" in replies:
                break
            assert b"\n-" not in replies, replies[:200]


def filling(name: str, members: int, size_bytes: int, count: int) -> Iterator[Command]:
    """Yield commands that add so many members."""
    for number in range(count):
        key = number // (members * KEYS_AT_ONCE) * KEYS_AT_ONCE + number % KEYS_AT_ONCE
        yield TYPES[name](key, (b"%08d" % number).ljust(size_bytes, b"."))
        if name == "pending-stream":
            if number // KEYS_AT_ONCE % members == 0:
                yield ["XGROUP", "CREATE", key, "group", 0]
            yield ["XREADGROUP", "GROUP", "group", "consumer", "COUNT", 1, "STREAMS", key, ">"]


def measure(shape: str, options: argparse.Namespace) -> list[float]:
    """Return the growth after each of the three phases."""
    name, *numbers = shape.split(":")
    (members, size_bytes), limit_bytes, draw = map(int, numbers), options.mib << 20, Random(1)
    with (
        directory_of("fragmentation") as directory,
        running_cluster(directory, nodes=1, shards=1, groups=1) as cluster,
        connect(port := cluster[1].client_port, seconds=60) as client,
    ):

        def settled_growth() -> float:
            sizes: list[float] = []
            while len(sizes) < SETTLE_SECONDS or sizes[-SETTLE_SECONDS] > sizes[-1] + 0.02:
                time.sleep(1)
                sizes.append(cluster[1].metric("rafter_memory_growth_bytes") / limit_bytes)
            return sizes[-1]

        client.config_set("maxmemory", limit_bytes)
        send(port, filling(name, members, size_bytes, limit_bytes), 200)
        ratios = [settled_growth()]
        keys = [k for k in range(client.dbsize()) if draw.random() > options.kept]
        send(port, (["PEXPIRE", key, 1] for key in keys), 200)
        wait_for(lambda: not client.info("keyspace")["db0"]["expires"], "the keys expire", 300)
        ratios.append(settled_growth())
        text = bytes(options.string_bytes)
        send(port, (["SET", f"large:{key}", text] for key in range(limit_bytes)), 10)
        return [*ratios, settled_growth()]


def main() -> None:
    """Print a row for each shape."""
    parser = argparse.ArgumentParser(prog="python -m bench fragmentation", description=__doc__)
    parser.add_argument("shapes", nargs="*", default=SHAPES, metavar="TYPE:MEMBERS:BYTES")
    parser.add_argument("--mib", type=int, default=200, help="the limit")
    parser.add_argument("--kept", type=float, default=0.15, help="the share that does not expire")
    parser.add_argument("--string-bytes", type=int, default=20_000)
    options = parser.parse_args()
    print(f"{describe()}\n{'':20}     full  expired refilled")
    for shape in options.shapes:
        print(f"{shape:20}", *(f"{ratio:8.2f}" for ratio in measure(shape, options)), flush=True)


if __name__ == "__main__":
    main()
