"""The rows of the table: which servers run, and what their clients send."""

from __future__ import annotations

import enum
import random
from collections.abc import Callable
from typing import NamedTuple

from bench.instructions import scripts
from bench.instructions.scripts import Command

KEYS = 10_000
VALUE = b"x" * 64
COLLECTIONS = 100
MEMBERS = 20
WORKERS = 4


class Draws(random.Random):
    """The random numbers of a row, and the number of its next operation."""

    number = 0


class Setup(enum.Enum):
    """The servers of a row. Each has one shard, and syncs its log inline."""

    ONE_GROUP = enum.auto()
    IDLE = enum.auto()
    """As ONE_GROUP, but with no earlier load to clean up after."""
    THREE_GROUPS = enum.auto()
    THREE_NODES = enum.auto()
    SCRIPTS = enum.auto()
    """As THREE_NODES, with the scripts loaded."""
    LIBRARY = enum.auto()


class Row(NamedTuple):
    """A load. In each round, each client sends `depth` operations at once."""

    operation: Callable[[Draws], list[Command]]
    """Returns the commands that count as one."""
    clients: int
    depth: int
    rounds: int
    setup: Setup = Setup.ONE_GROUP
    round_ms: int = 0
    """The time that passes after each round. Without any, no timer runs."""
    node: int = 1
    """To which the clients connect. Node 1 leads."""
    blocking: Command = ()
    """Before each round, one further connection for each client begins to wait in this command."""

    @property
    def operations(self) -> float:
        """What the instructions are divided by: the operations, or without clients the seconds."""
        return self.rounds * (self.clients * self.depth or self.round_ms / 1000)


def key(number: int) -> bytes:
    """Return the name of one of the KEYS strings that exist in every server."""
    return b"key:%07d" % number


def _any_key(rng: Draws) -> bytes:
    return key(rng.randrange(KEYS))


def _set(rng: Draws) -> list[Command]:
    return [(b"SET", _any_key(rng), VALUE)]


def _get(rng: Draws) -> list[Command]:
    return [(b"GET", _any_key(rng))]


def _set_long(rng: Draws) -> list[Command]:
    return [(b"SET", b"page:%d" % rng.randrange(MEMBERS), b"x" * 10_000)]


def _set_and_get_very_long(_rng: Draws) -> list[Command]:
    return [(b"SET", b"file", b"x" * 100_000), (b"GET", b"file")]


def _push(_rng: Draws) -> list[Command]:
    return [(b"LPUSH", b"jobs", VALUE)]


def _set_expiring(rng: Draws) -> list[Command]:
    seconds = b"%d" % rng.randrange(3600, 7200)  # the clock stands still, but deadlines must move
    return [(b"SET", b"session:%d" % rng.randrange(1000), VALUE, b"EX", seconds)]


def _get_and_set(rng: Draws) -> list[Command]:
    return [*_get(rng), *_set(rng)]


def _hset(rng: Draws) -> list[Command]:
    name = b"hash:%d" % rng.randrange(COLLECTIONS)
    return [(b"HSET", name, b"field:%d" % rng.randrange(MEMBERS), VALUE[:16])]


def _zadd(rng: Draws) -> list[Command]:
    name, score = b"ranking:%d" % rng.randrange(COLLECTIONS), b"%d" % rng.randrange(10_000)
    return [(b"ZADD", name, score, b"member:%d" % rng.randrange(MEMBERS))]


def _xadd(rng: Draws) -> list[Command]:
    return [(b"XADD", b"stream:%d" % rng.randrange(COLLECTIONS), b"*", b"field", VALUE)]


def _mget(rng: Draws) -> list[Command]:
    return [(b"MGET", *(_any_key(rng) for _ in range(10)))]


def _multi(rng: Draws) -> list[Command]:
    counter = b"counter:%d" % rng.randrange(COLLECTIONS)
    return [(b"MULTI",), (b"INCR", counter), *_set(rng), (b"EXEC",)]


def _mset(rng: Draws) -> list[Command]:
    """Return an MSET whose hash tags lie in the first, second and last third of the slots."""
    number = rng.randrange(KEYS)
    keys = [b"{%b}%d" % (tag, number) for tag in (b"b", b"c", b"a")]
    return [(b"MSET", *(word for name in keys for word in (name, VALUE)))]


def _job(rng: Draws) -> list[Command]:
    """Add a job; complete one that was taken in the round before, and take the next."""
    return [scripts.add_job(rng.number), scripts.finish_job(rng.number + 1 - WORKERS)]


def _limiter(rng: Draws) -> list[Command]:
    return [scripts.call(scripts.LIMITER, [b"limit:%012d" % rng.randrange(100_000)])]


def _propose(_rng: Draws) -> list[Command]:
    return [(b"PROPOSE",)]


ROWS = {
    "SET 1": Row(_set, 1, 1, 100),
    "GET 1": Row(_get, 1, 1, 100),
    "SET 64": Row(_set, 64, 1, 10),
    "GET 64": Row(_get, 64, 1, 10),
    "SET 50x16": Row(_set, 50, 16, 4),
    "GET 50x16": Row(_get, 50, 16, 4),
    "GET, SET 50x8": Row(_get_and_set, 50, 8, 4),
    "HSET 50x16": Row(_hset, 50, 16, 4),
    "ZADD 50x16": Row(_zadd, 50, 16, 4),
    "XADD 50x16": Row(_xadd, 50, 16, 2),
    "SET EX 50x16": Row(_set_expiring, 50, 16, 4),
    "MGET of 10, 64": Row(_mget, 64, 1, 6),
    "MULTI of 2, 64": Row(_multi, 64, 1, 6),
    "SET of 10 KB, 8": Row(_set_long, 8, 1, 8),
    "SET, GET of 100 KB, 1": Row(_set_and_get_very_long, 1, 1, 10),
    "LPUSH to BRPOP, 1": Row(_push, 1, 1, 40, blocking=(b"BRPOP", b"jobs", b"0")),
    "LPUSH to BRPOP, 16": Row(_push, 16, 1, 10, blocking=(b"BRPOP", b"jobs", b"0")),
    "idle, per second": Row(_get, 0, 0, 300, Setup.IDLE, round_ms=10),
    "MSET over 3 groups, 16": Row(_mset, 16, 1, 16, Setup.THREE_GROUPS),
    "3 nodes, SET 1": Row(_set, 1, 1, 100, Setup.THREE_NODES),
    "3 nodes, SET 50x16": Row(_set, 50, 16, 4, Setup.THREE_NODES),
    "3 nodes, forwarded 50x16": Row(_set, 50, 16, 4, Setup.THREE_NODES, node=2),
    "3 nodes, job, 4": Row(_job, WORKERS, 1, 40, Setup.SCRIPTS),
    "3 nodes, limiter, 64": Row(_limiter, 64, 1, 10, Setup.SCRIPTS),
    "propose 1": Row(_propose, 1, 1, 100, Setup.LIBRARY),
    "propose 100": Row(_propose, 1, 100, 6, Setup.LIBRARY),
}
