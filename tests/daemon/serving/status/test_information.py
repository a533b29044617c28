"""The fields of INFO, from shared memory that the test fills."""

from __future__ import annotations

from pathlib import Path

import pytest

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.client_statistics import CommandCount, bucket_of
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.counts import ClientCounts
from rafterd.serving.status.information import node_information
from tests.daemon.fakes import lone_hub
from tests.daemon.shard_kit import make_config


class Bench:
    def __init__(self, directory: Path) -> None:
        self.config = make_config(directory, shards=2, groups=2)
        self.shared = SharedState(2, 2)
        self.clients = ClientRegistry(10)
        self.counts = ClientCounts(self.shared, 0, self.clients, lone_hub())

    def section(self, title: str) -> dict[str, object]:
        self.counts.publish()
        return dict(node_information(self.config, self.shared, 0, self.counts)[title])


@pytest.fixture
def bench(tmp_path: Path) -> Bench:
    return Bench(tmp_path)


def test_the_feature_level_is_reported(bench: Bench) -> None:
    assert bench.section("Raft")["feature_level"] == 0
    bench.shared.set_feature_level(1)
    assert bench.section("Raft")["feature_level"] == 1


def test_command_and_error_statistics_have_the_format_of_redis(bench: Bench) -> None:
    count, refused = CommandCount(), CommandCount()
    count.calls, count.ticks, count.rejected, count.failed = 200, 201_000, 3, 4
    count.times[bucket_of(63)] = 198
    count.times[bucket_of(1000)] = 2
    refused.rejected = 1
    statistics = bench.clients.statistics
    statistics.commands = {b"GET": count, b"CLIENT|ID": refused}
    statistics.errors = {"ERR": 4, "CLUSTERDOWN": 4}
    statistics.changes = 1
    assert bench.section("Commandstats") == {
        "cmdstat_client|id": "calls=0,usec=0,usec_per_call=0.00,rejected_calls=1,failed_calls=0",
        "cmdstat_get": (
            "calls=200,usec=20100,usec_per_call=100.50,rejected_calls=3,failed_calls=4"
        ),
    }
    assert bench.section("Errorstats") == {
        "errorstat_CLUSTERDOWN": "count=4",
        "errorstat_ERR": "count=4",
    }
    assert bench.section("Latencystats") == {
        "latency_percentiles_usec_get": "p50=64.000,p99=64.000,p99.9=1024.000"
    }
    assert bench.section("Stats")["total_error_replies"] == 8


def test_rates_are_in_kilobytes_and_times_in_seconds(bench: Bench) -> None:
    for shard in (0, 1):
        bench.shared.set_counter(shard, Counter.CLIENT_BYTES_SENT_PER_SECOND, 1024)
        bench.shared.set_counter(shard, Counter.CPU_MICROSECONDS_TOTAL, 3_000_000)
        bench.shared.set_counter(shard, Counter.CPU_SYSTEM_MICROSECONDS_TOTAL, 1_000_000)
    assert bench.section("Stats")["instantaneous_output_kbps"] == "2.00"
    assert bench.section("CPU") == {"used_cpu_sys": "2.000000", "used_cpu_user": "4.000000"}


@pytest.mark.parametrize(
    ("size", "text"),
    [(0, "0B"), (1023, "1023B"), (1536, "1.50K"), (5 << 20, "5.00M"), (3 << 40, "3.00T")],
)
def test_sizes_are_written_for_people_too(bench: Bench, size: int, text: str) -> None:
    bench.shared.set_counter(1, Counter.MEMORY_USED_BYTES, size)
    memory = bench.section("Memory")
    assert (memory["used_memory"], memory["used_memory_human"]) == (size, text)


def test_the_identity_is_that_of_the_node(bench: Bench) -> None:
    server = bench.section("Server")
    assert server["process_id"] == bench.shared.process_id
    assert len(str(server["run_id"])) == 40
    assert bench.section("Clients")["maxclients"] == 2 * bench.config.client.connections_max
