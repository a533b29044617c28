"""Plain commands on two versions of rafter, in turns: whether a change has made them slower.

    pip wheel --no-deps -w wheels PATH && pip install --no-deps --target one wheels/*.whl
    python -m bench versions one other

Each argument is a directory with the packages of a version. Both run three nodes at the same time,
of which the first leads all groups, and get the same requests in short turns. So whatever else the
machine does slows both. A figure is the CPU of the second version's nodes divided by that of the
first: the median of the turns of one start, and of these the mean with its standard error, since a
process is a little faster or slower by where its memory lies.
"""

from __future__ import annotations

import argparse
import statistics
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from bench.compare.rafter_members import GROUPS, ONE_LEADER, RafterMembers
from bench.figures import Figure, show
from bench.transactions import VALUE, cpu_time
from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient, request

STARTS = 16
TURNS = 20
REQUESTS = 64
"""Requests per round. Each client sends one, then all wait for their replies."""
COMMANDS: dict[str, tuple[bytes, ...]] = {
    "SET": (b"SET", b"string:%d", VALUE),
    "GET": (b"GET", b"string:%d"),
    "HSET": (b"HSET", b"hash:%d", b"field", VALUE),
}
SIZES = (1, 16)
"""(clients, commands per request). Many clients with single commands are left out: their
batching depends on timing, and varies more than versions do."""
CONFIG = {"storage": 'sync = "inline"\nsegment_bytes = 33554432'}
"""By default each shard chooses how it syncs, and the two versions might choose differently."""


def main() -> None:
    """Print the table."""
    parser = argparse.ArgumentParser(
        prog="python -m bench versions", description=__doc__.splitlines()[0]
    )
    parser.add_argument("versions", nargs=2, type=Path, metavar="DIRECTORY")
    parser.add_argument("--starts", type=int, default=STARTS)
    parser.add_argument("--turns", type=int, default=TURNS)
    parser.add_argument("--json", action="store_true")
    arguments = parser.parse_args()
    for version in arguments.versions:
        if not (version / "rafterd").is_dir():
            parser.error(f"{version} has no package rafterd")
    if arguments.starts < 2:
        parser.error("an error can be told from two starts on")
    versions = [version.resolve() for version in arguments.versions]
    show(list(figures(versions, arguments.starts, arguments.turns)), as_json=arguments.json)


def figures(versions: list[Path], starts: int, turns: int) -> Iterator[Figure]:
    """Measure all loads."""
    ratios: dict[tuple[str, int], list[float]] = {
        (name, size): [] for name in COMMANDS for size in SIZES
    }
    for _ in range(starts):
        with running(versions[0]) as one, running(versions[1]) as other:
            for (name, size), found in ratios.items():
                found.append(ratio(one, other, COMMANDS[name], size, turns))
    for (name, size), found in ratios.items():
        error = statistics.stdev(found) / len(found) ** 0.5
        label = f"{name}, {size} clients with {size} each" if size > 1 else f"{name}, 1 client"
        yield Figure(label, 100 * statistics.mean(found), "% of the CPU", f"± {100 * error:.1f}")


@contextmanager
def running(packages: Path) -> Iterator[RafterMembers]:
    """Run three nodes of a version."""
    with tempfile.TemporaryDirectory(prefix="rafter-bench-") as directory:
        cluster = Cluster(Path(directory), 3, groups=GROUPS, extra=CONFIG, extra_of_node=ONE_LEADER)
        try:
            cluster.start(packages)
            yield RafterMembers(cluster)
        finally:
            cluster.stop()


def ratio(
    one: RafterMembers, other: RafterMembers, command: tuple[bytes, ...], size: int, turns: int
) -> float:
    """Return how many times the CPU of one cluster the other takes for a load."""
    name, key, *rest = command
    requests = [
        b"".join(request(name, key % (client * size + at), *rest) for at in range(size))
        for client in range(size)
    ]
    with ExitStack() as stack:
        sides = [
            (
                members.pids(),
                [stack.enter_context(RawClient(members.cluster[1].client_port)) for _ in requests],
            )
            for members in (one, other)
        ]
        seconds: tuple[list[float], list[float]] = [], []
        for turn in range(turns + 1):
            for side in (0, 1) if turn % 2 else (1, 0):
                pids, clients = sides[side]
                before = cpu_time(pids)
                _ask(clients, requests)
                seconds[side].append(cpu_time(pids) - before)
    # The first turn is for warming up.
    return statistics.median([then / first for first, then in zip(*seconds, strict=True)][1:])


def _ask(clients: list[RawClient], requests: list[bytes]) -> None:
    size = len(clients)
    for _ in range(REQUESTS // size):
        for client, data in zip(clients, requests, strict=True):
            client.send(data)
        for client in clients:
            for _ in range(size):
                reply = client.reply()
                if reply.startswith(b"-"):
                    raise ValueError(f"an error: {reply!r}")


if __name__ == "__main__":
    main()
