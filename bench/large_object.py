"""The pauses of a node whose replicated class has 100,000 records.

It prints the longest step of the event loop and the longest garbage collection on any thread, in
milliseconds of CPU time. The first row is a full collection with a plain instance of the class.
"""

from __future__ import annotations

import argparse
import asyncio
import contextlib
import gc
import tempfile
import time
from collections.abc import Awaitable
from dataclasses import dataclass, field
from pathlib import Path

from rafterd import Node, NodeConfig
from rafterd.objects import command, proxy, replicated
from tests.support.ports import free_ports

RECORDS = 100_000
BATCH = 1000
TIMEOUT = 120.0


@dataclass
class Job:
    """A record with a container."""

    name: str
    tags: set[str]


@dataclass
class Jobs:
    """The replicated class."""

    jobs: dict[str, Job] = field(default_factory=dict)

    @command
    def fill(self, first: int) -> None:
        for name in map(str, range(first, first + BATCH)):
            self.jobs[name] = Job(name, {"a", "b"})

    @command(raises=KeyError)
    def fail(self) -> None:
        raise KeyError


async def measure(name: str, work: Awaitable[object]) -> None:
    """Print the longest pauses during some work."""
    step = collection = collection_began = 0.0

    def on_collection(phase: str, _info: object) -> None:
        nonlocal collection, collection_began
        if phase == "start":
            collection_began = time.thread_time()
        else:
            collection = max(collection, time.thread_time() - collection_began)

    gc.callbacks.append(on_collection)
    task = asyncio.ensure_future(work)
    while not task.done():
        began = time.thread_time()
        await asyncio.sleep(0.001)
        step = max(step, time.thread_time() - began)
    gc.callbacks.remove(on_collection)
    await task
    print(f"| {name} | {1000 * step:.0f} | {1000 * collection:.0f} |", flush=True)


async def run(directory: Path) -> None:
    """Measure a plain instance, and then a group on one node."""

    async def collect() -> None:
        gc.collect()

    async def fill() -> None:
        for first in range(0, RECORDS, BATCH):
            await jobs.fill(first)

    async def undo() -> None:
        for _ in range(3):
            with contextlib.suppress(KeyError):
                await jobs.fail()

    print("| | step | collection |\n|---|---:|---:|")
    plain = Jobs()
    for first in range(0, RECORDS, BATCH):
        plain.fill(first)
    await measure("not replicated", collect())
    del plain
    peers = {1: f"127.0.0.1:{free_ports(1)}"}
    async with Node(NodeConfig(node_id=1, peers=peers, data=directory)) as node:
        group = await node.create_group(1, replicated(Jobs))
        jobs = proxy(Jobs, group, timeout=TIMEOUT)
        await measure("filling", fill())
        await measure("comparison", group.check(timeout=TIMEOUT))
        await measure("snapshot", group.snapshot(timeout=TIMEOUT))
        await measure("undo", undo())


def main() -> None:
    """Measure, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m bench large_object", description=__doc__)
    parser.add_argument("--no-full", action="store_true", help="without automatic full collections")
    if parser.parse_args().no_full:
        gc.set_threshold(*gc.get_threshold()[:2], 1_000_000_000)
    with tempfile.TemporaryDirectory() as directory:
        asyncio.run(run(Path(directory)))


if __name__ == "__main__":
    main()
