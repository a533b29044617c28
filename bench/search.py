"""The CPU time of indexing and searching in one group, beside SQLite and numpy.

A document is a hash with two tags, a number, 40 words and a vector of 384 dimensions. The words
follow Zipf's law, and each value of the selective tag has ten documents. The vectors lie in
clusters, and are indexed as FLAT, and a second time as HNSW. SQLite has the same fields
in memory, with an index on each tag and the number, and FTS5. A search is measured from its
arguments to its encoded reply, in this process. Only the comparison with HGETALL uses a real node,
since most of an HGETALL is the way to the data. Each ratio is the median of alternating rounds.
"""

from __future__ import annotations

import argparse
import contextlib
import gc
import os
import sqlite3
import statistics
import time
from collections.abc import Callable, Iterator
from typing import Any

os.environ["OPENBLAS_NUM_THREADS"] = "1"

import numpy as np
from numpy.typing import NDArray

from bench import search_json
from bench.clocks import cpu_time
from bench.compare.members import directory_of
from bench.figures import Figure, show
from rafter_core.slices import Incremental, finish
from rafter_kv.compilation import describe
from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.search.coordination import Groups, searching
from rafter_kv.data.search.index_set import followers_of
from rafter_kv.data.search.libraries import LIBRARIES
from rafter_kv.data.search.serving import Source, serving
from rafter_kv.data.state.databases import Databases
from rafter_kv.resp.reply_encoding import encode
from rafter_kv.results import LongResult, Result
from tests.cluster.kit import running_cluster
from tests.cluster.searching import wait_until_built
from tests.cluster.workload import connect
from tests.support.vectors import clustered

DIMENSIONS = 384
VOCABULARY = 20_000
WORDS = 40
RESULTS = 10
SERVED_DOCUMENTS_MAX = 10_000
CREATE = (
    b"FT.CREATE i SCHEMA owner TAG color TAG price NUMERIC body TEXT "
    b"v VECTOR FLAT 6 TYPE FLOAT32 DIM %d DISTANCE_METRIC COSINE" % DIMENSIONS
).split()
_KNN = [b"FT.SEARCH", b"i", b"*=>[KNN %d @v $q]" % RESULTS, b"NOCONTENT", b"PARAMS", b"2", b"q"]
_PAGE = 1000
_TWO_WORDS = [(f"word{rank}", f"word{rank + 7}") for rank in (10, 30, 100, 300)]


