"""Generates docs/reference/metrics.md from the collector that serves /metrics."""

from collections.abc import Iterator

from rafterd.config.loading import load_config
from rafterd.multiraft.shared import SharedState
from rafterd.supervisor.health import ShardHealth
from rafterd.supervisor.metrics import NodeCollector
from tools.manual.markup import table

HEAD = """\
# Metrics

Each node serves `/metrics` on its HTTP port, in the Prometheus text format or OpenMetrics. See
[monitoring](../guides/monitoring.md) for alerts and the dashboard. Names that end in `_total` are
counters. The others are gauges, unless a type is given.
"""
SECTIONS = {
    (): "Node and cluster\n\nAll nodes report the same resharding metrics, so do not sum them.",
    None: "Commands and errors\n\nLabel: `command`, or `error` for `rafter_errors_total`. "
    "Error codes that scripts define count as `OTHER`.",
    ("reason",): "Waits\n\nLabel: `reason`, from [this list](wait-reasons.md).",
    ("setting",): "Certificates\n\nLabel: `setting`, such as `peer.tls_ca`, for each file in use.",
    ("group",): "Groups\n\nLabel: `group`, for each local replica. Group 0 is the cluster map.",
    ("shard",): "Shards\n\nLabel: `shard`.",
    ("shard", "node"): "Peer links\n\nLabels: `shard` (local) and `node` (the peer).",
}
"""By label names. None is for metrics that have no samples until a client sends a command."""
SUFFIXES = {"counter": "_total", "info": "_info"}


def page() -> Iterator[str]:
    """Yield the parts of the page."""
    config = load_config(overrides={"node.shards": "1"}).config
    shards = [ShardHealth(0, 1, is_alive=True, is_serving=True, restarts=0)]
    shared = SharedState(1, 1, (1, 2))
    shared.certificate_words()[0] = 1
    collector = NodeCollector(config, shared, lambda: shards)
    rows: dict[tuple[str, ...] | None, list[tuple[str, str]]] = {labels: [] for labels in SECTIONS}
    for metric in sorted(collector.collect(), key=lambda metric: metric.name):
        labels = tuple(metric.samples[0].labels) if metric.samples else None
        name = f"`{metric.name}{SUFFIXES.get(metric.type, '')}`"
        if metric.type not in {"counter", "gauge"}:
            name += f" ({metric.type})"
        rows[() if metric.type == "info" else labels].append((name, metric.documentation))
    yield HEAD
    for labels, text in SECTIONS.items():
        yield f"## {text}\n"
        yield table("Metric | Description", rows[labels])
