"""Builds the fields of INFO, with the names and formats that monitoring tools for Redis read.

The figures are sums over all shards of the node, so every shard gives the same answer. A field
that only shows one counter is part of its declaration: see `rafterd.counters`.
"""

import time
from bisect import bisect_left
from collections.abc import Mapping, Sequence
from itertools import accumulate
from typing import Final

from rafter_kv.data.machine.stopwatch import TICKS_PER_MICROSECOND
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.server.front_end.monitoring.client_statistics import (
    BUCKETS_AT,
    CALLS,
    EXECUTION_TICKS,
    FAILED,
    REJECTED,
    bucket_end,
)
from rafterd.config.schema import Config
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.counters import GroupState
from rafterd.multiraft.shared import TERM_BITS, SharedState
from rafterd.resident_memory import node_resident_bytes
from rafterd.serving.backups.saves import save_information
from rafterd.serving.status.counts import CountReader, used_bytes

_PERCENTILES: Final = (50, 99, 99.9)
_KEYS_AT: Final[int] = int(GroupCounter.KEYS_OF_DATABASE)
_EXPIRES_AT: Final[int] = int(GroupCounter.EXPIRES_OF_DATABASE)
_DECLARED: Final = [
    (int(counter), title, field, title == "Stats" and counter.name.endswith("_TOTAL"))
    for counter in Counter.ALL
    if counter.info
    for title, _, field in [counter.info.partition(".")]
]
"""Each counter with its section, its field, and whether CONFIG RESETSTAT resets it."""


def node_information(
    config: Config,
    shared: SharedState,
    shard: int,
    counts: CountReader,
    groups: Sequence[int] | None = None,
    *,
    with_commands: bool = True,
) -> Mapping[str, Mapping[str, object]]:
    """Return the fields of INFO by section, for a client of `shard`.

    Keys are counted in `groups`, or in all groups with a replica on this node.
    """
    errors, totals = counts.errors(), shared.totals()
    local_groups = shared.local_groups()
    rows = sorted(counts.commands().items()) if with_commands else []
    sections: dict[str, dict[str, object]] = {
        "Server": _server(config, shared),
        "Clients": {"maxclients": config.client.connections_max * shared.shards},
        "Memory": _memory(config, shared, shard, totals),
        "Persistence": save_information(shared),
        "Stats": {
            "instantaneous_input_kbps": _kilobytes(
                totals[Counter.CLIENT_BYTES_RECEIVED_PER_SECOND]
            ),
            "instantaneous_output_kbps": _kilobytes(totals[Counter.CLIENT_BYTES_SENT_PER_SECOND]),
            "total_error_replies": sum(errors.values()),
        },
        "CPU": _processor_seconds(totals),
        "Commandstats": {f"cmdstat_{name}": _command_text(row) for name, row in rows},
        "Errorstats": {
            f"errorstat_{name}": f"count={count}" for name, count in sorted(errors.items())
        },
        "Latencystats": {
            f"latency_percentiles_usec_{name}": _latency_text(row)
            for name, row in rows
            if row[CALLS]
        },
        "Search": {},
        "Raft": _raft(config, shared, shard, local_groups),
        "Keyspace": _keyspace(shared, local_groups if groups is None else groups),
    }
    since_reset = counts.totals()
    for counter, title, field, is_reset in _DECLARED:
        sections[title][field] = (since_reset if is_reset else totals)[counter]
    return sections


def _server(config: Config, shared: SharedState) -> dict[str, object]:
    uptime_seconds = int(time.monotonic() - shared.started_seconds)
    return {
        "process_id": shared.process_id,
        "run_id": shared.run_id,
        "tcp_port": config.client.port,
        "uptime_in_seconds": uptime_seconds,
        "uptime_in_days": uptime_seconds // 86400,
    }


