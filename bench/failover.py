"""How long clients pause when the leader or master is killed or frozen.

Each round has a new cluster of three with default timing. Redis has three servers and three Redis
Sentinels with `down-after-milliseconds 1000`.

`--compare` shows the median and the longest pause of one client that writes one key: at a follower
of rafter, through a gateway, at a follower when only the leading shard fails, at a follower of
etcd, and with Redis Sentinel. rafter's client just waits. The others try again every 0.1 s.

Otherwise, programs with Sentinel clients all work at once, with passwords. The failing node is also
the first sentinel that they ask. A figure is the longest pause of a program in any round. `--redis`
measures Redis instead of rafter.

These programs have timeouts of 1 s. With Redis, ioredis sometimes stops reconnecting after
SIGKILL, which fails the benchmark.
"""

import argparse
import http.client
import os
import signal
import statistics
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from functools import partial
from pathlib import Path

import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from bench.compare.etcd_members import running_etcd
from bench.compare.members import directory_of
from bench.figures import Figure, show
from bench.idle import usage_of
from rafter_kv.compilation import describe
from tests.cluster.gateways import running_gateway
from tests.cluster.kit import HOST, running_cluster
from tests.programs.failover import (
    CLIENT_LOGIN,
    SENTINEL_LOGIN,
    TIMEOUT_SECONDS,
    missing_programs,
    outages,
    running_drill,
    running_programs,
)
from tests.support.ports import free_ports
from tests.support.waiting import wait_for

FAULTS = signal.SIGKILL, signal.SIGSTOP
ATTEMPT_SECONDS = 0.1
PAUSE_SECONDS_MAX = 30.0
WRITES_BEFORE = 300
"""They last for over a second, after which a lost link is dialled again at once."""
WRITES_AFTER = 10
"""The first of them may arrive before the signal takes effect."""
VALUE_BYTES = 1 << 16
IDLE_SHARE = 0.05
SETTLE_SECONDS_MAX = 300.0

Trial = tuple[Callable[[], object], list[int]]
"""A function that writes a key, and is false or raises if that fails; and the processes to fail."""


def fail_rafter(groups: int, directory: Path, fault: signal.Signals) -> dict[str, float]:
    """Return the pause of each program in one round."""
    with running_drill(directory, groups) as drill:
        return drill.fail(drill.master(), fault)


def fail_redis(directory: Path, fault: signal.Signals) -> dict[str, float]:
    """Return the pause of each program when the Redis master and the first sentinel fail."""
    with running_redis(directory) as (ports, pids), running_programs(directory, ports) as programs:
        for pid in pids:
            os.kill(pid, fault)
        return outages(programs)


@contextmanager
def running_redis(directory: Path) -> Iterator[tuple[list[int], list[int]]]:
    """Yield the ports of the sentinels, and the processes of the master and the first sentinel."""
    first = free_ports(6)
    sentinels = [*range(first + 3, first + 6)]
    data = f"requirepass {CLIENT_LOGIN}\nmasterauth {CLIENT_LOGIN}\nrepl-diskless-sync-delay 0"
    replica = f"{data}\nreplicaof {HOST} {first}"
    sentinel = (
        f"requirepass {SENTINEL_LOGIN}\nsentinel monitor mymaster {HOST} {first} 2\n"
        f"sentinel auth-pass mymaster {CLIENT_LOGIN}\nsentinel failover-timeout mymaster 5000\n"
        "sentinel down-after-milliseconds mymaster 1000"
    )
    with ExitStack() as stack:
        servers = {}
        for port, text in enumerate([data, replica, replica, *[sentinel] * 3], first):
            path = directory / str(port) / "redis.conf"
            path.parent.mkdir()
            path.write_text(f"bind {HOST}\nport {port}\nlogfile log\n{text}\n")
            command = ["redis-server", path.name, *(["--sentinel"] if port in sentinels else [])]
            servers[port] = stack.enter_context(subprocess.Popen(command, cwd=path.parent))
            stack.callback(servers[port].kill)
        wait_for(lambda: all(map(_knows_all, sentinels)), "the sentinels know all servers")
        yield sentinels, [servers[first].pid, servers[sentinels[0]].pid]


def _knows_all(port: int) -> bool:
    with (
        suppress(redis.ConnectionError),
        redis.Redis(HOST, port, password=SENTINEL_LOGIN) as client,
    ):
        state = client.sentinel_masters()["mymaster"]
        return bool(state["num-slaves"] == state["num-other-sentinels"] == 2)
    return False


