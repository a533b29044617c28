"""The CPU time of rebuilding and aggregating JSON documents in one group, in this process.

The checkpoints have the nine indexed fields of LangGraph's, and about 2 KB. The orders are grouped
by two tags, with a sum and an average. Each figure is the least of some rounds.
"""

from __future__ import annotations

import gc
import json
import time
import timeit
from collections.abc import Callable
from functools import partial

from bench.figures import Figure
from rafter_core.slices import finish
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.search.index_set import followers_of
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import LongResult

TENANTS = 600
GROUPBY = "FT.AGGREGATE i * GROUPBY 2 @country @status REDUCE SUM 1 @price REDUCE AVG 1 @items"
Make = Callable[[int], dict[str, object]]


def checkpoint(at: int) -> dict[str, object]:
    message = {"lc": 1, "id": ["langchain", "messages"], "kwargs": {"content": "some words " * 30}}
    return {
        "thread_id": f"thread-{at // 20}", "run_id": f"run-{at // 4}", "checkpoint_ns": "__empty__",
        "checkpoint_id": f"{at + 1:036x}", "parent_checkpoint_id": f"{at:036x}",
        "checkpoint_ts": 1.7e12 + at, "checkpoint": {"channel_values": {"messages": [message] * 4}},
        "metadata": {"source": "loop", "step": at % 20}, "has_writes": False, "source": "loop",
        "step": at % 20,
    }  # fmt: skip


def order(at: int) -> dict[str, object]:
    customer = {"name": f"customer {at}", "address": {"street": "Main Street", "number": at % 90}}
    tags = {"country": f"C{at % 20}", "status": f"s{at % 3}"}
    return {"customer": customer, **tags, "price": at % 9900 / 100, "items": at % 5}


def _run(keyspace: KeySpace, line: str, *more: bytes) -> None:
    command = [*line.encode().split(), *more]
    result = OPERATIONS[command[0]](keyspace, command, 1)
    result = finish(result.whole_incrementally()) if isinstance(result, LongResult) else result
    if isinstance(result, str) and result.startswith("-"):
        raise RuntimeError(result)


def _schema(make: Make) -> str:
    """Return a field for each value at the top of a document that is not an object."""
    kinds: dict[type, str] = {str: "TAG", bool: "TAG", int: "NUMERIC", float: "NUMERIC"}
    types = {name: type(value) for name, value in make(0).items()}
    return " ".join(f"$.{name} AS {name} {kinds[t]}" for name, t in types.items() if t in kinds)


def _filled(make: Make, count: int) -> KeySpace:
    keyspace = Databases().first
    for at in range(count):
        _run(keyspace, f"JSON.SET {at * TENANTS // count}:{at} $", json.dumps(make(at)).encode())
    _run(keyspace, f"FT.CREATE i ON JSON SCHEMA {_schema(make)}")
    return keyspace


def _rebuild(keyspace: KeySpace) -> None:
    keyspace.drop_indexes()
    for follower in followers_of(keyspace):
        finish(follower.catching_up(keyspace))


def measure(count: int, rounds: int) -> list[Figure]:
    """Return the figures for so many documents."""

    def microseconds(work: Callable[[], None]) -> float:
        return min(timeit.repeat(work, gc.enable, time.process_time, rounds, 1)) / count * 1e6

    keyspace = _filled(order, count)
    _rebuild(keyspace)
    grouped = microseconds(partial(_run, keyspace, GROUPBY))
    keyspace = _filled(checkpoint, count)
    one = microseconds(partial(_rebuild, keyspace))
    _run(keyspace, "FT.DROPINDEX i")
    for at in range(TENANTS):
        _run(keyspace, f"FT.CREATE {at} ON JSON PREFIX 1 {at}: SCHEMA {_schema(checkpoint)}")
    many = microseconds(partial(_rebuild, keyspace))
    return [
        Figure("index a checkpoint", one, "µs", ""),
        Figure(f"{TENANTS} indexes ÷ one of the same documents", many / one, "times", "≤ 1.2"),
        Figure("GROUPBY, per order", grouped, "µs", ""),
    ]
