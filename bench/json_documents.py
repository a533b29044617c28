"""The CPU time, memory and pauses of JSON documents, on one node with one shard.

CPU is that of the shard, in alternating runs. Memory is the growth of its resident set. A pause is
the longest time for which a command held its event loop, as `bench.pauses` measures it.
"""

from __future__ import annotations

import argparse
import contextlib
import json
import os
import statistics
import time
from collections.abc import Callable, Iterator
from pathlib import Path
from random import Random

import msgspec

from bench import probed_node
from bench.compare.members import directory_of
from bench.figures import Figure, show
from bench.pauses import PAUSE_TARGET_MS
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import LongResult
from tests.cluster.kit import Cluster
from tests.support.raw_client import RawClient, request
from tests.support.waiting import wait_for

CLIENTS = 64
ROUNDS = 5
PARTS = ("cpu", "embedding", "field", "memory", "pauses")
_PIPELINE = 1000
_WORDS = ["agent", "state", "thread", "value", "message", "tool", "result", "step"]


def record(number: int) -> dict[str, object]:
    """Return an object whose text has about 200 bytes."""
    draw = Random(number)
    return {
        "id": 1_000_000 + number,
        "name": f"user-{draw.getrandbits(48):012x}",
        "score": round(draw.uniform(100, 999), 2),
        "active": number % 2 == 0,
        "tags": draw.sample(_WORDS, 3),
        "place": {"city": "Lisbon", "zip": draw.randint(1000, 9999)},
        "note": " ".join(draw.choices(_WORDS, k=12))[:50],
    }


def records(size_bytes: int) -> bytes:
    """Return an array of records of up to this size."""
    texts = [msgspec.json.encode(record(number)) for number in range(100)]
    count = (size_bytes - 2) // (max(map(len, texts)) + 1)
    return b"[%b]" % b",".join([texts[number % 100] for number in range(count)])