@contextmanager
def rafter_trial(
    directory: Path, *, has_gateway: bool = False, is_shard: bool = False, mebibytes: int = 0
) -> Iterator[Trial]:
    """Run one group with so much data. With `is_shard`, the leader's supervisor does not fail."""
    with ExitStack() as stack:
        cluster = stack.enter_context(running_cluster(directory, groups=1))
        with redis.Redis(HOST, cluster[1].client_port, socket_timeout=PAUSE_SECONDS_MAX) as loader:
            for number in range(mebibytes):
                names = (f"data:{number}:{at}" for at in range((1 << 20) // VALUE_BYTES))
                loader.mset({name: os.urandom(VALUE_BYTES) for name in names})
        shards = [pid for node in cluster for pid in node.shard_pids()]
        wait_for(partial(_are_idle, shards), "the snapshots are written", SETTLE_SECONDS_MAX)
        leader = cluster[wait_for(lambda: cluster.leader_of(1), "the group has a leader")]
        entry = cluster[leader.node % 3 + 1]
        if has_gateway:
            entry = stack.enter_context(running_gateway(cluster, directory))
            entry.wait_ready()
        client = redis.Redis(HOST, entry.client_port, socket_timeout=PAUSE_SECONDS_MAX)
        assert leader.process is not None
        supervisor = [] if is_shard else [leader.process.pid]
        yield partial(stack.enter_context(client).set, "key", 1), supervisor + leader.shard_pids()


def _are_idle(pids: list[int]) -> bool:
    before = [usage_of(pid)[0] for pid in pids]
    time.sleep(1)
    return all(usage_of(pid)[0] < was + IDLE_SHARE for pid, was in zip(pids, before, strict=True))


@contextmanager
def etcd_trial(directory: Path) -> Iterator[Trial]:
    """Run etcd, and write at a follower."""
    with running_etcd(directory) as members:
        others = members.leader_of(b"key").others

        def write() -> bool:
            with closing(http.client.HTTPConnection(others[0], timeout=ATTEMPT_SECONDS)) as client:
                client.request("POST", "/v3/kv/put", '{"key": "a2V5", "value": "MQ=="}')
                return client.getresponse().status == http.client.OK

        pids = zip(members.addresses, members.pids(), strict=True)
        yield write, [pid for address, pid in pids if address not in others]


@contextmanager
def redis_trial(directory: Path) -> Iterator[Trial]:
    """Run Redis, and write at the master that a surviving sentinel names."""
    connect = partial(redis.Redis, socket_timeout=ATTEMPT_SECONDS, retry=Retry(NoBackoff(), 0))
    with (
        running_redis(directory) as (sentinels, pids),
        connect(HOST, sentinels[1], password=SENTINEL_LOGIN) as sentinel,
    ):

        def write() -> object:
            host, port = sentinel.sentinel_get_master_addr_by_name("mymaster", True)
            with connect(host, port, password=CLIENT_LOGIN) as client:
                return client.set("key", 1)

        yield write, pids


def longest_write(write: Callable[[], object], count: int) -> float:
    """Write `count` times, each until it succeeds; return the most seconds that one took."""
    longest_seconds = 0.0
    for _ in range(count):
        began = time.monotonic()
        while True:
            due = time.monotonic() + ATTEMPT_SECONDS
            with suppress(OSError, redis.RedisError):
                if write():
                    break
            if due > began + PAUSE_SECONDS_MAX:
                raise RuntimeError(f"no write succeeded within {PAUSE_SECONDS_MAX:g} s")
            time.sleep(max(0.0, due - time.monotonic()))
        longest_seconds = max(longest_seconds, time.monotonic() - began)
        time.sleep(0.005)
    return longest_seconds


def compare(rounds: int, mebibytes: int) -> Iterator[Figure]:
    """Yield the median and the longest pause for each server and fault."""
    shard = partial(rafter_trial, is_shard=True, mebibytes=mebibytes)
    trials = (
        ("rafter, at a follower", rafter_trial, "0.15"),
        ("rafter, through a gateway", partial(rafter_trial, has_gateway=True), "0.2"),
        (f"rafter, only a shard with {mebibytes} MiB", shard, "0.5"),
        ("etcd", etcd_trial, ""),
        ("Redis Sentinel", redis_trial, ""),
    )
    for fault in FAULTS:
        for name, trial, goal in trials:
            pauses = []
            for _ in range(rounds):
                with directory_of("failover") as path, trial(path) as (write, pids):
                    longest_write(write, WRITES_BEFORE)
                    for pid in pids:
                        os.kill(pid, fault)
                    pauses.append(longest_write(write, WRITES_AFTER))
                print(f"{fault.name}, {name}: {pauses[-1]:.3f} s", file=sys.stderr)
            target = goal if fault is signal.SIGKILL else ""
            yield Figure(f"{fault.name}, {name}: median", statistics.median(pauses), "s", target)
            yield Figure(f"{fault.name}, {name}: longest", max(pauses), "s", "")


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rounds", type=int, choices=range(1, 21), default=3, metavar="1..20")
    parser.add_argument("--groups", type=int, default=1)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--redis", action="store_true")
    parser.add_argument("--compare", action="store_true")
    parser.add_argument("--mebibytes", type=int, default=2048, help="of a shard that fails alone")
    options = parser.parse_args()
    print(describe(), file=sys.stderr)
    if options.compare:
        show([*compare(options.rounds, options.mebibytes)], as_json=options.json)
        return
    fail = fail_redis if options.redis else partial(fail_rafter, options.groups)
    if missing := missing_programs():
        sys.exit(f"not installed: {', '.join(missing)}")
    figures = []
    goal = f"3 + client timeouts of {TIMEOUT_SECONDS:g}"
    for fault in FAULTS:
        rounds = []
        for _ in range(options.rounds):
            with directory_of("rafter") as path:
                rounds.append(fail(path, fault))
        figures += [
            Figure(f"{fault.name}, {name}", max(each[name] for each in rounds), "s", goal)
            for name in rounds[0]
        ]
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
