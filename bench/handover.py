"""How long a lock or a message takes to reach a waiter, in ordinary calls.

Three nodes run in one process. A handover lasts from the start of `release` or `put` to the return
of the waiting `acquire` or `get`. It alternates with two ordinary commands of the same group, one
on each of the same two nodes, so that their ratio holds on a busy machine too. With contention,
workers loop over one lock, and each asks again right after its release.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import itertools
import statistics
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from pathlib import Path
from typing import TypeAlias

from bench.pages import machine, markdown
from rafterd import Group, Node, NodeConfig
from rafterd.objects import Lease, LeaseLost, Locks, Message, Queue
from tests.support.ports import free_ports

Clock: TypeAlias = Callable[[], float]
Times: TypeAlias = tuple[float, float]
"""The seconds of a handover, and of two ordinary calls."""

NODES = (1, 2, 3)
ROUTES = {
    "leader to leader": (0, 0),
    "leader to follower": (0, 1),
    "follower to leader": (1, 0),
    "follower to follower": (1, 2),
}
CONTENTION = {
    "3 workers on the leader": (3, [0]),
    "3 workers on a follower": (3, [1]),
    "3 workers on all nodes": (3, [0, 1, 2]),
    "100 workers on all nodes": (100, [0, 1, 2]),
}
TURNS = 30
SETTLE_SECONDS = 0.03
"""Lets a waiter take its place, and the slowest replica finish."""
TIMEOUT = 30.0


async def two_calls(
    clock: Clock, first: Callable[[], Awaitable[object]], second: Callable[[], Awaitable[object]]
) -> float:
    """Return how long two calls take, one after the other."""
    began = clock()
    await first()
    await second()
    return clock() - began


async def ordinary(locks: Locks) -> None:
    """Call a command that goes through the log, and wakes nobody."""
    with contextlib.suppress(LeaseLost):
        await locks.renew(Lease("other", 1, 1.0, 0.0))


async def lock(clock: Clock, giver: Locks, taker: Locks) -> Times:
    """Hand a lock to one waiter."""
    lease = await giver.acquire("lock")
    waiting = asyncio.create_task(taker.acquire("lock"))
    await asyncio.sleep(SETTLE_SECONDS)
    calls = await two_calls(clock, partial(ordinary, giver), partial(ordinary, taker))
    await asyncio.sleep(SETTLE_SECONDS)
    handover = await two_calls(clock, partial(giver.release, lease), lambda: waiting)
    await taker.release(await waiting)
    return handover, calls


async def message(clock: Clock, giver: Queue[int], taker: Queue[int]) -> Times:
    """Hand a message to one consumer."""
    waiting, unknown = asyncio.create_task(taker.get()), Message(0, 0, 0)
    await asyncio.sleep(SETTLE_SECONDS)
    calls = await two_calls(clock, partial(giver.ack, unknown), partial(taker.ack, unknown))
    await asyncio.sleep(SETTLE_SECONDS)
    handover = await two_calls(clock, partial(giver.put, 1), lambda: waiting)
    await taker.ack(await waiting)
    return handover, calls


async def contention(clock: Clock, locks: Sequence[Locks], workers: int) -> Times:
    """Pass a lock around, and return the means of a turn."""
    times: list[float] = []

    async def work(own: Locks) -> None:
        while len(times) <= TURNS:
            async with own.hold("lock"):
                times.append(clock())

    lease, order = await locks[0].acquire("lock"), itertools.cycle(locks)
    async with asyncio.TaskGroup() as tasks:
        for _ in range(workers):
            tasks.create_task(work(next(order)))
            await ordinary(locks[0])
        pairs = itertools.islice(itertools.pairwise(order), TURNS)
        calls = [
            await two_calls(clock, *(partial(ordinary, each) for each in pair)) for pair in pairs
        ]
        await locks[0].release(lease)
    return (times[TURNS] - times[0]) / TURNS, statistics.mean(calls)


async def compare(
    clock: Clock, of_locks: Sequence[Group], of_queue: Sequence[Group], rounds: int
) -> str:
    """Return a table. The first group of each kind leads."""
    locks = [Locks(each, timeout=TIMEOUT) for each in of_locks]
    queues = [Queue(each, int, timeout=TIMEOUT) for each in of_queue]
    cases: dict[str, tuple[Callable[[], Awaitable[Times]], int]] = {}
    for route, (giver, taker) in ROUTES.items():
        cases[f"lock, {route}"] = partial(lock, clock, locks[giver], locks[taker]), rounds
        cases[f"message, {route}"] = partial(message, clock, queues[giver], queues[taker]), rounds
    for name, (workers, places) in CONTENTION.items():
        used = [locks[each] for each in places]
        cases[f"lock, {name}"] = partial(contention, clock, used, workers), rounds // 4 + 1
    rows = []
    for name, (case, count) in cases.items():
        results = [await case() for _ in range(count)]
        handover, calls = (1000 * statistics.median(each) for each in zip(*results, strict=True))
        ratio = statistics.median(one / other for one, other in results)
        rows.append((name, f"{handover:.1f}", f"{calls:.1f}", f"{ratio:.2f}"))
    return markdown(("", "handover, ms", "two calls, ms", "ratio"), rows, f"Medians. {machine()}.")


async def led_by_first(nodes: Sequence[Node]) -> list[list[Group]]:
    """Create a group of locks and a queue."""
    found = []
    for number, make in enumerate((Locks.machine, Queue.machine), 1):
        groups = await asyncio.gather(*(node.create_group(number, make) for node in nodes))
        await groups[0].wait_for("version")
        await groups[0].transfer(NODES[0], timeout=TIMEOUT)
        found.append(groups)
    return found


@contextlib.asynccontextmanager
async def three_nodes(directory: Path) -> AsyncIterator[list[Node]]:
    """Run the nodes in this process."""
    first_port = free_ports(len(NODES) + 1)
    peers = {node: f"127.0.0.1:{first_port + node}" for node in NODES}
    async with contextlib.AsyncExitStack() as stack:
        configs = [NodeConfig(node_id=n, peers=peers, data=directory / str(n)) for n in NODES]
        yield [await stack.enter_async_context(Node(config)) for config in configs]


async def run(directory: Path, rounds: int) -> str:
    """Start the nodes, and return the table."""
    async with three_nodes(directory) as nodes:
        of_locks, of_queue = await led_by_first(nodes)
        return await compare(time.perf_counter, of_locks, of_queue, rounds)


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m bench handover", description=__doc__)
    parser.add_argument("--rounds", type=int, default=20)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        table = asyncio.run(run(Path(directory), options.rounds))
    print(table)


if __name__ == "__main__":
    main()
