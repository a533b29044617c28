"""The metrics that have a command or an error as their label, summed over all shards."""

from collections.abc import Iterator
from itertools import accumulate

from prometheus_client.core import CounterMetricFamily, HistogramMetricFamily, Metric

from rafter_kv.server.front_end.monitoring.client_statistics import (
    BUCKETS_AT,
    CALLS,
    FAILED,
    MICROSECONDS,
    REJECTED,
    bucket_of,
)
from rafterd.serving.counts import CountReader

_BOUNDS_MICROSECONDS = tuple(1 << power for power in range(6, 25, 2))
"""From 64 µs to 17 s. Each is also a bound of the finer buckets in which the shards count."""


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