def documents(count: int) -> Iterator[list[bytes]]:
    """Yield the HSET of each document."""
    rng = np.random.default_rng(1)
    words = [b"word%d" % rank for rank in range(VOCABULARY)]
    shares = 1 / np.arange(1, VOCABULARY + 1)
    embeddings = clustered(count, DIMENSIONS)
    for begin in range(0, count, _PAGE):
        ranks = rng.choice(VOCABULARY, (_PAGE, WORDS), p=shares / shares.sum()).tolist()
        vectors = embeddings[begin : begin + _PAGE]
        for number, row, vector in zip(range(begin, count), ranks, vectors, strict=False):
            yield [
                b"HSET", b"doc:%d" % number, b"owner", b"o%d" % (number // RESULTS),
                b"color", b"c%d" % (number % 16), b"price", b"%d" % (number * 7919 % 10_007),
                b"body", b" ".join([words[rank] for rank in row]), b"v", vector.tobytes(),
            ]  # fmt: skip


def tag_query(owner: int) -> list[bytes]:
    return (b"FT.SEARCH i @owner:{o%d} SORTBY price DIALECT 2" % owner).split()


class Rafter(Groups):
    """One keyspace with the documents."""

    def __init__(self, count: int) -> None:
        super().__init__(1, False)
        self.may_approximate = True
        self.keyspace = Databases().first
        OPERATIONS[CREATE[0]](self.keyspace, CREATE, 1)
        for command in documents(count):
            result = OPERATIONS[b"HSET"](self.keyspace, command, 1)
            assert not isinstance(result, LongResult)
        self.pause_seconds = 0.0
        """The longest step so far."""

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        return [(yield from serving([Source(self.keyspace)], requests[0], 1, True))]

    def _run(self, work: Incremental[Any]) -> Any:  # noqa: ANN401 - that of the work
        last = [time.perf_counter(), time.thread_time()]

        def between() -> None:
            now = time.perf_counter()
            if now - last[0] > 0.002:  # the CPU clock is too slow to read at each step
                self.pause_seconds = max(self.pause_seconds, time.thread_time() - last[1])
                last[:] = now, time.thread_time()

        return finish(work, between)

    def declare(self, algorithm: bytes) -> None:
        """Create the index again, with another algorithm for its vectors."""
        create = [algorithm if word == b"FLAT" else word for word in CREATE]
        for command in ([b"FT.DROPINDEX", b"i"], create):
            OPERATIONS[command[0]](self.keyspace, command, 1)

    def build(self, is_watched: bool = False) -> None:
        """Index all documents, as after a restart."""
        (follower,) = followers_of(self.keyspace)
        (self._run if is_watched else finish)(follower.maintaining(self.keyspace))
        self.index_bytes = follower.index.used_bytes

    def search(self, command: list[bytes], is_watched: bool = False) -> Any:  # noqa: ANN401 - a reply
        reply = (self._run if is_watched else finish)(searching(self, command, b"", 2))
        encode(reply, 2)
        return reply


class Sqlite:
    """The same documents in SQLite."""

    def __init__(self) -> None:
        self.database = sqlite3.connect(":memory:")
        self.database.executescript("""
            CREATE TABLE documents (id INTEGER PRIMARY KEY, key UNIQUE, owner, color, price, v);
            CREATE INDEX by_owner ON documents (owner);
            CREATE INDEX by_color ON documents (color);
            CREATE INDEX by_price ON documents (price);
            CREATE VIRTUAL TABLE texts USING fts5(body, content='', tokenize='porter');
        """)

    def build(self, commands: list[list[bytes]]) -> None:
        with self.database:
            for number, each in enumerate(commands):
                row = number, each[1], each[3], each[5], float(each[7]), each[11]
                self.database.execute("INSERT INTO documents VALUES (?, ?, ?, ?, ?, ?)", row)
                text = number, each[9].decode()
                self.database.execute("INSERT INTO texts (rowid, body) VALUES (?, ?)", text)

    def search(self, words: tuple[str, str]) -> list[Any]:
        return self.database.execute(
            "SELECT key FROM documents JOIN (SELECT rowid, rank FROM texts WHERE texts MATCH ? "
            "ORDER BY rank LIMIT ?) AS best ON id = best.rowid ORDER BY best.rank",
            (" ".join(words), RESULTS),
        ).fetchall()


def _seconds(work: Callable[[], object]) -> float:
    began = time.process_time()
    work()
    return time.process_time() - began


def _compared(
    name: str, target: str, ours: Callable[[], float], theirs: Callable[[], float], rounds: int
) -> list[Figure]:
    """Return our time, and its ratio to that of a baseline. Both return microseconds."""
    pairs = [(ours(), theirs()) for _ in range(rounds)]
    return [
        Figure(name.partition(" ÷")[0], statistics.median(a for a, _ in pairs), "µs", ""),
        Figure(name, statistics.median(a / max(b, 1e-3) for a, b in pairs), "times", target),
    ]


def _each(work: Callable[[Any], object], items: list[Any]) -> Callable[[], float]:
    return lambda: _seconds(lambda: [work(item) for item in items]) / len(items) * 1e6


def _built(rafter: Rafter) -> float:
    rafter.keyspace.drop_indexes()
    return _seconds(rafter.build) / rafter.keyspace.key_count * 1e6


def _tag_microseconds(rafter: Rafter, rounds: int) -> float:
    owners = rafter.keyspace.key_count // RESULTS
    measure = _each(rafter.search, [tag_query(at * 7919 % owners) for at in range(200)])
    return statistics.median(measure() for _ in range(rounds))


def _nearest_figures(
    rafter: Rafter, matrix: NDArray[Any], algorithm: str, target: str, rounds: int
) -> list[Figure]:
    def ours(query: NDArray[Any]) -> set[bytes]:
        return {*rafter.search([*_KNN, query.tobytes()])[1:]}

    def theirs(query: NDArray[Any]) -> NDArray[Any]:
        return np.argpartition(matrix @ query, -RESULTS)[-RESULTS:]

    queries = [*matrix[:10].copy()]
    if any(ours(each) != {b"doc:%d" % number for number in theirs(each)} for each in queries):
        raise RuntimeError(f"the nearest vectors of {algorithm} differ from those of numpy")
    name = f"ten nearest vectors, {algorithm} ÷ numpy"
    return _compared(name, target, _each(ours, queries), _each(theirs, queries), rounds)


def in_process(count: int, factor: int, rounds: int) -> list[Figure]:
    """Measure at one size; unless `factor` is 1, also check at so many times that size."""
    rafter, commands = Rafter(count), [*documents(count)]
    sqlite = Sqlite()

    def build_sqlite() -> float:
        nonlocal sqlite
        sqlite.database.close()
        sqlite = Sqlite()
        return _seconds(lambda: sqlite.build(commands)) / count * 1e6

    figures = _compared(
        "index a document ÷ SQLite", "≤ 2", lambda: _built(rafter), build_sqlite, min(rounds, 3)
    )
    build_microseconds = figures[0].value
    figures.append(Figure("index memory", rafter.index_bytes / count, "bytes per document", ""))
    ranked = [[b"FT.SEARCH", b"i", " ".join(each).encode(), b"NOCONTENT"] for each in _TWO_WORDS]
    ours, theirs = _each(rafter.search, ranked * 5), _each(sqlite.search, _TWO_WORDS * 5)
    figures += _compared("two words, ranked ÷ SQLite", "≤ 0.5", ours, theirs, rounds)
    sqlite.database.close()

    matrix = np.array([np.frombuffer(each[11], np.float32) for each in commands])
    figures += _nearest_figures(rafter, matrix, "FLAT", "≤ 1.2", rounds)
    tag_microseconds = _tag_microseconds(rafter, rounds)
    figures.append(Figure("selective tag, sorted", tag_microseconds, "µs", ""))
    rafter.declare(b"HNSW")
    figures.append(Figure("index a document, HNSW", _built(rafter), "µs", ""))
    figures += _nearest_figures(rafter, matrix, "HNSW", "≤ 0.35", rounds)

    if factor > 1:
        commands.clear()
        rafter = Rafter(factor * count)
        ratio = _built(rafter) / build_microseconds
        figures.append(
            Figure(f"rebuild per document, {factor} times the size", ratio, "times", "≤ 1.1")
        )
        ratio = _tag_microseconds(rafter, rounds) / tag_microseconds
        figures.append(Figure(f"selective tag, {factor} times the size", ratio, "times", "1"))
    rafter.declare(b"HNSW")
    rafter.keyspace.drop_indexes()
    rafter.build(is_watched=True)
    for line in (b"* SORTBY color", b"word0|word19*", b"@price:[5 5000] SORTBY price"):
        query, _, order = line.partition(b" SORTBY ")
        rafter.search([b"FT.SEARCH", b"i", query, *([b"SORTBY", order] if order else [])], True)
    for may_approximate in (True, False):
        rafter.may_approximate = may_approximate
        rafter.search([*_KNN, matrix[0].tobytes()], is_watched=True)
    rafter.search(b"FT.AGGREGATE i @price<999 GROUPBY 1 @color REDUCE AVG 1 @price".split(), True)
    return [*figures, Figure("longest step", rafter.pause_seconds * 1000, "ms", "≤ 50")]


def served(count: int, rounds: int) -> list[Figure]:
    """Compare the tag query on a real node with one pipeline of HGETALL for its results."""
    with contextlib.ExitStack() as stack:
        enter = stack.enter_context
        node = enter(running_cluster(enter(directory_of("rafter")), 1, groups=1, shards=1))[1]
        client: Any = enter(connect(node.client_port))
        client.execute_command(*CREATE)
        wait_until_built(client, "i")
        pipeline, pids = client.pipeline(transaction=False), node.shard_pids()
        for command in documents(count):
            if len(pipeline.execute_command(*command)) == 100:
                pipeline.execute()
        pipeline.execute()

        def fetch(owner: int) -> None:
            for number in range(owner * RESULTS, (owner + 1) * RESULTS):
                pipeline.hgetall(f"doc:{number}")
            pipeline.execute()

        def measured(work: Callable[[int], object]) -> float:
            before = cpu_time(pids)
            for at in range(300):
                work(at * 7919 % (count // RESULTS))
            return (cpu_time(pids) - before) / 300 * 1e6

        def search() -> float:
            return measured(lambda owner: client.execute_command(*tag_query(owner)))

        search()
        name = "selective tag on a node ÷ HGETALL"
        return _compared(name, "≤ 3", search, lambda: measured(fetch), rounds)


def main() -> None:
    """Measure and print a table, or JSON."""
    parser = argparse.ArgumentParser(prog="python -m bench search", description=__doc__)
    parser.add_argument("--documents", type=int, default=100_000)
    parser.add_argument("--factor", type=int, default=10, help="10 needs 6 GiB; 1 skips the check")
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    LIBRARIES.load()
    figures = served(min(options.documents, SERVED_DOCUMENTS_MAX), options.rounds)
    gc.set_threshold(700, 10, 1 << 30)  # a shard never runs a full collection
    figures += in_process(options.documents, options.factor, options.rounds)
    figures += search_json.measure(options.documents, min(options.rounds, 3))
    if not options.json:
        print(describe())
    show(figures, as_json=options.json)


if __name__ == "__main__":
    main()
