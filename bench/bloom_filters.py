"""The CPU time of BF.ADD and the pauses of a large Bloom filter, on one node with one shard.

CPU is that of the shard, in alternating runs. A pause is the longest time for which a command held
its event loop, as `bench.pauses` measures it.
"""

from __future__ import annotations

import argparse
import contextlib
import statistics
import time
from collections.abc import Callable, Iterator
from functools import partial
from itertools import count
from pathlib import Path

from bench import probed_node
from bench.compare.members import directory_of
from bench.figures import Figure, show
from bench.json_documents import cpu_seconds
from bench.pauses import PAUSE_TARGET_MS
from tests.cluster.backups import cli
from tests.cluster.kit import Cluster, Node
from tests.cluster.workload import connect
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

CLIENTS = 16
PIPELINE = 64
ROUNDS = 5
PARTS = ("cpu", "pauses")
_SET_KEYS = 100_000
_ITEMS_PER_MB = 725_000
_SCRIPT = (
    "for n = 1, 2000 do redis.call('BF.ADD', KEYS[1], ARGV[1] .. n) end redis.call('INCR', KEYS[2])"
)


def cpu_ratio(node: Node, requests: int) -> Iterator[Figure]:
    """Compare pipelines of SET and of BF.ADD, with new items and a capacity of ten million."""
    loads: dict[str, Callable[[int], bytes]] = {
        "set": lambda n: request(b"SET", b"key:%d" % (n % _SET_KEYS), b"%016d" % n),
        "add": lambda n: request(b"BF.ADD", b"filter", b"%016d" % n),
    }
    spent: dict[str, list[float]] = {name: [] for name in loads}
    (pid,), numbers, turns = node.shard_pids(), count(), max(1, requests // CLIENTS // PIPELINE)
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(node.client_port)) for _ in range(CLIENTS)]
        clients[0].command(b"BF.RESERVE", b"filter", b"0.01", b"10000000")
        for name, make in [*loads.items()] * ROUNDS:
            before = cpu_seconds(pid)
            for _ in range(turns):
                sent = [b"".join([make(next(numbers)) for _ in range(PIPELINE)]) for _ in clients]
                for client, pipeline in zip(clients, sent, strict=True):
                    client.send(pipeline)
                for client in clients:
                    if b"-" in (replies := client.exactly(PIPELINE * (5 if name == "set" else 4))):
                        raise RuntimeError(f"a command has failed: {replies!r}")
            spent[name].append((cpu_seconds(pid) - before) / (turns * CLIENTS * PIPELINE))
    ratios = [add / plain for plain, add in zip(*spent.values(), strict=True)]
    yield Figure("set_cpu", statistics.median(spent["set"]) * 1e6, "us", "for comparison")
    yield Figure("bf_add_cpu_ratio", statistics.median(ratios), "x", "<= 2")


def pauses(cluster: Cluster, megabytes: int) -> Iterator[Figure]:
    """Take a filter through its life. The tags `a` and `b` are in different groups."""
    node, key = cluster[1], "{a}filter"
    with connect(node.client_port, seconds=300) as client:
        call, file = client.execute_command, str(node.directory / "filter.rdb")

        def add_many(prefix: str, is_atomic: bool) -> None:
            pipeline = client.pipeline(is_atomic)
            for number in range(5000):
                pipeline.execute_command("BF.ADD", key, f"{prefix}{number}")
            pipeline.incr("{b}count").execute()

        def copy_chunks() -> None:
            cursor, chunk = call("BF.SCANDUMP", key, 0)
            while cursor:
                call("BF.LOADCHUNK", "{a}copy", cursor, chunk)
                cursor, chunk = call("BF.SCANDUMP", key, cursor)

        steps: dict[str, Callable[[], object]] = {
            "BF.RESERVE": partial(call, "BF.RESERVE", key, 0.01, megabytes * _ITEMS_PER_MB),
            "pipeline": partial(add_many, "p", False),
            "BF.MADD": partial(call, "BF.MADD", key, *range(20_000)),
            "BF.MEXISTS": partial(call, "BF.MEXISTS", key, *range(20_000)),
            "script": partial(client.eval, _SCRIPT, 2, key, "{a}count", "s"),
            "script across groups": partial(client.eval, _SCRIPT, 2, key, "{b}count", "t"),
            "MULTI across groups": partial(add_many, "m", True),
            "export": lambda: cli(cluster, "export", file).check_returncode(),
            "import": lambda: cli(cluster, "import", "--replace", file).check_returncode(),
            "BF.SCANDUMP, BF.LOADCHUNK": copy_chunks,
            "COPY": partial(call, "COPY", key, "{a}copy", "REPLACE"),
            "COPY across groups": partial(call, "COPY", key, "{b}copy"),
            "RENAME across groups": partial(call, "RENAME", key, "{b}copy"),
            "DEL": partial(call, "DEL", "{a}copy", "{b}copy"),
        }
        for title, step in steps.items():
            with probed_node.probing(node.directory, node.node) as seen:
                step()
                time.sleep(0.3)
            yield Figure(f"pause: {title}", seen[0].held_max_ms, "ms", f"<= {PAUSE_TARGET_MS:.0f}")


def _on_node(part: str, options: argparse.Namespace) -> list[Figure]:
    with directory_of("rafter") as directory:
        cluster = Cluster(directory, 1, shards=1, groups=1 if part == "cpu" else 2)
        try:
            node = cluster[1]
            node.module = probed_node.__name__
            node.start({"PYTHONPATH": str(Path(__file__).parents[1])})
            node.wait_ready()
            wait_for(node.has_all_commands, "the node takes all commands")
            if part == "cpu":
                return [*cpu_ratio(node, options.requests)]
            return [*pauses(cluster, options.mb)]
        finally:
            cluster.stop()


def main() -> None:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(prog="python -m bench bloom_filters", description=__doc__)
    parser.add_argument("--only", choices=PARTS, help="measure one part")
    parser.add_argument("--requests", type=int, default=100_000, help="of each run (100000)")
    parser.add_argument("--mb", type=int, default=100, help="size of the large filter (100)")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    options = parser.parse_args()
    parts = [options.only] if options.only else PARTS
    show([figure for part in parts for figure in _on_node(part, options)], as_json=options.json)


if __name__ == "__main__":
    main()
