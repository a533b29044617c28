"""The CPU time of commands that compute, on rafter and on Redis.

One node with one shard and one group, and one Redis server, hold the same data: collections of
20,000 members and a bitmap of 1 MiB. One client sends one command at a time. The figure is the user
and system time of the server's process per command. The servers take turns in each round, and a
ratio is the median of the rounds' ratios. Their replies must be equal.
"""

from __future__ import annotations

import argparse
import contextlib
import random
import statistics
import time
from collections.abc import Iterator
from typing import Any, NamedTuple

from bench.compare.members import directory_of
from bench.compare.redis_members import running_redis
from bench.figures import Figure, show
from bench.transactions import cpu_time
from rafter_kv.compilation import describe
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect

RATIO_MAX = 5
COUNTERS = 300
"""More HyperLogLogs than rafter caches estimates of."""

_SEARCH = "GEOSEARCH places FROMLONLAT 10 50"
CASES = {
    "GET, for comparison": ["GET weight:1"],
    "GEOSEARCH all": [f"{_SEARCH} BYRADIUS 500 km"],
    "GEOSEARCH all ASC WITHDIST": [f"{_SEARCH} BYRADIUS 500 km ASC WITHDIST"],
    "GEOSEARCH all COUNT 10": [f"{_SEARCH} BYRADIUS 500 km COUNT 10"],
    "GEOSEARCH 50 km COUNT 10": [f"{_SEARCH} BYRADIUS 50 km COUNT 10"],
    "GEOSEARCH box WITHCOORD": [f"{_SEARCH} BYBOX 60 60 km WITHCOORD"],
    "GEOSEARCH 5 km ASC": [f"{_SEARCH} BYRADIUS 5 km ASC"],
    "SORT": ["SORT numbers"],
    "SORT ALPHA": ["SORT numbers ALPHA"],
    "SORT LIMIT 0 10": ["SORT numbers LIMIT 0 10"],
    "SORT BY GET": ["SORT numbers BY weight:* GET weight:*"],
    "SORT STORE": ["SORT numbers STORE sorted"],
    "PFCOUNT": ["PFCOUNT counter:0"],
    "PFCOUNT of many keys in turn": [f"PFCOUNT counter:{at}" for at in range(COUNTERS)],
    "PFCOUNT of a union of 3": ["PFCOUNT counter:0 counter:1 counter:2"],
    "BITCOUNT after SET": ["BITCOUNT bits"],
    "BITCOUNT after SETBIT": ["BITCOUNT changed-bits"],
}


class Server(NamedTuple):
    """A redis-py client, and the processes that execute its commands."""

    client: Any
    pids: list[int]

    def run(self, lines: list[str]) -> list[object]:
        """Return the replies to commands, as they come."""
        self.client.response_callbacks.clear()
        return [self.client.execute_command(*line.split()) for line in lines]

    def microseconds(self, lines: list[str], seconds: float) -> float:
        """Repeat commands for some time, and return the CPU time of one."""
        count, before, end = 0, cpu_time(self.pids), time.monotonic() + seconds
        while not count or time.monotonic() < end:
            count += len(self.run(lines))
        return (cpu_time(self.pids) - before) / count * 1e6


def data(members: int) -> Iterator[list[Any]]:
    """Yield the commands that create the values of CASES."""
    chance = random.Random(1)
    numbers = chance.sample(range(members), members)
    places = [(chance.uniform(9, 11), chance.uniform(49, 51), at) for at in numbers]
    yield ["RPUSH", "numbers", *numbers]
    yield ["GEOADD", "places", *[word for place in places for word in place]]
    yield ["MSET", *[word for at in numbers for word in (f"weight:{at}", chance.random())]]
    yield ["PFADD", "counter:0", *numbers]
    for at in range(1, COUNTERS):
        yield ["COPY", "counter:0", f"counter:{at}"]
        yield ["PFADD", f"counter:{at}", *[chance.random() for _ in range(20)]]
    for key in ("bits", "changed-bits"):
        yield ["SET", key, chance.randbytes(1 << 20)]
    for bit in (0, 1):
        yield ["SETBIT", "changed-bits", 0, bit]


def compare(name: str, rafter: Server, redis: Server, rounds: int, seconds: float) -> list[Figure]:
    """Measure one of CASES. Raises RuntimeError if the replies differ."""
    lines = CASES[name]
    if rafter.run(lines) != redis.run(lines):
        raise RuntimeError(f"{name}: the reply differs from that of Redis")
    times = [[each.microseconds(lines, seconds) for each in (rafter, redis)] for _ in range(rounds)]
    ratio = statistics.median(own / other for own, other in times)
    return [
        Figure(name, statistics.median(own for own, _ in times), "µs", ""),
        Figure(f"{name} ÷ Redis", ratio, "", f"≤ {RATIO_MAX}"),
    ]


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench command_cpu", description=__doc__)
    parser.add_argument("--only", default="", help="the cases whose names start with this")
    parser.add_argument("--members", type=int, default=20_000)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=0.2, help="of each round, per server")
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    figures: list[Figure] = []
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        node = enter(running_cluster(enter(directory_of("rafter")), 1, groups=1, shards=1))[1]
        rafter = Server(enter(connect(node.client_port)), node.shard_pids())
        address = enter(running_redis(enter(directory_of("redis")), 1)).address
        client = enter(connect(int(address.rpartition(":")[2])))
        redis = Server(client, [client.info()["process_id"]])
        for command in data(options.members):
            rafter.client.execute_command(*command)
            redis.client.execute_command(*command)
        for name in CASES:
            if name.startswith(options.only):
                figures += compare(name, rafter, redis, options.rounds, options.seconds)
    if not options.json:
        print(describe())
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
