"""The cost of transactions on three nodes, compared with pipelines and single writes.

    python -m bench transactions

All clients talk to one node, and send the next request when all have their replies. The loads take
turns. CPU is that of all nodes' processes, the median of the turns. Times are medians of all
requests. The leader of one of two groups may be the node that the client talks to. So the time of a
lone SET is the mean of those in the two groups that transactions write to.

*Beside* others, the same pipelines are sent at the same time as transactions: the figure is what
both take together, less what the transactions take alone.
"""

from __future__ import annotations

import argparse
import itertools
import socket
import statistics
import tempfile
import time
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

from bench.compare.rafter_members import SEVERAL_GROUPS, RafterMembers, running_rafter
from bench.figures import Figure, show
from rafter_kv.slots import group_by_slot, slot_of

TURNS = 15
CLIENTS = 16
KEYS = (2, 10, 100, 1000)
"""Transaction sizes for the CPU scaling figure. Each of two groups has half of the keys."""
REQUESTS = 8
"""Requests of a load with other keys, so that a transaction need not wait for the one before."""
PAUSE_SECONDS = 0.02
VALUE = b"x" * 64


class Load(NamedTuple):
    """What some clients send, each the requests in turn, and how many replies each has."""

    clients: int
    requests: list[bytes]
    replies: int
    pause_seconds: float = 0.0
    """How long they wait before each request."""


class Measured(NamedTuple):
    """What one round of a load takes."""

    milliseconds: float
    cpu_us: float


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench transactions", description=__doc__)
    parser.add_argument("--json", action="store_true")
    parser.add_argument("--turns", type=int, default=TURNS)
    arguments = parser.parse_args()
    with (
        tempfile.TemporaryDirectory() as directory,
        running_rafter(Path(directory), SEVERAL_GROUPS) as members,
    ):
        show(list(figures(members, arguments.turns)), as_json=arguments.json)


def figures(members: RafterMembers, turns: int) -> Iterable[Figure]:
    """Measure all loads."""
    keys = keys_of_groups(members)
    first, second = next(keys), next(keys)
    ten = [sets([b"{t}%d" % number]) for number in range(10)]
    pipelines = Load(CLIENTS, [b"".join(ten)], 10)
    together = Load(CLIENTS, [multi(ten)], 12)
    across = {count: Load(1, transactions(first, second, count), count + 2) for count in KEYS}
    loads = {}
    for name, own in (("set", first), ("other set", second)):
        single = Load(1, [sets([key]) for key in own[:REQUESTS]], 1)
        loads[name] = [single]
        loads[f"{name}, paused"] = [single._replace(pause_seconds=PAUSE_SECONDS)]
    loads |= {
        "2, paused": [across[2]._replace(pause_seconds=PAUSE_SECONDS)],
        "pipelines": [pipelines],
        "together": [together],
        "beside together": [pipelines, together],
        "beside across": [pipelines, across[2]],
        **{str(count): [load] for count, load in across.items()},
    }
    found = measure(members, turns, loads)
    for pause, text in (("", "1 client"), (", paused", "1 client that pauses")):
        both = (found["set" + pause], found["other set" + pause])
        milliseconds = statistics.mean(each.milliseconds for each in both)
        yield Figure(f"SET, {text}", milliseconds, "ms", "")
        name = f"MULTI of 2 SET in 2 groups, {text}"
        yield Figure(name, found["2" + pause].milliseconds, "ms", f"≤ {2.5 * milliseconds:.2f}")
    pipeline = found["pipelines"].cpu_us / CLIENTS
    yield Figure(f"pipeline of 10 SET, {CLIENTS} clients", pipeline, "CPU µs", "")
    beside = found["beside together"].cpu_us - found["together"].cpu_us
    yield Figure(" beside MULTI of 10 SET", beside / CLIENTS, "CPU µs", f"≤ {1.02 * pipeline:.0f}")
    beside = found["beside across"].cpu_us - found["2"].cpu_us
    yield Figure(
        " beside MULTI in 2 groups", beside / CLIENTS, "CPU µs", f"≤ {1.02 * pipeline:.0f}"
    )
    cpu_us = found["together"].cpu_us / CLIENTS
    name = f"MULTI of 10 SET, {CLIENTS} clients"
    yield Figure(name, cpu_us, "CPU µs", f"≤ {1.2 * pipeline:.0f}")
    for count in KEYS:
        cpu_us = found[str(count)].cpu_us
        yield Figure(f"MULTI of {count} SET in 2 groups, 1 client", cpu_us, "CPU µs", "")


