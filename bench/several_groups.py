"""What contention, atomic reads and ordered pipelines cost on eight groups, beside one group.

Three nodes of one shard each. The clients are spread over the nodes, and the clusters take turns.
"""

from __future__ import annotations

import argparse
import itertools
import random
import selectors
import socket
import statistics
import time
from collections.abc import Sequence
from contextlib import ExitStack

import hiredis

from bench.compare.members import directory_of
from bench.compare.rafter_members import SEVERAL_GROUPS, Settings, running_rafter
from bench.pages import machine, markdown
from tests.support.raw_client import request

CLIENTS = 32
KEYS = 100_000
VARIANTS = 4000
LOADS = {
    "MULTI on the same two keys": ["MULTI", "INCR a", "INCR b", "EXEC"],
    "MSET of the same two keys": ["MSET a 1 b 1"],
    "pipeline of 16 SET": ["SET ? " + "x" * 64] * 16,
    "pipeline of 16 GET": ["GET ?"] * 16,
    "MGET of 10 keys": ["MGET" + " ?" * 10],
    "MGET of 10 popular keys, 10% SET": [
        "|".join(["MGET" + " !" * 10] * 9 + ["SET ! " + "x" * 64])
    ],
    "MSET of 10 keys": ["MSET" + (" ? " + "x" * 64) * 10],
}
"""The commands of one request. `?` is a uniformly random key, `!` a key from a Zipf distribution,
and `|` separates equally likely commands."""
CLUSTERS = {
    "1 group": ("node.shards=1", "cluster.groups=1"),
    "8 groups": SEVERAL_GROUPS.config,
    "8 groups, order per group": (*SEVERAL_GROUPS.config, 'client.pipeline_order="group"'),
}


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(prog="python -m bench several_groups", description=__doc__)
    parser.add_argument("--seconds", type=float, default=2.0, help="time of a run (2)")
    parser.add_argument("--rounds", type=int, default=3, help="runs of each, in turns (3)")
    options = parser.parse_args()
    rows, clusters = [], []
    with ExitStack() as stack:
        for config in CLUSTERS.values():
            directory = stack.enter_context(directory_of("rafter"))
            members = stack.enter_context(running_rafter(directory, Settings(config)))
            clusters.append([node.client_port for node in members.cluster])
        for title, lines in LOADS.items():
            runs = [
                [rate(ports, lines, options.seconds) for ports in clusters]
                for _ in range(options.rounds)
            ]
            medians = map(statistics.median, zip(*runs, strict=True))
            rows.append([title, *(f"{round(each, -1):,.0f}" for each in medians)])
    note = (
        f"{CLIENTS} clients; medians of {options.rounds} alternating runs of "
        f"{options.seconds:g} s. Nodes and clients share {machine()}."
    )
    table = markdown(("requests per second", *CLUSTERS), rows, note)
    print(table)


def rate(ports: Sequence[int], lines: Sequence[str], seconds: float) -> float:
    """Return the requests per second. Raises RuntimeError at an error reply."""
    requests = itertools.cycle([b"".join(map(_packed, lines)) for _ in range(VARIANTS)])
    done, missing = 0, [len(lines)] * CLIENTS
    with ExitStack() as stack, selectors.DefaultSelector() as selector:
        for number in range(CLIENTS):
            address = "127.0.0.1", ports[number % len(ports)]
            client = stack.enter_context(socket.create_connection(address))
            selector.register(client, selectors.EVENT_READ, (number, client, hiredis.Reader()))
            client.sendall(next(requests))
        end = time.monotonic() + seconds
        while time.monotonic() < end:
            for key, _ in selector.select(0.1):
                number, client, reader = key.data
                reader.feed(client.recv(1 << 16))
                while (reply := reader.gets()) is not False:
                    if isinstance(reply, Exception):
                        raise RuntimeError(f"{lines[-1]} has failed") from reply
                    missing[number] -= 1
                if not missing[number]:
                    done, missing[number] = done + 1, len(lines)
                    client.sendall(next(requests))
    return done / seconds


def _packed(line: str) -> bytes:
    words = random.choice(line.split("|")).split()
    return request(*[_filled(word).encode() for word in words])


def _filled(word: str) -> str:
    if word == "!":
        return f"key:{int(KEYS ** random.random())}"
    return f"key:{random.randrange(KEYS)}" if word == "?" else word


if __name__ == "__main__":
    main()
