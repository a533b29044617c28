import re
from collections.abc import Callable, Iterable

import pytest
from prometheus_client import CollectorRegistry, Metric, generate_latest
from prometheus_client.openmetrics.parser import text_string_to_metric_families as parse_openmetrics
from prometheus_client.parser import text_string_to_metric_families as parse_text
from prometheus_client.registry import Collector

from rafter_kv.compilation import is_compiled
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.monitoring.client_statistics import CommandCount, bucket_of
from rafterd import __version__
from rafterd.config.loading import load_config
from rafterd.counters import Counter, GroupCounter, PeerCounter
from rafterd.multiraft.counters import CounterId, GroupState
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.counts import ClientCounts
from rafterd.supervisor.health import ShardHealth
from rafterd.supervisor.metrics import Exposition, NodeCollector, collect_client_metrics
from tests.daemon.fakes import lone_hub

OPENMETRICS = "application/openmetrics-text; version=1.0.0"
SHARD_METRICS = [counter for counter in Counter.ALL if counter.help and not counter.join]


def sample_name(counter: CounterId) -> str:
    return f"rafter_{counter.metric}" + "_total" * counter.name.endswith("_TOTAL")


@pytest.fixture
def shared() -> SharedState:
    shared = SharedState(2, 3, (1, 2))
    for shard in range(2):
        for node in (1, 2):
            words = shared.peer_words(shard, node)
            assert words is not None
            for place in PeerCounter.ALL:
                words[place] = 1000 * shard + 100 * node + place
    for shard in range(2):
        for counter in Counter.ALL:
            shared.set_counter(shard, counter, 1_000_000 * (shard + 1) + counter)
    for group in range(4):
        for word in GroupCounter.ALL:
            shared.set_group(group, word, 100 * group + word)
        shared.set_group(group, GroupCounter.STATE, GroupState.SERVING)
        shared.set_route(group, max(group - 1, 0), 7)
    return shared


@pytest.fixture
def exposition(shared: SharedState) -> Exposition:
    overrides = {"node.shards": "2", "cluster.groups": "3"}
    config = load_config(overrides=overrides).config
    shards = [ShardHealth(0, 10, True, True, 0), ShardHealth(1, 11, True, False, 4)]
    return Exposition(NodeCollector(config, shared, lambda: shards))


def samples(
    exposition: Exposition, accept: str = "", parse: Callable[[str], Iterable[Metric]] = parse_text
) -> dict[tuple[str, ...], float]:
    body, _content_type = exposition.render(accept)
    return {
        (sample.name, *sample.labels.values()): sample.value
        for family in parse(body.decode())
        for sample in family.samples
    }


def test_build_info_says_whether_it_is_compiled(exposition: Exposition) -> None:
    body, _ = exposition.render("")
    compiled = "true" if is_compiled() else "false"
    labels = f'compiled="{compiled}",version="{__version__}"'
    assert f"rafter_build_info{{{labels}}} 1.0\n" in body.decode()


def test_shard_metrics_match_the_shared_counters(
    exposition: Exposition, shared: SharedState
) -> None:
    found = samples(exposition)
    for counter in SHARD_METRICS:
        for shard in range(2):
            expected = shared.get(shard, counter) / counter.divisor
            assert found[sample_name(counter), str(shard)] == pytest.approx(expected)
    assert found["rafter_keyspace_hits_total", "0"] == shared.get(0, Counter.KEYSPACE_HITS_TOTAL)


def test_node_metrics_join_the_shards(exposition: Exposition, shared: SharedState) -> None:
    found = samples(exposition)
    assert found["rafter_nodes_down",] == shared.get(0, Counter.NODES_DOWN)
    assert found["rafter_archive_log_bytes",] == shared.total(Counter.ARCHIVE_LOG_BYTES)
    highest = shared.get(1, Counter.MEMORY_LIMIT_PERMILLE)
    assert found["rafter_memory_limit_ratio",] == highest / 1000


def test_peer_metrics_match_the_shared_counters(exposition: Exposition) -> None:
    found = samples(exposition)
    for counter in PeerCounter.ALL:
        expected = (1200 + counter) / counter.divisor
        assert found[sample_name(counter), "2", "1"] == pytest.approx(expected)


def test_group_metrics_match_the_counters_and_the_leader(exposition: Exposition) -> None:
    found = samples(exposition)
    assert [found["rafter_raft_has_leader", str(g)] for g in range(4)] == [0, 0, 1, 1]
    assert [found["rafter_raft_is_leader", str(g)] for g in range(4)] == [0, 0, 1, 0]
    assert found["rafter_raft_term", "0"] == GroupCounter.TERM, "the system group's too"
    assert found["rafter_raft_commit_index", "3"] == 300 + GroupCounter.COMMIT
    assert found["rafter_keys", "2"] == 200 + GroupCounter.KEYS
    assert found["rafter_raft_state", "1"] == GroupState.SERVING


def test_syncs_are_a_summary_in_seconds(exposition: Exposition, shared: SharedState) -> None:
    found = samples(exposition)
    name = "rafter_wal_fsync_duration_seconds"
    assert found[f"{name}_count", "0"] == shared.get(0, Counter.WAL_SYNCS_TOTAL)
    expected = 1 + Counter.WAL_SYNC_MICROSECONDS_TOTAL / 1e6
    assert found[f"{name}_sum", "0"] == pytest.approx(expected, abs=1e-9)