def fields(size_bytes: int) -> bytes:
    """Return an object of up to this size, with very many members."""
    return b"{%b}" % b",".join([b'"f%08d":"abcdefgh"' % n for n in range(size_bytes // 23 - 1)])


def cpu_seconds(pid: int) -> float:
    """Return the CPU time of all threads of a process."""
    tasks = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(each.read_text().split()[0]) for each in tasks) / 1e9


def _checked(reply: bytes) -> None:
    if reply.startswith((b"-", b"$-1")):
        raise RuntimeError(f"a command has failed: {reply!r}")


def embedding() -> bytes:
    """Return a document with 1,536 floats, as Python prints those of a model."""
    draw = Random(0)
    return json.dumps({"embedding": [draw.gauss(0, 0.025) for _ in range(1536)]}).encode()


def cpu_ratios(port: int, pid: int, requests: int, is_embedding: bool) -> Iterator[Figure]:
    """Compare the commands for a whole document, of 1 KB or an embedding, with SET and GET."""
    text, kind, goal = records(1100), "", "<= 1.5"
    if is_embedding:
        text, kind, goal = embedding(), "embedding_", "<= 2"
        requests = CLIENTS * max(1, requests // CLIENTS // 16)
    loads: dict[str, Callable[[int], bytes]] = {
        "set": lambda n: request(b"SET", b"s%d" % n, text),
        "json_set": lambda n: request(b"JSON.SET", b"j%d" % n, b"$", text),
        "get": lambda n: request(b"GET", b"s%d" % n),
        "json_get": lambda n: request(b"JSON.GET", b"j%d" % n, b"$"),
    }
    spent: dict[str, list[float]] = {name: [] for name in loads}
    with contextlib.ExitStack() as stack:
        clients = [stack.enter_context(RawClient(port)) for _ in range(CLIENTS)]
        for name, make in [*loads.items()] * ROUNDS:
            before = cpu_seconds(pid)
            for first in range(0, requests, CLIENTS):
                for number, client in enumerate(clients, first):
                    client.send(make(number))
                for client in clients:
                    _checked(client.reply())
            spent[name].append((cpu_seconds(pid) - before) / requests)
    for name in ("set", "get"):
        plain, ours = spent[name], spent[f"json_{name}"]
        ratio = statistics.median([a / b for a, b in zip(ours, plain, strict=True)])
        yield Figure(f"{kind}{name}_cpu", statistics.median(plain) * 1e6, "us", "for comparison")
        yield Figure(f"{kind}json_{name}_cpu_ratio", ratio, "x", goal)


def field_ratios() -> Iterator[Figure]:
    """Compare setting a top-level field of 1 MB with parsing and printing it, in this process."""
    tenth = records(100_000)
    nested = b"{%b}" % b",".join([b'"a%d":%b,"f%08d":0' % (n, tenth, n) for n in range(10)])
    for name, text, step in (("nested", nested, 1), ("flat", fields(1_000_000), 4700)):
        keyspace, ratios = KeySpace(), []

        def run(*command: bytes, keyspace: KeySpace = keyspace) -> None:
            result = OPERATIONS[command[0]](keyspace, command, 0)
            assert (result.whole() if isinstance(result, LongResult) else result) == "+OK"

        run(b"JSON.SET", b"k", b"$", text)
        for _ in range(ROUNDS):
            begun = time.process_time()
            for number in range(10):  # at places all over the text
                run(b"JSON.SET", b"k", b"$.f%08d" % (number * step), b"1")
            middle = time.process_time()
            for _ in range(10):
                msgspec.json.encode(msgspec.json.decode(text))
            ratios.append((middle - begun) / (time.process_time() - middle))
        yield Figure(f"set_field_{name}_ratio", statistics.median(ratios), "x", "<= 0.15")


def memory_ratio(port: int, pid: int, count: int) -> Figure:
    """Compare the memory of many small documents with the length of their texts."""

    def resident_bytes() -> int:
        return int(Path(f"/proc/{pid}/statm").read_text().split()[1]) * os.sysconf("SC_PAGE_SIZE")

    texts = [json.dumps(record(n), separators=(",", ":")).encode() for n in range(_PIPELINE)]
    before = resident_bytes()
    with RawClient(port, seconds=300) as client:
        for first in range(0, count, _PIPELINE):
            keys = (b"doc:%d" % number for number in range(first, first + _PIPELINE))
            client.send(b"".join(map(lambda k, t: request(b"JSON.SET", k, b"$", t), keys, texts)))
            for _ in texts:
                _checked(client.reply())
    text_bytes = sum(map(len, texts)) * count // _PIPELINE
    return Figure("memory_ratio", (resident_bytes() - before) / text_bytes, "x", "<= 1.4")


def _call(client: RawClient, *command: bytes) -> None:
    """Execute a command, and drop a long reply as it arrives."""
    client.send(request(*command))
    if command[0] != b"JSON.GET":
        _checked(client.reply())
        return
    head = client.line()
    _checked(head)
    for left in range(int(head[1:]) + 2, 0, -(1 << 16)):
        client.exactly(min(left, 1 << 16))


def pauses(cluster: Cluster, size_bytes: int) -> Iterator[Figure]:
    """Run commands on long documents of three shapes."""
    node, size_bytes = cluster[1], size_bytes - 100
    (pid,) = node.shard_pids()
    shapes: dict[str, tuple[Callable[[int], bytes], list[str]]] = {
        "records": (records, ["ARRAPPEND k $.v 1", "ARRPOP k $.v 0", "GET k $.v[?@.id<0]"]),
        "fields": (fields, ["OBJLEN k $.v", 'MERGE k $.v {"f00000001":null}']),
        "string": (lambda size: b'"%b"' % (b"x" * size), ['STRAPPEND k $.v "x"']),
    }
    with RawClient(node.client_port, seconds=300) as client:
        for shape, (make, lines) in shapes.items():
            commands = [[b"SET", b"k", b"$", b'{"v":%b,"n":1}' % make(size_bytes)]]
            commands += [each.encode().split() for each in ("GET k $", "SET k $.n 2", *lines)]
            for name, *words in [*commands, [b"DEL", b"k"]]:
                before = cpu_seconds(pid)
                with probed_node.probing(node.directory, node.node) as seen:
                    _call(client, b"JSON." + name, *words)
                    time.sleep(0.3)
                title = b" ".join([name, *words[1:2]]).decode()
                goal = f"<= {PAUSE_TARGET_MS:.0f}"
                yield Figure(f"pause, {shape}: {title}", seen[0].held_max_ms, "ms", goal)
                if name == b"SET":
                    yield Figure(f"CPU, {shape}: {title}", cpu_seconds(pid) - before, "s", "")


def _on_node(part: str, options: argparse.Namespace) -> list[Figure]:
    with directory_of("rafter") as directory:
        cluster = Cluster(directory, 1, shards=1, groups=1)
        try:
            node = cluster[1]
            node.module = probed_node.__name__
            node.start({"PYTHONPATH": str(Path(__file__).parents[1])})
            node.wait_ready()
            wait_for(node.has_all_commands, "the node takes all commands")
            port, (pid,) = node.client_port, node.shard_pids()
            if part in ("cpu", "embedding"):
                return [*cpu_ratios(port, pid, options.requests, part == "embedding")]
            if part == "memory":
                return [memory_ratio(port, pid, options.documents)]
            return [*pauses(cluster, options.mib << 20)]
        finally:
            cluster.stop()


def main() -> None:
    """Measure, and print the figures."""
    parser = argparse.ArgumentParser(prog="python -m bench json_documents", description=__doc__)
    parser.add_argument("--only", choices=PARTS, help="measure one part")
    parser.add_argument("--requests", type=int, default=6400, help="of each run (6400)")
    parser.add_argument("--documents", type=int, default=1_000_000, help="for memory (1000000)")
    parser.add_argument("--mib", type=int, default=64, help="size of a long document (64)")
    parser.add_argument("--json", action="store_true", help="print JSON instead of a table")
    options = parser.parse_args()
    figures: list[Figure] = []
    for part in [options.only] if options.only else PARTS:
        figures += field_ratios() if part == "field" else _on_node(part, options)
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
