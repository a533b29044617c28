"""The library beside PySyncObj.

Three nodes replicate a counter, each in a process of its own, and all in one. With rafter it is a
state machine, and a replicated class as with PySyncObj. The program with the leader
proposes, one command after the other, and 100 and 1,000 at once. What rafter acknowledges is on the
disks of a majority; PySyncObj keeps its log in memory, as it does by default. It sends on
timers, so it also runs with short ones. Then it is measured
what a thousand groups take in which nothing happens, and what a small simulation takes.
"""

from __future__ import annotations

import argparse
import asyncio
import importlib.util
import json
import os
import statistics
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Awaitable, Callable, Iterable, Sequence
from functools import partial
from pathlib import Path

from rafterd import Node, NodeConfig
from rafterd.objects import command, proxy, replicated
from rafterd.testing import simulate
from tests.daemon.testing.faulty import Store, commands
from tests.support.ports import free_ports

MACHINE, CLASS = "rafter machine", "rafter class"
PYSYNCOBJ: dict[str, dict[str, float]] = {
    "PySyncObj": {},
    "PySyncObj, 1 ms timers": {"autoTickPeriod": 0.001, "appendEntriesPeriod": 0.001},
}
NODES = 3
ALL = 0
"""Stands for all nodes, in one process."""
APART = range(NODES, 0, -1)
AT_ONCE = (1, 100, 1000)
WARM_UP_SECONDS = 1.0
IDLE_GROUPS = 1000
SETTLE_SECONDS = 25.0
"""By then all groups are asleep. Each needs two seconds without work, and a thousand some to start.
"""
SEEDS = 3
SIMULATION_CPU_SECONDS_MAX = 1.0
"""The goal for all seeds together, so that a simulation fits into any test suite."""


class Counter:
    """Adds one for each command."""

    def __init__(self) -> None:
        self.value = 0

    def apply(self, commands: Sequence[bytes]) -> list[int]:
        first = self.value + 1
        self.value += len(commands)
        return list(range(first, self.value + 1))

    def query(self, _question: object) -> int:
        return self.value

    def snapshot(self) -> list[bytes]:
        return [b"%d" % self.value]

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.value = int(b"".join(chunks))


class CounterClass:
    """The same as a replicated class."""

    value: int = 0

    @command
    def add(self) -> int:
        self.value += 1
        return self.value


async def run_rafter(
    kind: str, number: int, first_port: int, directory: Path, seconds: float
) -> None:
    """Run one node. The leader proposes commands and prints the result."""
    peers = {node: f"127.0.0.1:{first_port + node}" for node in range(1, NODES + 1)}
    async with Node(NodeConfig(node_id=number, peers=peers, data=directory)) as node:
        group = await node.open_group(1, replicated(CounterClass) if kind == CLASS else Counter)
        if number > 1:
            await asyncio.to_thread(sys.stdin.read)
            return
        await group.read("version", timeout=30)
        add = proxy(CounterClass, group).add if kind == CLASS else partial(group.propose, b"1")
        if group.leader != 1:
            await group.transfer(1)
        for at_once in AT_ONCE:
            await propose(add, at_once, WARM_UP_SECONDS)
            began, used = time.monotonic(), time.process_time()
            report(at_once, await propose(add, at_once, seconds), began, used)


async def run_rafter_alone(kind: str, first_port: int, directory: Path, seconds: float) -> None:
    """Be all three nodes."""
    others = [
        asyncio.create_task(run_rafter(kind, node, first_port, directory / str(node), seconds))
        for node in range(2, NODES + 1)
    ]
    await run_rafter(kind, 1, first_port, directory / "1", seconds)
    assert not any(task.done() for task in others)
    os._exit(0)  # the others wait for input


async def propose(add: Callable[[], Awaitable[object]], at_once: int, seconds: float) -> int:
    """Keep a fixed number of proposals in flight, and return how many completed."""
    end = time.monotonic() + seconds

    async def one_after_the_other() -> int:
        done = 0
        while time.monotonic() < end:
            await add()
            done += 1
        return done

    return sum(await asyncio.gather(*(one_after_the_other() for _ in range(at_once))))


async def idle(number: int, first_port: int, directory: Path, seconds: float) -> None:
    """Have many groups in which nothing happens, and print what that takes."""
    peers = {node: f"127.0.0.1:{first_port + node}" for node in range(1, NODES + 1)}
    async with Node(NodeConfig(node_id=number, peers=peers, data=directory)) as node:
        groups = [await node.open_group(group, Counter) for group in range(1, IDLE_GROUPS + 1)]
        while not all(group.leader for group in groups):  # noqa: ASYNC110 - once, at the start
            await asyncio.sleep(0.1)
        await asyncio.sleep(SETTLE_SECONDS)
        began, used = time.monotonic(), time.process_time()
        await asyncio.sleep(seconds)
        report(0, 1, began, used)
        await asyncio.to_thread(sys.stdin.read)