def test_the_supervisors_view_of_its_shards_is_exported(exposition: Exposition) -> None:
    found = samples(exposition)
    assert found["rafter_shard_restarts_total", "1"] == 4
    assert [found["rafter_shard_serving", shard] for shard in "01"] == [1, 0]
    assert found["rafter_node_info", "rafter", "1"] == 1


def test_the_feature_level_is_exported(exposition: Exposition, shared: SharedState) -> None:
    for level in (0, 1):
        shared.set_feature_level(level)
        assert samples(exposition)["rafter_feature_level",] == level


def test_the_format_is_negotiated(exposition: Exposition, shared: SharedState) -> None:
    shared.set_counter(0, Counter.ARCHIVE_NEWEST_MS, 0)  # its age would grow between two scrapes
    assert exposition.render("")[1].startswith("text/plain")
    assert exposition.render(OPENMETRICS)[1].startswith("application/openmetrics-text")
    assert exposition.render(OPENMETRICS)[0].endswith(b"# EOF\n")
    assert samples(exposition, OPENMETRICS, parse_openmetrics) == samples(exposition)


def test_names_follow_the_conventions() -> None:
    counters = (*Counter.ALL, *GroupCounter.ALL, *PeerCounter.ALL)
    names = [f"rafter_{counter.metric}" for counter in counters if counter.help]
    assert len(names) == len(set(names))
    for name in names:
        assert re.fullmatch(r"rafter_[a-z_]+[a-z]", name)
        assert not name.endswith(("_total", "_microseconds", "_milliseconds"))


def test_every_shard_counter_is_exported() -> None:
    exported = {counter for counter in Counter.ALL if counter.help}
    summary = {Counter.WAL_SYNCS_TOTAL, Counter.WAL_SYNC_MICROSECONDS_TOTAL}
    internal = {Counter.HEARTBEAT, Counter.PID, Counter.STATE, Counter.NEEDS_INVITATION}
    # Prometheus takes rates and maxima itself, and reads and writes tell nothing without Redis.
    information = {
        Counter.COMMANDS_PER_SECOND,
        Counter.CLIENT_BYTES_RECEIVED_PER_SECOND,
        Counter.CLIENT_BYTES_SENT_PER_SECOND,
        Counter.CLIENT_READS_TOTAL,
        Counter.CLIENT_WRITES_TOTAL,
        Counter.CPU_SYSTEM_MICROSECONDS_TOTAL,
        Counter.MEMORY_BYTES_MAX,
        Counter.SUPERVISOR_MEMORY_BYTES,
    }
    internal |= {Counter.FORMER_PEER, Counter.HAS_JOINED}
    internal |= {Counter.CLOSED_PORT, Counter.SNAPSHOT_SENDS_UNTIL_MS}
    information |= {Counter.SAVING, Counter.SAVE_FAILED, Counter.SAVED_SECONDS}  # of BGSAVE
    cluster = {Counter.ARCHIVE_NEWEST_MS, Counter.ARCHIVE_DUE_MS}
    cluster |= {Counter.CONDITION, Counter.IS_UNRESPONSIVE}
    internal |= {Counter.MEMORY_DATA_BYTES, Counter.MEMORY_CLAIMED_BYTES}
    internal |= {Counter.MEMORY_TRIMMABLE_BYTES, Counter.MEMORY_STREAMS_BYTES}
    internal |= {Counter.MEMORY_NOEVICT_BYTES}
    internal |= {Counter.MEMORY_LIMIT_BYTES, Counter.DISK_FREE_BYTES, Counter.EVICTS}  # for status
    internal |= {Counter.EVICTS_ANY_KEY, Counter.IS_CUT_OFF, Counter.MEMORY_LASTING_BYTES}
    internal |= {Counter.MEMORY_SAFE_BYTES, Counter.MEMORY_SHARD_SAFE_BYTES}
    internal.add(Counter.LAG_SECONDS)  # the server exports it by group
    by_reason = {Counter.WAIT_MICROSECONDS_TOTAL, Counter.BUSY_REPLIES_TOTAL}
    assert exported | by_reason | cluster | summary | internal | information == set(Counter.ALL)


def test_times_are_a_histogram_by_command() -> None:
    clients = ClientRegistry(10)
    counts = ClientCounts(SharedState(1, 1), 0, clients, lone_hub())
    count = clients.statistics.commands[b"CONFIG|GET"] = CommandCount()
    for microseconds in (10, 100, 300, 1023, 1024, 50_000_000):
        count.calls += 1
        count.microseconds += microseconds
        count.times[bucket_of(microseconds)] += 1
    count.failed = 2
    clients.statistics.errors["ERR"] = 2
    clients.statistics.changes += 1
    counts.publish()

    class Clients(Collector):
        def collect(self):
            return collect_client_metrics(counts)

    registry = CollectorRegistry(auto_describe=False)
    registry.register(Clients())
    lines = generate_latest(registry).decode().splitlines()
    for bound, calls in (("6.4e-05", 1), ("0.000256", 2), ("0.001024", 4), ("0.004096", 5)):
        name = "rafter_command_duration_seconds_bucket"
        assert f'{name}{{command="config|get",le="{bound}"}} {calls}.0' in lines
    assert 'rafter_command_duration_seconds_count{command="config|get"} 6.0' in lines
    assert 'rafter_command_duration_seconds_sum{command="config|get"} 50.002457' in lines
    assert 'rafter_command_failed_total{command="config|get"} 2.0' in lines
    assert 'rafter_errors_total{error="ERR"} 2.0' in lines
