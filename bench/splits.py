"""Whether automatic splits slow down applications that outgrow the thresholds.

Three nodes of two shards are 2 ms apart. Plain clients connect to the first leader. Each
application runs in one group, then in automatic mode until that has settled, and in one group
again. Exits with 1 if it settles below 0.8 of its mean rate in one group, or adds a job twice.
"""

from __future__ import annotations

import argparse
import itertools
import random
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ProcessPoolExecutor, ThreadPoolExecutor
from multiprocessing import get_context
from typing import Any

import redis

from bench.compare.members import directory_of
from bench.pages import machine, markdown
from tests.cluster.kit import HOST
from tests.faults.cluster import cluster_behind_proxies
from tests.faults.proxy import Faults
from tests.support.waiting import wait_for

RATIO_MIN = 0.8
CLIENTS = 16
KEYS = 8000
DOCUMENTS = 1000
VALUE = b"v" * 256
ONE_WAY = Faults(delay_seconds=0.001)
THRESHOLDS = """split_cpu = 0.05
merge_cpu = 0.01
free_cores_min = 0
split_seconds = 4
group_bytes_max = "2MiB"
"""
ADD_JOB = """local job = 'job:' .. redis.call('INCR', KEYS[1])
for field = 1, 4 do redis.call('HSET', job, field, ARGV[1]) end
redis.call('LPUSH', KEYS[2], ARGV[1])"""
_job_numbers = itertools.count()


def _use_cache(client: redis.Redis) -> None:
    key = f"page:{random.randrange(KEYS)}"
    if random.random() < 0.2:
        client.set(key, VALUE)
    else:
        client.get(key)


def _load_pipeline(client: redis.Redis) -> None:
    pipeline = client.pipeline(transaction=False)
    for number in random.sample(range(KEYS), 16):
        pipeline.set(f"page:{number}", VALUE)
    pipeline.execute()


def _add_job(client: redis.Redis) -> None:
    client.eval(ADD_JOB, 2, "queue:id", "queue:wait", next(_job_numbers))


def _search(client: redis.Redis) -> None:
    number = random.randrange(DOCUMENTS)
    if random.random() < 0.2:
        client.hset(f"note:{number}", mapping={"owner": number // 10, "text": VALUE})
    else:
        send: Callable[..., object] = client.execute_command
        send("FT.SEARCH", "notes", f"@owner:{{{number // 10}}}")


APPLICATIONS: dict[str, list[Callable[[redis.Redis], None]]] = {
    "cache": [_use_cache],
    "pipeline loader": [_load_pipeline],
    "script queue beside a cache": [_add_job, _use_cache],
    "search": [_search],
}
"""The requests that the clients of each divide among them. The first kind is measured."""


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench splits", description=__doc__)
    parser.add_argument("--seconds", type=float, default=10.0, help="time of a measurement (10)")
    parser.add_argument("--settle", type=float, default=35.0, help="seconds to settle (35)")
    parser.add_argument("--only", choices=APPLICATIONS, help="run one application")
    options = parser.parse_args()
    rows, has_failed = [], False
    for name in [options.only] if options.only else APPLICATIONS:
        with (
            directory_of("rafter") as directory,
            cluster_behind_proxies(
                directory, shards=2, groups=1, extra={"sharding": THRESHOLDS}
            ) as (cluster, network),
            # The clients must not compete with the proxies for one interpreter.
            ProcessPoolExecutor(1, get_context("spawn")) as pool,
        ):
            for proxy in network:
                proxy.set(ONE_WAY, ONE_WAY)
            port = cluster[cluster.leader_of(1)].client_port
            run = pool.submit(_run, name, port, options.seconds, options.settle)
            alone, settled, groups, repeated = run.result()
        has_failed |= settled < RATIO_MIN * alone or repeated > 0
        rates = f"{alone:,.0f}", f"{settled:,.0f}", f"{settled / alone:.2f}"
        rows.append([name, *rates, str(groups), str(repeated)])
    columns = "requests per second", "1 group", "settled", "ratio", "groups", "jobs added twice"
    print(markdown(columns, rows, f"{CLIENTS} clients. Nodes and clients share {machine()}."))
    sys.exit(has_failed)


def _run(name: str, port: int, seconds: float, settle: float) -> tuple[float, float, int, int]:
    """Return the rates in one group and once settled, the groups, and the repeated jobs."""
    kinds, done, stop = APPLICATIONS[name], [0] * CLIENTS, threading.Event()
    admin: Any = redis.Redis(HOST, port, protocol=3, socket_timeout=30)
    for first in range(0, KEYS, 500):
        admin.mset({f"page:{number}": VALUE for number in range(first, first + 500)})

    if _search in kinds:
        admin.execute_command("FT.CREATE", "notes", "PREFIX", 1, "note:", "SCHEMA", "owner", "TAG")
        for number in range(DOCUMENTS):
            admin.hset(f"note:{number}", mapping={"owner": number // 10, "text": VALUE})

    def work(number: int) -> None:
        with redis.Redis(HOST, port) as client:  # by default, it resends after a timeout
            while not stop.is_set():
                kinds[number % len(kinds)](client)
                done[number] += number % len(kinds) == 0

    def rate() -> float:
        wait_for(lambda: not state()[b"running"], "no slots are moving", 60)
        count, began = sum(done), time.monotonic()
        time.sleep(seconds)
        return (sum(done) - count) / (time.monotonic() - began)

    def state() -> dict[bytes, int]:
        return dict(admin.execute_command("RAFTER.RESHARD", "STATE"))

    with admin, ThreadPoolExecutor(CLIENTS) as pool:
        workers = [pool.submit(work, number) for number in range(CLIENTS)]
        try:
            before = rate()
            admin.execute_command("RAFTER.RESHARD", "AUTO")
            time.sleep(settle)
            settled, groups = rate(), state()[b"active_groups"]
            for line in admin.execute_command("RAFTER.STATUS")[b"sharding_decisions"]:
                print(f"{name}: {line.decode()}", flush=True)
            wait_for(lambda: not state()[b"running"], "no slots are moving", 60)
            admin.execute_command("RAFTER.RESHARD", 1)
            alone = (before + rate()) / 2
        finally:
            stop.set()
        for worker in workers:
            worker.result()
        jobs = admin.lrange("queue:wait", 0, -1)
    return alone, settled, groups, len(jobs) - len({*jobs})


if __name__ == "__main__":
    main()