def run_pysyncobj(kind: str, number: int, first_port: int, seconds: float) -> None:
    """Do as `run_rafter` does, with PySyncObj and its own thread; ALL is `run_rafter_alone`."""
    from pysyncobj import SyncObj, SyncObjConf, replicated

    class Replicated(SyncObj):  # type: ignore[misc]  # it has no types
        def __init__(self, number: int) -> None:
            nodes = [f"127.0.0.1:{first_port + node}" for node in range(1, NODES + 1)]
            # The first node campaigns first, so that the leader makes the calls, as with rafter.
            patience = {} if number == 1 else {"raftMinTimeout": 8.0, "raftMaxTimeout": 9.0}
            settings = SyncObjConf(
                connectionRetryTime=0.1, connectionTimeout=10, **PYSYNCOBJ[kind], **patience
            )
            super().__init__(nodes.pop(number - 1), nodes, settings)
            self.value = 0

        @replicated  # type: ignore[untyped-decorator]
        def add(self) -> int:
            self.value += 1
            return self.value

    counter = Replicated(number or 1)
    others = [Replicated(node) for node in range(2, NODES + 1) if number == ALL]
    if number > 1:
        sys.stdin.read()
        return
    counter.waitReady()
    for at_once in AT_ONCE:
        done = 0
        room = threading.Semaphore(at_once)

        def answered(_result: object, error: int, room: threading.Semaphore = room) -> None:
            nonlocal done
            done += not error
            room.release()

        began, used = 0.0, 0.0
        for duration in (WARM_UP_SECONDS, seconds):
            done, began, used = 0, time.monotonic(), time.process_time()
            while time.monotonic() < began + duration:
                room.acquire()
                counter.add(callback=answered)
        report(at_once, done, began, used)
        for _ in range(at_once):
            room.acquire()
    del others
    os._exit(0)  # its thread would go on


def report(at_once: int, done: int, began: float, used: float) -> None:
    """Print one measurement as a line of JSON."""
    seconds = time.monotonic() - began
    cpu = (time.process_time() - used) * 1e6 / max(1, done)
    print(json.dumps({"at_once": at_once, "rate": done / seconds, "cpu": cpu}), flush=True)


def measure(kind: str, nodes: Sequence[int], seconds: float) -> dict[int, tuple[float, float]]:
    """Run a process for each of `nodes`, the last of which proposes; ALL is one for all.

    Returns (proposals a second, CPU µs of that process for each) by `at_once`.
    """
    first_port = free_ports(NODES + 1)
    with tempfile.TemporaryDirectory() as directory:
        command = [
            sys.executable,
            "-m",
            "bench.library",
            "--worker",
            kind,
            "--seconds",
            str(seconds),
        ]
        command += ["--port", str(first_port), "--directory", directory]
        processes = [
            subprocess.Popen(
                [*command, "--node", str(node)], stdin=subprocess.PIPE, stdout=subprocess.PIPE,
                stderr=subprocess.DEVNULL, text=True,
            )
            for node in nodes
        ]  # fmt: skip
        lines = []
        output = processes[-1].stdout
        assert output is not None
        while line := output.readline():
            lines.append(json.loads(line))
            if kind == "idle":
                break
        for process in reversed(processes):
            process.communicate()
    return {line["at_once"]: (line["rate"], line["cpu"]) for line in lines}


def simulation_cpu_seconds() -> float:
    """Simulate a small machine; return the CPU time of this process and of its children."""
    before = os.times()
    simulate(Store, commands, seeds=range(SEEDS))
    return sum(os.times()[:4]) - sum(before[:4])


def main() -> None:
    """Measure both in turns, and print a table."""
    parser = argparse.ArgumentParser(prog="python -m bench library", description=__doc__)
    parser.add_argument("--seconds", type=float, default=5.0, help="of each measurement")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--worker", help=argparse.SUPPRESS)
    parser.add_argument("--node", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--port", type=int, help=argparse.SUPPRESS)
    parser.add_argument("--directory", type=Path, help=argparse.SUPPRESS)
    options = parser.parse_args()
    if options.worker in (MACHINE, CLASS) and options.node == ALL:
        asyncio.run(
            run_rafter_alone(options.worker, options.port, options.directory, options.seconds)
        )
    if options.worker in (MACHINE, CLASS, "idle"):
        directory = options.directory / str(options.node)
        run = idle if options.worker == "idle" else partial(run_rafter, options.worker)
        asyncio.run(run(options.node, options.port, directory, options.seconds))
        return
    if options.worker:
        run_pysyncobj(options.worker, options.node, options.port, options.seconds)
        return
    kinds = [MACHINE, CLASS]
    if importlib.util.find_spec("pysyncobj") is None:
        print("without PySyncObj: .venv/bin/pip install pysyncobj")
    else:
        kinds += PYSYNCOBJ
    found: dict[tuple[str, int, int], list[tuple[float, float]]] = {}
    for _ in range(options.rounds):
        for nodes in (APART, [ALL]):
            for kind in kinds:
                for at_once, result in measure(kind, nodes, options.seconds).items():
                    found.setdefault((kind, len(nodes), at_once), []).append(result)
    print("| | processes | at once | proposals/s | CPU µs |\n|---|---:|---:|---:|---:|")
    for (kind, processes, at_once), results in found.items():
        rate, cpu = (statistics.median(values) for values in zip(*results, strict=True))
        print(f"| {kind} | {processes} | {at_once} | {rate:,.0f} | {cpu:,.0f} |")
    ((rate, cpu),) = measure("idle", APART, options.seconds).values()
    print(f"{IDLE_GROUPS} idle groups take {cpu * rate / 1e4:.1f} % of a core on each node")
    simulation_cpu_seconds()  # all is loaded then
    cpu = statistics.median(simulation_cpu_seconds() for _ in range(options.rounds))
    print(f"{SEEDS} simulated seeds take {cpu:.2f} s of CPU; goal: {SIMULATION_CPU_SECONDS_MAX} s")


if __name__ == "__main__":
    main()
