"""Clients of a node that survives. They never retry, and expect exact replies and no error.

Each kind has keys of its own. Its round number `n` counts from 1, and gives the pipeline to send
with the replies that are right.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from rafter_kv.data.search.libraries import LIBRARIES
from tests.nemesis.clients import Connection, LostError
from tests.sim.nodes import SimNode
from tests.sim.plans import CLIENT_PORT
from tests.sim.scripted import bring_back
from tests.sim.simulation import Cluster

Round = Sequence[tuple[str | tuple[str, ...], Any]]
"""Commands, each with its reply as text, or a function that judges it."""
Kind = Callable[[int], Round]
FAULTS = "kill", "freeze", "power loss", "restart"
PAUSE_SECONDS = 0.002
TAGS = "abcd"
"""As hash tags, they are in four different groups of four."""
_ADD = "local r = {} for i, k in ipairs(KEYS) do r[i] = redis.call('INCR', k) end return r"
_GET = "return redis.call('GET', KEYS[1])"


def spread(name: str) -> str:
    return " ".join(f"{name}{{{tag}}}" for tag in TAGS)


def before(n: int) -> str | None:
    return str(n - 1) if n > 1 else None


def anything(_reply: Any) -> bool:
    return True


def get_before_incr(n: int) -> Round:
    first = 2 * n - 1
    return [
        ("GET pair", before(first)), ("INCR pair", first),
        ("GET pair", str(first)), ("INCR pair", first + 1), ("MGET pair", [str(first + 1)]),
    ]  # fmt: skip


def collections(n: int) -> Round:
    return [
        ("SELECT 3", "OK"),
        ("LRANGE list 0 -1", [before(n)] if n > 1 else []), ("DEL list", int(n > 1)),
        (f"RPUSH list {n}", 1),
    ]  # fmt: skip


def reads_that_cannot_be_logged(n: int) -> Round:
    return [
        ("SRANDMEMBER {s}", before(n)), ("SCARD {s}", int(n > 1)), ("DEL {s}", int(n > 1)),
        (f"SADD {{s}} {n}", 1), ("SUNION {s} {s}2", [str(n)]), ("INCR {s}n", n),
    ]  # fmt: skip


def read_before_transaction(n: int) -> Round:
    return [
        ("GET {t}", before(n)),
        ("MULTI", "OK"), ("INCR {t}", "QUEUED"), ("LRANGE {t}2 0 -1", "QUEUED"), ("EXEC", [n, []]),
    ]  # fmt: skip


def reads_beside_scripts(n: int) -> Round:
    return [
        ("GET script", before(n)),
        (("EVAL_RO", _GET, "1", "script"), before(n)),
        (("EVAL", _ADD, "1", "script"), [n]),
    ]


def follower_reads(n: int) -> Round:
    return [("GET many", before(n))] * 40 + [("INCR many", n)] + [("GET many", str(n))] * 40


def pairs_across_groups(n: int) -> Round:
    keys = spread("across").split()
    return [each for key in keys for each in [(f"GET {key}", before(n)), (f"INCR {key}", n)]]


def mget_before_mset(n: int) -> Round:
    keys = spread("mset")
    return [(f"MGET {keys}", [before(n)] * 4), (f"MSET {keys.replace('}', f'}} {n}')}", "OK")]


def transaction_across_groups(n: int) -> Round:
    queued = [(f"INCR {key}", "QUEUED") for key in spread("multi").split()]
    return [("MULTI", "OK"), *queued, ("EXEC", [n] * 4)]


def script_across_groups(n: int) -> Round:
    return [(("EVAL", _ADD, "4", *spread("eval").split()), [n] * 4)]


def moves_across_groups(n: int) -> Round:
    return [
        (f"RPUSH from{{a}} {n}", 1), ("LMOVE from{a} to{b} LEFT LEFT", str(n)),
        ("RENAME to{b} to{c}", "OK"), ("BLPOP to{d} to{c} 0", ["to{c}", str(n)]),
    ]  # fmt: skip


def unions_across_groups(n: int) -> Round:
    return [
        (f"SET copy{{a}} {n}", "OK"), ("COPY copy{a} copy{b} REPLACE", 1),
        ("LCS copy{a} copy{b}", str(n)), (f"SUNION {spread('none')}", []),
    ]  # fmt: skip


def watch(_n: int) -> Round:
    return [
        (f"WATCH {spread('watch')}", "OK"), ("GET watch{a}", anything), ("INCR watch", anything),
        ("MULTI", "OK"), ("SET watch{a} 1", "QUEUED"), ("EXEC", lambda got: got in (None, ["OK"])),
    ]  # fmt: skip


def listings(n: int) -> Round:
    return [
        ("SELECT 5", "OK"), ("DBSIZE", int(n > 1)), ("KEYS *", ["only"][: n - 1]),
        ("SCAN 0", anything), ("RANDOMKEY", "only" if n > 1 else None), ("INCR only", n),
    ]  # fmt: skip


def search(n: int) -> Round:
    create = [("FT.CREATE index PREFIX 1 doc SCHEMA n NUMERIC", "OK")] if n == 1 else []
    return [
        *create,
        (("FT.SEARCH", "index", f"@n:[{n} {n}]", "NOCONTENT"), [0]),
        (f"HSET doc{{{TAGS[n % 4]}}} n {n}", anything),
        (("FT.SEARCH", "index", f"@n:[{n} {n}]", "NOCONTENT"), [1, f"doc{{{TAGS[n % 4]}}}"]),
    ]


def producer(n: int) -> Round:
    return [(f"RPUSH jobs{{{TAGS[n % 2]}}} {n}", anything), (f"XADD stream {n}-0 n 1", f"{n}-0")]


def popper(n: int) -> Round:
    return [(f"BLPOP jobs{{{TAGS[n % 2]}}} jobs{{c}} 0", [f"jobs{{{TAGS[n % 2]}}}", str(n)])]


def stream_reader(n: int) -> Round:
    entries = [["stream", [[f"{n}-0", ["n", "1"]]]]]
    return [(f"XREAD COUNT 1 BLOCK 0 STREAMS stream {n - 1}", entries), ("INCR read", n)]


def short_waits(n: int) -> Round:
    return [
        ("BLMOVE no{a} no{b} LEFT LEFT 0.05", None),
        ("BZPOPMIN no 0.05", None),
        ("INCR no:", n),
    ]


def script_cache(_n: int) -> Round:
    return [(("SCRIPT", "LOAD", _GET), anything), ("FUNCTION LIST", []), ("PUBLISH news 1", 0)]


KINDS = (
    get_before_incr, collections, reads_that_cannot_be_logged, read_before_transaction,
    reads_beside_scripts, follower_reads, pairs_across_groups, mget_before_mset,
    transaction_across_groups, script_across_groups, moves_across_groups, unions_across_groups,
    watch, listings, search, producer, popper, stream_reader, short_waits, script_cache,
)  # fmt: skip


def _text(reply: Any) -> Any:
    if isinstance(reply, list):
        return [*map(_text, reply)]
    return reply.decode() if isinstance(reply, bytes) else reply


class Survivors:
    """One client of each kind, on a connection of its own. Each stops at its first fault."""

    def __init__(self, cluster: Cluster, node: int, kinds: Iterable[Kind]) -> None:
        LIBRARIES.load()  # for searches; on a thread, it would take real time
        self._world = cluster.world
        self._loop = cluster._make_loop("of survivors")
        self._address = cluster.entrances[node].host, CLIENT_PORT
        self._connections: dict[Kind, Connection] = {}
        self._rounds = dict.fromkeys(kinds, 0)
        self._tasks: list[asyncio.Task[str]] = []

    def begin(self, rounds: int) -> None:
        """Let each client play so many more rounds."""
        self._tasks = [self._loop.create_task(self._work(kind, rounds)) for kind in self._rounds]

    def faults(self) -> list[str]:
        """Wait for the end of these rounds, and return what was wrong."""
        self._world.wait(60.0, lambda: all(task.done() for task in self._tasks))
        return [fault for task in self._tasks if (fault := task.result())]

    async def _work(self, kind: Kind, rounds: int) -> str:
        try:
            if kind not in self._connections:
                self._connections[kind] = await Connection.open(self._address)
            for _ in range(rounds):
                await asyncio.sleep(self._world.draw.uniform(0, PAUSE_SECONDS))
                self._rounds[kind] += 1
                if fault := await _play(self._connections[kind], kind(self._rounds[kind])):
                    return f"{kind.__name__}: {fault}"
        except LostError as error:
            return f"{kind.__name__}: {error}"
        return ""

    def close(self) -> None:
        """Close the connections."""
        for connection in self._connections.values():
            self._loop.call_soon(connection.close)
        self._world.run_until(self._world.now + 0.01)


def strike(node: SimNode, fault: str) -> Callable[[], None]:
    """Let a node suffer one of `FAULTS`; return the function that brings it back."""
    if fault == "freeze":
        for loop in node.loops:
            loop.pause(1e6)
        return partial(_resume, node)
    node.is_kept_down = True
    if fault == "power loss":
        node.lose_power()
        return partial(_power_up, node)
    node.kill()
    if fault == "restart":
        bring_back(node)
        return lambda: None
    return partial(bring_back, node)


def _resume(node: SimNode) -> None:
    for loop in node.loops:
        loop.resume()


def _power_up(node: SimNode) -> None:
    node.is_kept_down = False
    node.power_up()


async def _play(connection: Connection, steps: Round) -> str:
    commands = [line.split() if isinstance(line, str) else line for line, _ in steps]
    connection.send([tuple(word.encode() for word in words) for words in commands])
    for line, wanted in steps:
        reply = _text(await connection.receive(20.0))
        is_right = wanted(reply) if callable(wanted) else reply == wanted
        if isinstance(reply, Exception) or not is_right:
            return f"{line} returned {reply!r}, not {wanted!r}"
    return ""