def keys_of_groups(members: RafterMembers) -> Iterator[list[bytes]]:
    """Yield keys of one group after the other, as many as the largest transactions need."""
    by_slot = group_by_slot(members.cluster.groups)
    for group in range(1, members.cluster.groups + 1):
        every = (b"key:%d" % number for number in itertools.count())
        own = (key for key in every if by_slot[slot_of(key)] == group)
        yield list(itertools.islice(own, max(KEYS) // 2 * REQUESTS))


def transactions(first: list[bytes], second: list[bytes], count: int) -> list[bytes]:
    """Return transactions with so many keys, half of them from each list."""
    half = count // 2
    return [
        multi([sets([key]) for own in (first, second) for key in own[begin : begin + half]])
        for begin in range(0, REQUESTS * half, half)
    ]


def sets(keys: Iterable[bytes]) -> bytes:
    """Return SET commands."""
    return b"".join(
        b"*3\r\n$3\r\nSET\r\n$%d\r\n%b\r\n$%d\r\n%b\r\n" % (len(key), key, len(VALUE), VALUE)
        for key in keys
    )


def multi(commands: list[bytes]) -> bytes:
    """Return a transaction."""
    return b"".join((b"*1\r\n$5\r\nMULTI\r\n", *commands, b"*1\r\n$4\r\nEXEC\r\n"))


class Client:
    """A connection of one load."""

    def __init__(self, members: RafterMembers, load: Load) -> None:
        host, port = members.address.rsplit(":", 1)
        self._socket = socket.create_connection((host, int(port)))
        self._requests = itertools.cycle(load.requests)
        self._replies = load.replies

    def ask(self) -> None:
        """Send the next request."""
        self._socket.sendall(next(self._requests))

    def wait(self) -> None:
        """Wait for the replies."""
        data = b""
        while not is_answered(data, self._replies):
            chunk = self._socket.recv(1 << 16)
            if not chunk:
                raise ConnectionError("the server closed the connection")
            data += chunk


def measure(
    members: RafterMembers, turns: int, loads: dict[str, list[Load]]
) -> dict[str, Measured]:
    """Return what a round of each load takes: a request of each of its clients."""
    clients = {
        name: [Client(members, load) for load in parts for _ in range(load.clients)]
        for name, parts in loads.items()
    }
    seconds: dict[str, list[float]] = {name: [] for name in loads}
    cpu_seconds: dict[str, list[float]] = {name: [] for name in loads}
    for turn in range(turns + 1):
        for name, own in clients.items():
            rounds = 10 if name == str(max(KEYS)) else 60
            times = []
            before = cpu_time(members.pids())
            for _ in range(rounds):
                time.sleep(loads[name][0].pause_seconds)
                began = time.perf_counter()
                for client in own:
                    client.ask()
                for client in own:
                    client.wait()
                times.append(time.perf_counter() - began)
            if turn:  # the first is for warming up
                seconds[name] += times
                cpu_seconds[name].append((cpu_time(members.pids()) - before) / rounds)
    return {
        name: Measured(
            1e3 * statistics.median(seconds[name]), 1e6 * statistics.median(cpu_seconds[name])
        )
        for name in loads
    }


def is_answered(data: bytes, replies: int) -> bool:
    """Return whether the expected number of replies has arrived. Raises for an error reply."""
    if b"-" in data:
        raise ValueError(f"an error: {data!r}")
    lines = data.split(b"\r\n")[:-1]
    if len(lines) < replies or not data.endswith(b"\r\n"):
        return False
    return len(lines) == replies + sum(int(line[1:]) for line in lines if line[:1] == b"*")


def cpu_time(pids: Iterable[int]) -> float:
    """Return the seconds of processor time that processes have taken."""
    # The clock that clock_getcpuclockid(3) returns for a process on Linux.
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)


if __name__ == "__main__":
    main()
