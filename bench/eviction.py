"""The hit rate of a cache on a Zipf load, on rafter and on Redis.

Both servers get the same requests at the same pace: GET, and SET after a miss. Redis needs less
memory for a key, so its limit is adjusted continually to make it hold as many keys as rafter. Hits
count from the moment when rafter has evicted as many keys as it holds.
"""

from __future__ import annotations

import argparse
import contextlib
import random
from collections.abc import Iterator
from itertools import accumulate
from statistics import fmean
from typing import Any

from bench.compare.members import directory_of
from bench.compare.redis_members import running_redis
from bench.figures import Figure, show
from rafter_kv.compilation import describe
from tests.cluster.kit import running_cluster
from tests.cluster.workload import connect

POLICIES = ["allkeys-lru", "allkeys-lfu", "allkeys-random"]
BATCH = 200
VALUE = bytes(1000)


def zipf_batches(keys: int, exponent: float) -> Iterator[list[str]]:
    """Yield requests without end."""
    chance, names = random.Random(1), [f"key:{rank}" for rank in range(keys)]
    weights = [*accumulate((rank + 1) ** -exponent for rank in range(keys))]
    while True:
        yield chance.choices(names, cum_weights=weights, k=BATCH)


def hit_percent(client: Any, keys: list[str]) -> float:  # noqa: ANN401 - of redis-py
    """Read keys, and store those that are missing."""
    missing = [key for key, value in zip(keys, client.mget(keys), strict=True) if value is None]
    pipeline = client.pipeline(transaction=False)
    for key in dict.fromkeys(missing):
        pipeline.set(key, VALUE, ex=3600)
    pipeline.execute()
    return 100 - 100 * len(missing) / len(keys)


def compare(servers: list[Any], policy: str, load: Iterator[list[str]], count: int) -> list[Figure]:
    """Measure `count` requests on rafter and on Redis. The keys must not fit in memory."""
    rafter, redis = servers
    for client in servers:
        client.flushall()
        client.config_set("maxmemory-policy", policy)
    redis.config_set("maxmemory", 0)
    before = rafter.info("stats")["evicted_keys"]
    rows: list[list[float]] = []
    while len(rows) * BATCH < count:
        keys = next(load)
        hits = [hit_percent(client, keys) for client in servers]
        own, other = rafter.dbsize(), redis.dbsize()
        evicted = rafter.info("stats")["evicted_keys"] - before
        if evicted:
            memory = redis.info("memory")
            limit = memory["maxmemory"] or memory["used_memory"]
            redis.config_set("maxmemory", limit + (own - other) * len(VALUE) // 16)
        if evicted > own:
            rows.append([*hits, own, other])
    own_hits, other_hits, own_keys, other_keys = map(fmean, zip(*rows, strict=True))
    return [
        Figure(f"{policy}: hits", own_hits, "%", f"≥ {other_hits - 3:.1f}"),
        Figure(f"{policy}: hits of Redis", other_hits, "%", ""),
        Figure(f"{policy}: keys", own_keys, "", ""),
        Figure(f"{policy}: keys of Redis", other_keys, "", ""),
    ]


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench eviction", description=__doc__)
    parser.add_argument("--policies", nargs="+", default=POLICIES)
    parser.add_argument("--requests", type=int, default=300_000)
    parser.add_argument("--exponent", type=float, default=0.99)
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    figures: list[Figure] = []
    with contextlib.ExitStack() as stack:
        enter, extra = stack.enter_context, {"node": 'maxmemory = "40mb"'}
        directory = enter(directory_of("rafter"))
        node = enter(running_cluster(directory, 1, groups=options.groups, extra=extra))[1]
        address = enter(running_redis(enter(directory_of("redis")), 1)).address
        ports = node.client_port, int(address.rpartition(":")[2])
        servers = [enter(connect(port)) for port in ports]
        for policy in options.policies:
            load = zipf_batches(250_000, options.exponent)
            figures += compare(servers, policy, load, options.requests)
    if not options.json:
        print(describe())
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
