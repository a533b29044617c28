"""The memory and CPU time that data sets cost on one node, compared with Valkey."""

from __future__ import annotations

import argparse
import subprocess
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from functools import partial
from pathlib import Path
from typing import Any, NamedTuple

import redis

from bench.compare.members import directory_of
from bench.compare.storage import memory_of
from bench.idle import usage_of
from bench.pages import add_update_option, machine, markdown, publish
from rafter_kv.resp.request_encoding import pack_command
from tests.cluster.kit import Cluster
from tests.support.redis_server import running_redis_port
from tests.support.tools import find_tool
from tests.support.waiting import wait_for

STEP_SECONDS_MAX = 1200.0
COLUMNS = ("rafter / Valkey", "bytes per item", "CPU s to fill", "to save")
Launcher = Callable[[], AbstractContextManager[tuple[int, list[int]]]]
"""Runs a server on the same files each time, and yields its port and its processes."""


class Shape(NamedTuple):
    """A data set: `command` writes the item with a given number, `passes` times."""

    title: str
    command: Callable[[int], str]
    passes: int = 1


SHAPES = {
    "strings": Shape(
        "strings of 20 to 200 bytes with a TTL, written twice",
        lambda n: f"SET token:{n:010} {'v' * (20 + n % 181)} EX 86400",
        2,
    ),
    "hashes": Shape(
        "hashes of four fields",
        lambda n: f"HSET cart:{n:08} user u{n} link example.org/carts/{n} items {n % 50} paid no",
    ),
    "lists": Shape("lists of four elements", lambda n: f"RPUSH path:{n:08} / /find /p/{n} /pay"),
    "sets": Shape("sets of four integers", lambda n: f"SADD tags:{n:08} 7 {n % 500} {n} {3 * n}"),
    "zsets": Shape(
        "sorted sets of four members",
        lambda n: f"ZADD poll:{n:08} {n % 90} red 12 green {n} blue 0.5 none",
    ),
    "zset": Shape("one sorted set", lambda n: f"ZADD scores {n * n % 999_983} member:{n:08}"),
    "stream": Shape("one stream", lambda n: f"XADD log * type view user {n % 9000} path /page/{n}"),
    "list": Shape("one list", lambda n: f"RPUSH queue job:{n:08}"),
    "set": Shape("one set of integers", lambda n: f"SADD seen {n * 37}"),
    "hash": Shape("one hash", lambda n: f"HSET names id:{n:08} name-{n}"),
}


class Cost(NamedTuple):
    """The growth of resident memory, and CPU seconds."""

    item_bytes: float
    fill: float
    save: float


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench dataset", description=__doc__)
    parser.add_argument("--shapes", nargs="+", choices=SHAPES, default=[*SHAPES])
    parser.add_argument("--items", type=int, default=1_000_000)
    add_update_option(parser)
    options = parser.parse_args()
    valkey = find_tool("valkey-server") or parser.error("Valkey is not installed: make servers")
    rows = []
    for shape in (SHAPES[name] for name in options.shapes):
        with directory_of("dataset") as directory:
            ours, theirs = compare(shape, options.items, valkey, directory)
        cells = zip(ours, theirs, (0, 1, 2), strict=True)
        rows.append([shape.title, *(f"{a:.{digits}f} / {b:.{digits}f}" for a, b, digits in cells)])
    note = f"{options.items:,} items, one run. {machine()}."
    publish({"dataset": markdown(COLUMNS, rows, note)}, options.update)


def compare(
    shape: Shape, items: int, valkey: str, directory: Path, rest_seconds: float = 5.0
) -> list[Cost]:
    """Return the cost of a data set in rafter and in Valkey."""
    commands = directory / "commands"
    with commands.open("wb") as file:
        for stride in (1, 104_729)[: shape.passes]:
            numbers = (number * stride % items for number in range(items))
            file.writelines(pack_command(shape.command(number).split()) for number in numbers)
    cluster = Cluster(directory, 1, groups=0)
    launchers = partial(_rafter, cluster), partial(_valkey, valkey, directory)
    return [_measure(launch, commands, items, rest_seconds) for launch in launchers]


@contextmanager
def _rafter(cluster: Cluster) -> Iterator[tuple[int, list[int]]]:
    node = cluster[1]
    try:
        node.start()
        node.wait_ready(STEP_SECONDS_MAX)
        wait_for(node.has_all_commands, "the feature level is raised")
        yield node.client_port, node.shard_pids()
    finally:
        cluster.stop()


@contextmanager
def _valkey(program: str, directory: Path) -> Iterator[tuple[int, list[int]]]:
    with running_redis_port(directory, program=program) as port:
        yield port, [_call(port, "INFO")["process_id"]]


def _measure(launch: Launcher, commands: Path, items: int, rest_seconds: float) -> Cost:
    with launch() as (port, pids), commands.open("rb") as file:
        empty_bytes, started = memory_of(pids), _cpu_seconds(pids)
        pipe = ["redis-cli", "-p", str(port), "--pipe"]
        subprocess.run(pipe, stdin=file, capture_output=True, check=True, timeout=STEP_SECONDS_MAX)
        fill = _cpu_seconds(pids) - started
        _call(port, "SAVE")
        _call(port, "INCR", "saves")  # otherwise the next SAVE has nothing to do
        time.sleep(rest_seconds)
        item_bytes, before = (memory_of(pids) - empty_bytes) / items, _cpu_seconds(pids)
        _call(port, "SAVE")
        save, keys = _cpu_seconds(pids) - before, _call(port, "DBSIZE")
    with launch() as (port, _):
        if (found := _call(port, "DBSIZE")) != keys:
            raise RuntimeError(f"{found} of {keys} keys exist after the restart")
    return Cost(item_bytes, fill, save)


def _call(port: int, *command: str) -> Any:  # noqa: ANN401 - depends on the command
    with redis.Redis("127.0.0.1", port, socket_timeout=STEP_SECONDS_MAX) as client:
        return client.execute_command(*command)


def _cpu_seconds(pids: list[int]) -> float:
    return sum(usage_of(pid)[0] for pid in pids)


if __name__ == "__main__":
    main()