def _memory(
    config: Config, shared: SharedState, shard: int, totals: list[int]
) -> dict[str, object]:
    resident_bytes = node_resident_bytes(shared)
    total_bytes, client_bytes = used_bytes(shared), totals[Counter.MEMORY_CLIENTS_BYTES]
    tracking_bytes = totals[Counter.TRACKING_BYTES]
    peak_bytes = max(total_bytes, totals[Counter.MEMORY_BYTES_MAX])
    bytes_max = shared.maxmemory_bytes(config.node.maxmemory_bytes)
    return {
        "used_memory": total_bytes,
        "used_memory_human": _human(total_bytes),
        "used_memory_rss": resident_bytes,
        "used_memory_rss_human": _human(resident_bytes),
        "used_memory_peak": peak_bytes,
        "used_memory_peak_human": _human(peak_bytes),
        "maxmemory": bytes_max,
        "maxmemory_human": _human(bytes_max),
        "maxmemory_clients": shared.get(shard, Counter.CLIENT_BUDGET_BYTES),
        "mem_clients_normal": max(0, client_bytes - tracking_bytes),
    }


def _human(size_bytes: int) -> str:
    """Return a size in the format of Redis for humans, such as 1.50M."""
    power = min((size_bytes.bit_length() - 1) // 10, 4)
    return f"{size_bytes / 1024**power:.2f}{'BKMGT'[power]}" if power > 0 else f"{size_bytes}B"


def _kilobytes(size_bytes: int) -> str:
    return f"{size_bytes / 1024:.2f}"


def _processor_seconds(totals: list[int]) -> dict[str, object]:
    system = totals[Counter.CPU_SYSTEM_MICROSECONDS_TOTAL]
    user = max(0, totals[Counter.CPU_MICROSECONDS_TOTAL] - system)
    return {
        "used_cpu_sys": f"{system / 1_000_000:.6f}",
        "used_cpu_user": f"{user / 1_000_000:.6f}",
    }


def _command_text(row: list[int]) -> str:
    calls, microseconds = row[CALLS], row[EXECUTION_TICKS] // TICKS_PER_MICROSECOND
    return (
        f"calls={calls},usec={microseconds},usec_per_call={microseconds / max(calls, 1):.2f},"
        f"rejected_calls={row[REJECTED]},failed_calls={row[FAILED]}"
    )


def _latency_text(row: list[int]) -> str:
    calls_until = list(accumulate(row[BUCKETS_AT:]))
    return ",".join(
        f"p{percentile}={bucket_end(bisect_left(calls_until, row[CALLS] * percentile / 100)):.3f}"
        for percentile in _PERCENTILES
    )


def _raft(
    config: Config, shared: SharedState, shard: int, local_groups: list[int]
) -> dict[str, object]:
    routes, states = shared.of_groups(GroupCounter.ROUTE), shared.of_groups(GroupCounter.STATE)
    return {
        "node_id": config.node.id,
        "cluster_name": config.cluster.name,
        "cluster_id": f"{config.cluster_id:016x}",
        "shard": shard,
        "shards": shared.shards,
        "nodes": len(config.nodes),
        "feature_level": shared.feature_level,
        "groups": shared.groups,
        "groups_local": len(local_groups),
        "groups_serving": sum(states[group] == GroupState.SERVING for group in local_groups),
        "groups_led": sum(routes[group] >> TERM_BITS == config.node.id for group in local_groups),
    }


def _keyspace(shared: SharedState, groups: Sequence[int]) -> dict[str, object]:
    keys, expires = [0] * DATABASES, [0] * DATABASES
    for group in groups:
        words: list[int] = shared.group_words(group).tolist()
        for number in range(DATABASES):
            keys[number] += words[_KEYS_AT + number]
            expires[number] += words[_EXPIRES_AT + number]
    return {
        f"db{number}": f"keys={keys[number]},expires={expires[number]},avg_ttl=0"
        for number in range(DATABASES)
        if keys[number]
    }
