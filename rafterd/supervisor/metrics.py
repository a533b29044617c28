"""The page /metrics: one custom collector of prometheus-client over the shared words.

The shards count; a scrape reads their words. The multiprocess mode of prometheus-client is not
used, as it supports neither custom collectors nor the removal of labels.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Iterator
from itertools import accumulate

from prometheus_client import CollectorRegistry
from prometheus_client.core import (
    CounterMetricFamily,
    GaugeMetricFamily,
    HistogramMetricFamily,
    InfoMetricFamily,
    Metric,
    SummaryMetricFamily,
)
from prometheus_client.exposition import choose_encoder
from prometheus_client.registry import Collector

from rafter_kv.compilation import is_compiled
from rafter_kv.server.front_end.monitoring.client_statistics import (
    BUCKETS_AT,
    CALLS,
    FAILED,
    MICROSECONDS,
    REJECTED,
    bucket_of,
)
from rafter_kv.server.front_end.wait_reasons import LABELS
from rafterd import __version__
from rafterd.config.expiry import TLS_FILES
from rafterd.config.schema import Config
from rafterd.counters import Counter, GroupCounter, PeerCounter, ShardingCounter
from rafterd.multiraft.condition import condition_of
from rafterd.multiraft.counters import CounterTable
from rafterd.multiraft.placement import SYSTEM_GROUP
from rafterd.multiraft.shared import SharedState
from rafterd.serving.status.counts import CountReader
from rafterd.serving.status.guest_list import shared_guests
from rafterd.supervisor.health import ShardHealth

Row = tuple[list[str], memoryview]
"""The values of the labels, and the counters that they stand for."""

_BOUNDS_MICROSECONDS = tuple(1 << power for power in range(6, 25, 2))
"""From 64 µs to 17 s. Each is also a bound of the finer buckets in which the shards count."""


def _declared(table: type[CounterTable], labels: list[str], rows: list[Row]) -> Iterator[Metric]:
    """Yield the metrics that the counters of a table declare."""
    for counter in table.ALL:
        if not counter.help:
            continue
        name, join = f"rafter_{counter.metric}", counter.join
        kind = CounterMetricFamily if counter.name.endswith("_TOTAL") else GaugeMetricFamily
        family = kind(name, counter.help, labels=[] if join else labels)
        samples = [(values, words[counter]) for values, words in rows]
        for values, value in [([], join([value for _, value in samples]))] if join else samples:
            family.add_metric(values, value / counter.divisor)
        yield family


class NodeCollector(Collector):
    """Collects the metrics of a node from the shared words, at each scrape."""

    def __init__(
        self,
        config: Config,
        shared: SharedState,
        shard_health: Callable[[], Iterable[ShardHealth]],
    ) -> None:
        self._config = config
        self._shared = shared
        self._shard_health = shard_health
        self._counts = CountReader(shared, since_reset=False)

    def collect(self) -> Iterator[Metric]:
        cluster, node = self._config.cluster, self._config.node
        build = InfoMetricFamily("rafter_build", "The version, and whether it is compiled.")
        build.add_metric([], {"version": __version__, "compiled": str(is_compiled()).lower()})
        yield build
        identity = InfoMetricFamily("rafter_node", "The cluster name and node ID.")
        identity.add_metric([], {"cluster": cluster.name, "node": str(node.id)})
        yield identity
        level = GaugeMetricFamily(
            "rafter_feature_level", "Feature level of the cluster, as far as this node knows."
        )
        level.add_metric([], self._shared.feature_level)
        yield level
        yield from _declared(ShardingCounter, [], [([], self._shared.sharding_words())])
        yield from self._collect_cluster_health()
        yield self._collect_certificates()
        yield from self._collect_gateways()
        yield from self._collect_shard_health()
        yield from self._collect_shards()
        yield from collect_client_metrics(self._counts)
        yield from self._collect_waits()
        yield from self._collect_groups()
        yield from self._collect_peers()

    def _collect_cluster_health(self) -> Iterator[Metric]:
        yield GaugeMetricFamily(
            "rafter_node_condition",
            "0 if this node is healthy, 1 if it is much slower than its peers, 2 if it is stalled.",
            value=int(condition_of(self._shared)),
        )
        now_ms, newest_ms = time.time() * 1000, self._shared.get(0, Counter.ARCHIVE_NEWEST_MS)
        yield GaugeMetricFamily(
            "rafter_archive_age_seconds",
            "Time since the newest state that an archive can restore; 0 without an archive.",
            value=max(0, now_ms - newest_ms) // 1000 if newest_ms else 0,
        )
        yield GaugeMetricFamily(
            "rafter_archive_late",
            "1 if an archive is older than the --age-max of its archiver.",
            value=int(0 < self._shared.get(0, Counter.ARCHIVE_DUE_MS) < now_ms),
        )

    def _collect_gateways(self) -> Iterator[Metric]:
        guests = shared_guests(self._shared)
        yield GaugeMetricFamily("rafter_gateways", "Connected gateways.", value=len(guests))
        family = InfoMetricFamily("rafter_gateway", "The addresses and version of each gateway.")
        clients = GaugeMetricFamily(
            "rafter_gateway_clients", "Client connections open at a gateway.", labels=["gateway"]
        )
        saturated = GaugeMetricFamily(
            "rafter_gateway_saturated", "rafter_shard_saturated of a gateway.", labels=["gateway"]
        )
        for each in guests:
            labels = {"host": each.host, "client": each.client, "version": each.version}
            family.add_metric([], {"gateway": str(each.id), **labels})
            clients.add_metric([str(each.id)], each.clients)
            saturated.add_metric([str(each.id)], each.saturated)
        yield from (family, clients, saturated)

    def _collect_certificates(self) -> Metric:
        family = GaugeMetricFamily(
            "rafter_certificate_expiry_timestamp_seconds",
            "Unix time at which a loaded TLS certificate expires.",
            labels=["setting"],
        )
        for key, seconds in zip(TLS_FILES, self._shared.certificate_words().tolist(), strict=True):
            if seconds:
                family.add_metric([key], seconds)
        return family

    def _collect_shard_health(self) -> Iterator[Metric]:
        serving = GaugeMetricFamily(
            "rafter_shard_serving", "1 if the shard serves.", labels=["shard"]
        )
        restarts = CounterMetricFamily(
            "rafter_shard_restarts", "Restarts of the shard by its supervisor.", labels=["shard"]
        )
        for shard in self._shard_health():
            serving.add_metric([str(shard.shard)], int(shard.is_serving))
            restarts.add_metric([str(shard.shard)], shard.restarts)
        yield serving
        yield restarts

    def _collect_shards(self) -> Iterator[Metric]:
        rows = [([str(at)], self._shared.counter_words(at)) for at in range(self._shared.shards)]
        yield from _declared(Counter, ["shard"], rows)
        syncs = SummaryMetricFamily(
            "rafter_wal_fsync_duration_seconds", "Syncs of the WAL.", labels=["shard"]
        )
        for labels, words in rows:
            seconds = words[Counter.WAL_SYNC_MICROSECONDS_TOTAL] / 1e6
            syncs.add_metric(labels, words[Counter.WAL_SYNCS_TOTAL], seconds)
        yield syncs

    def _collect_waits(self) -> Iterator[Metric]:
        waits = CounterMetricFamily(
            "rafter_client_wait_seconds",
            "Time that connections have waited, from samples. Its rate is the number that wait.",
            labels=["reason"],
        )
        refusals = CounterMetricFamily(
            "rafter_busy_replies", "Commands refused with -BUSY.", labels=["reason"]
        )
        shards = [self._shared.counter_words(at) for at in range(self._shared.shards)]
        for at, label in enumerate(LABELS):
            microseconds = sum(words[Counter.WAIT_MICROSECONDS_TOTAL + at] for words in shards)
            waits.add_metric([label], microseconds / 1e6)
            count = sum(words[Counter.BUSY_REPLIES_TOTAL + at] for words in shards)
            refusals.add_metric([label], count)
        yield waits
        yield refusals

    def _collect_groups(self) -> Iterator[Metric]:
        has_leader = GaugeMetricFamily(
            "rafter_raft_has_leader", "1 if the replica knows a leader.", labels=["group"]
        )
        is_leader = GaugeMetricFamily(
            "rafter_raft_is_leader", "1 if the replica is the leader.", labels=["group"]
        )
        groups = [(group, str(group)) for group in (SYSTEM_GROUP, *self._shared.local_groups())]
        for group, label in groups:
            leader, _term = self._shared.route(group)
            has_leader.add_metric([label], int(leader != 0))
            is_leader.add_metric([label], int(leader == self._config.node.id))
        yield has_leader
        yield is_leader
        rows = [([label], self._shared.group_words(group)) for group, label in groups]
        yield from _declared(GroupCounter, ["group"], rows)

    def _collect_peers(self) -> Iterator[Metric]:
        shared = self._shared
        rows = [
            ([str(shard), str(node)], words)
            for shard in range(shared.shards)
            for node in shared.nodes
            if (words := shared.peer_words(shard, node)) is not None
        ]
        return _declared(PeerCounter, ["shard", "node"], rows)


class Exposition:
    """The text of all metrics of a node."""

    def __init__(self, collector: Collector) -> None:
        self._registry = CollectorRegistry(auto_describe=False)
        self._registry.register(collector)

    def render(self, accept: str) -> tuple[bytes, str]:
        """Return (body, content type) in the format that an Accept header asks for."""
        encode, content_type = choose_encoder(accept)
        return encode(self._registry), content_type


def collect_client_metrics(counts: CountReader) -> Iterator[Metric]:
    """Yield the metrics of all commands and errors that have occurred."""
    durations = HistogramMetricFamily(
        "rafter_command_duration_seconds",
        "Time from the arrival of a command to its reply.",
        labels=["command"],
    )
    rejected = CounterMetricFamily(
        "rafter_command_rejected", "Commands refused before execution.", labels=["command"]
    )
    failed = CounterMetricFamily(
        "rafter_command_failed", "Commands that returned an error during execution.",
        labels=["command"],
    )  # fmt: skip
    for name, row in sorted(counts.commands().items()):
        calls_until = [0, *accumulate(row[BUCKETS_AT:])]
        buckets = [
            (f"{bound / 1_000_000:g}", float(calls_until[bucket_of(bound)]))
            for bound in _BOUNDS_MICROSECONDS
        ]
        buckets.append(("+Inf", float(row[CALLS])))
        durations.add_metric([name], buckets, row[MICROSECONDS] / 1_000_000)
        rejected.add_metric([name], row[REJECTED])
        failed.add_metric([name], row[FAILED])
    yield from (durations, rejected, failed)
    errors = CounterMetricFamily("rafter_errors", "Error replies, by error code.", labels=["error"])
    for name, count in sorted(counts.errors().items()):
        errors.add_metric([name], count)
    yield errors
