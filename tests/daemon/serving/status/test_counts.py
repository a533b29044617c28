"""The counts that shards publish, their sums, and their reset."""

from __future__ import annotations

import pytest

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.client_statistics import BUCKETS_AT, CALLS, CommandCount
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.counts import SAMPLE_SECONDS, ClientCounts, CountReader
from tests.daemon.fakes import lone_hub


class Shards:
    """Two shards of a node, each with the clients of its own."""

    def __init__(self) -> None:
        self.shared = SharedState(2, 1)
        self.clients = [ClientRegistry(10), ClientRegistry(10)]
        self.counts = [
            ClientCounts(self.shared, shard, clients, lone_hub())
            for shard, clients in enumerate(self.clients)
        ]

    def call(self, shard: int, name: bytes, calls: int, error: str = "") -> None:
        """Count calls, and publish."""
        clients = self.clients[shard]
        clients.commands_total += calls
        statistics = clients.statistics
        count = statistics.commands.setdefault(name, CommandCount())
        count.calls += calls
        count.times[3] += calls
        if error:
            statistics.errors[error] = statistics.errors.get(error, 0) + calls
        statistics.changes += 1
        self.counts[shard].publish()


def test_every_shard_reads_the_sums_of_all() -> None:
    node = Shards()
    node.call(0, b"GET", 5, error="ERR")
    node.call(1, b"GET", 7, error="CLUSTERDOWN")
    node.call(1, b"CLIENT|ID", 2, error="ERR")
    for counts in (*node.counts, CountReader(node.shared, since_reset=False)):
        rows = counts.commands()
        assert {name: row[CALLS] for name, row in rows.items()} == {"get": 12, "client|id": 2}
        assert rows["get"][BUCKETS_AT + 3] == 12
        assert counts.errors() == {"ERR": 7, "CLUSTERDOWN": 7}
        assert counts.totals()[Counter.COMMANDS_TOTAL] == 14


def test_a_reset_covers_the_node_and_leaves_the_metrics_unchanged() -> None:
    node = Shards()
    node.call(0, b"GET", 5, error="ERR")
    node.call(1, b"SET", 7)
    node.counts[1].reset()
    for counts in node.counts:
        assert (counts.commands(), counts.errors()) == ({}, {})
        assert counts.totals()[Counter.COMMANDS_TOTAL] == 0
    node.call(0, b"GET", 1)
    assert {name: row[CALLS] for name, row in node.counts[1].commands().items()} == {"get": 1}
    metrics = CountReader(node.shared, since_reset=False)
    assert metrics.totals()[Counter.COMMANDS_TOTAL] == 13
    assert metrics.errors() == {"ERR": 5}


def test_a_restarted_shard_counts_from_zero_even_after_a_reset() -> None:
    node = Shards()
    node.call(0, b"GET", 100, error="ERR")
    node.call(1, b"GET", 1)
    node.counts[1].reset()
    node.shared.clear_shard(0)
    node.clients[0] = ClientRegistry(10)
    node.counts[0] = ClientCounts(node.shared, 0, node.clients[0], lone_hub())
    node.call(0, b"GET", 3)
    assert node.counts[1].commands()["get"][CALLS] == 3
    assert node.counts[1].totals()[Counter.COMMANDS_TOTAL] == 3


def test_a_long_name_of_an_error_is_cut() -> None:
    node = Shards()
    node.call(0, b"GET", 1, error="SIXTEENLETTERSANDMORE")
    assert node.counts[0].errors() == {"SIXTEENLETTERSAN": 1}


def test_rates_are_those_of_the_last_second() -> None:
    node = Shards()
    counts = node.counts[0]
    counts.sample(100.0)
    node.call(0, b"GET", 300)
    counts.sample(100.0 + SAMPLE_SECONDS / 2)
    assert node.shared.total(Counter.COMMANDS_PER_SECOND) == 0
    counts.sample(102.0)
    assert node.shared.total(Counter.COMMANDS_PER_SECOND) == 150
    counts.sample(104.0)
    assert node.shared.total(Counter.COMMANDS_PER_SECOND) == 0


def test_the_peak_of_memory_is_that_of_the_whole_node() -> None:
    node = Shards()
    for now_seconds, sizes in ((10.0, (5, 1)), (20.0, (1, 4)), (30.0, (1, 1))):
        for shard, size in enumerate(sizes):
            node.shared.set_counter(shard, Counter.MEMORY_USED_BYTES, size)
        for counts in node.counts:
            counts.sample(now_seconds)
    assert node.shared.total(Counter.MEMORY_BYTES_MAX) == 6


@pytest.mark.parametrize("shards", [1, 3])
def test_counts_of_shards_do_not_overlap(shards: int) -> None:
    shared = SharedState(shards, 1)
    for shard in range(shards):
        shared.statistics_words(shard)[-1] = shared.origin_words(shard)[-1] = shard + 1
        shared.statistics_words(shard)[0] = shared.origin_words(shard)[0] = shard + 1
    for shard in range(shards):
        for words in (shared.statistics_words(shard), shared.origin_words(shard)):
            assert (words[0], words[1], words[-1]) == (shard + 1, 0, shard + 1)
