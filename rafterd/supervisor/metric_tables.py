"""Metrics backed by one shared-memory counter each: name, counter, help text and scale.

Names have the prefix rafter_ and base units, and follow those of etcd. The label `group` is kept
for facts that have no meaning for a shard or a node.
"""

from __future__ import annotations

from typing import NamedTuple

from rafterd.multiraft.counters import (
    Counter,
    GroupCounter,
    GroupState,
    PeerCounter,
    ShardingCounter,
)

MICROSECONDS = 1e-6


class ShardMetric(NamedTuple):
    """A metric with the label `shard`, from one counter per shard."""

    name: str
    counter: Counter
    documentation: str
    scale: float = 1


class PeerMetric(NamedTuple):
    """A metric with the labels `shard` and `node`, from one counter per shard and node."""

    name: str
    word: PeerCounter
    documentation: str
    scale: float = 1


class GroupMetric(NamedTuple):
    """A gauge with the label `group`, from one counter per group."""

    name: str
    word: GroupCounter
    documentation: str


SHARD_COUNTERS = (
    ShardMetric("rafter_connections", Counter.CONNECTIONS_TOTAL, "Client connections accepted."),
    ShardMetric("rafter_commands", Counter.COMMANDS_TOTAL, "Commands received from clients."),
    ShardMetric("rafter_reads", Counter.READS_TOTAL, "Read commands executed for groups."),
    ShardMetric("rafter_writes", Counter.WRITES_TOTAL, "Write commands executed for groups."),
    ShardMetric("rafter_rejected", Counter.REJECTED_TOTAL, "Commands and connections refused."),
    ShardMetric(
        "rafter_protocol_errors",
        Counter.PROTOCOL_ERRORS_TOTAL,
        "Client connections closed for malformed requests.",
    ),
    ShardMetric(
        "rafter_forwarded", Counter.FORWARDED_TOTAL, "Commands sent to another shard or node."
    ),
    ShardMetric(
        "rafter_follower_reads",
        Counter.FOLLOWER_READS_TOTAL,
        "Read commands answered by a follower on this shard.",
    ),
    ShardMetric(
        "rafter_timeouts",
        Counter.TIMEOUTS_TOTAL,
        "Commands answered with -TIMEOUT: their outcome is unknown to the client.",
    ),
    ShardMetric(
        "rafter_client_received_bytes",
        Counter.CLIENT_BYTES_RECEIVED_TOTAL,
        "Bytes received from clients.",
    ),
    ShardMetric(
        "rafter_client_sent_bytes", Counter.CLIENT_BYTES_SENT_TOTAL, "Bytes sent to clients."
    ),
    ShardMetric(
        "rafter_messages_dropped",
        Counter.MESSAGES_DROPPED_TOTAL,
        "Pub/Sub messages dropped because a link or the backlog of a shard was full.",
    ),
    ShardMetric(
        "rafter_subscribers_cut",
        Counter.SUBSCRIBERS_CUT_TOTAL,
        "Subscribers disconnected for reading too slowly.",
    ),
    ShardMetric(
        "rafter_clients_evicted",
        Counter.CLIENTS_EVICTED_TOTAL,
        "Clients disconnected because the client memory budget was exceeded.",
    ),
    ShardMetric(
        "rafter_replies_dropped",
        Counter.REPLIES_DROPPED_TOTAL,
        "Large replies that found no client memory. The read was repeated or refused.",
    ),
    ShardMetric(
        "rafter_keyspace_hits",
        Counter.KEYSPACE_HITS_TOTAL,
        "Successful key lookups in groups led here.",
    ),
    ShardMetric(
        "rafter_keyspace_misses",
        Counter.KEYSPACE_MISSES_TOTAL,
        "Failed key lookups in groups led here.",
    ),
    ShardMetric(
        "rafter_expired_keys",
        Counter.EXPIRED_KEYS_TOTAL,
        "Keys expired in groups led here.",
    ),
    ShardMetric(
        "rafter_evicted_keys", Counter.EVICTED_KEYS_TOTAL, "Keys evicted from groups led here."
    ),
    ShardMetric("rafter_raft_rounds", Counter.ROUNDS_TOTAL, "Raft engine rounds that had work."),
    ShardMetric(
        "rafter_raft_proposals", Counter.PROPOSALS_TOTAL, "Entries proposed on leaders here."
    ),
    ShardMetric(
        "rafter_raft_proposals_failed",
        Counter.PROPOSALS_DROPPED_TOTAL,
        "Proposals refused by the raft core.",
    ),
    ShardMetric("rafter_raft_proposals_applied", Counter.ENTRIES_APPLIED_TOTAL, "Entries applied."),
    ShardMetric("rafter_raft_leader_changes", Counter.LEADER_CHANGES_TOTAL, "Leader changes seen."),
    ShardMetric(
        "rafter_raft_leaders_lost",
        Counter.LEADERS_LOST_TOTAL,
        "Elections won after a leader failed; leadership transfers do not count.",
    ),
    ShardMetric(
        "rafter_raft_read_index_rounds",
        Counter.READ_INDEX_ROUNDS_TOTAL,
        "ReadIndex quorum rounds.",
    ),
    ShardMetric("rafter_wal_bytes", Counter.WAL_BYTES_TOTAL, "Bytes appended to the WAL."),
    ShardMetric(
        "rafter_wal_copied_bytes",
        Counter.WAL_COPIED_BYTES_TOTAL,
        "Bytes of live entries rewritten to free old WAL segments.",
    ),
    ShardMetric(
        "rafter_peer_frames_sent", Counter.PEER_FRAMES_SENT_TOTAL, "Frames sent to other nodes."
    ),
    ShardMetric(
        "rafter_peer_sent_bytes", Counter.PEER_BYTES_SENT_TOTAL, "Bytes sent to other nodes."
    ),
    ShardMetric(
        "rafter_peer_frames_received",
        Counter.PEER_FRAMES_RECEIVED_TOTAL,
        "Frames received from other nodes.",
    ),
    ShardMetric(
        "rafter_peer_received_bytes",
        Counter.PEER_BYTES_RECEIVED_TOTAL,
        "Bytes received from other nodes.",
    ),
    ShardMetric(
        "rafter_peer_dropped",
        Counter.PEER_DROPPED_TOTAL,
        "Raft messages dropped because a link was down or full.",
    ),
    ShardMetric(
        "rafter_peer_handshakes_refused",
        Counter.HANDSHAKES_REFUSED_TOTAL,
        "Peer connections refused for a wrong cluster, node or version.",
    ),
    ShardMetric(
        "rafter_peer_tls_refused",
        Counter.TLS_REFUSED_TOTAL,
        "Peer connections, incoming or outgoing, that failed with a TLS error.",
    ),
    ShardMetric(
        "rafter_peer_idle",
        Counter.PEER_IDLE_TOTAL,
        "Peer connections closed after peer.idle_seconds without traffic.",
    ),
    ShardMetric(
        "rafter_client_tls_refused",
        Counter.CLIENT_TLS_REFUSED_TOTAL,
        "Client connections that failed with a TLS error.",
    ),
    ShardMetric("rafter_checks", Counter.CHECKS_TOTAL, "Integrity checks completed."),
    ShardMetric(
        "rafter_checks_failed", Counter.CHECKS_FAILED_TOTAL, "Integrity checks that found a fault."
    ),
    ShardMetric(
        "rafter_checksum_failures",
        Counter.CHECKSUM_FAILURES_TOTAL,
        "Damaged logs and snapshots that integrity checks found.",
    ),
    ShardMetric("rafter_snapshots_taken", Counter.SNAPSHOTS_TAKEN_TOTAL, "Snapshots taken."),
    ShardMetric(
        "rafter_snapshots_failed",
        Counter.SNAPSHOTS_FAILED_TOTAL,
        "Failed attempts to take a snapshot.",
    ),
    ShardMetric(
        "rafter_snapshots_sent", Counter.SNAPSHOTS_SENT_TOTAL, "Snapshots delivered to followers."
    ),
    ShardMetric(
        "rafter_snapshots_unsent",
        Counter.SNAPSHOTS_UNSENT_TOTAL,
        "Failed outgoing snapshot transfers.",
    ),
    ShardMetric(
        "rafter_snapshots_received",
        Counter.SNAPSHOTS_RECEIVED_TOTAL,
        "Complete snapshots received from leaders.",
    ),
    ShardMetric(
        "rafter_snapshots_installed",
        Counter.SNAPSHOTS_INSTALLED_TOTAL,
        "Received snapshots that replaced a replica's log and state.",
    ),
    ShardMetric(
        "rafter_snapshot_sent_bytes",
        Counter.SNAPSHOT_BYTES_SENT_TOTAL,
        "Bytes of snapshots sent to other nodes.",
    ),
    ShardMetric(
        "rafter_snapshot_received_bytes",
        Counter.SNAPSHOT_BYTES_RECEIVED_TOTAL,
        "Bytes of snapshots received from other nodes.",
    ),
    ShardMetric(
        "rafter_cpu_seconds",
        Counter.CPU_MICROSECONDS_TOTAL,
        "CPU time of the shard process.",
        MICROSECONDS,
    ),
    ShardMetric("rafter_repairs", Counter.REPAIRS_TOTAL, "Replicas rebuilt from peers."),
)

SHARD_GAUGES = (
    ShardMetric("rafter_clients", Counter.CLIENTS, "Client connections open."),
    ShardMetric(
        "rafter_clients_blocked", Counter.CLIENTS_BLOCKED, "Clients in a blocking command."
    ),
    ShardMetric("rafter_unsaved_entries", Counter.UNSAVED_ENTRIES, "Log entries in no snapshot."),
    ShardMetric("rafter_blocking_keys", Counter.BLOCKING_KEYS, "Keys with blocked clients."),
    ShardMetric(
        "rafter_tracking_clients", Counter.TRACKING_CLIENTS, "Clients with CLIENT TRACKING on."
    ),
    ShardMetric(
        "rafter_transactions",
        Counter.TRANSACTIONS,
        "Cross-group transactions in flight for this shard's clients.",
    ),
    ShardMetric(
        "rafter_transactions_holding",
        Counter.TRANSACTIONS_HOLDING,
        "Transactions that hold locks in groups led here.",
    ),
    ShardMetric(
        "rafter_waiting_for_keys",
        Counter.WAITING_FOR_KEYS,
        "Batches that wait for locked keys in groups led here.",
    ),
    ShardMetric(
        "rafter_keyed_commands_per_second",
        Counter.KEYED_PER_SECOND,
        "Recent commands on keys, also in transactions and scripts; estimated from samples.",
    ),
    ShardMetric(
        "rafter_cross_group_commands_per_second",
        Counter.CROSS_GROUP_PER_SECOND,
        "Recent commands in cross-group operations; estimated from samples.",
    ),
    ShardMetric(
        "rafter_settings_version",
        Counter.SETTINGS_VERSION,
        "Applied version of users and settings.",
    ),
    ShardMetric("rafter_monitors", Counter.MONITORS, "Clients in MONITOR mode."),
    ShardMetric("rafter_channels", Counter.CHANNELS, "Channels with subscribers."),
    ShardMetric("rafter_patterns", Counter.PATTERNS, "Channel patterns with subscribers."),
    ShardMetric(
        "rafter_shard_channels", Counter.SHARD_CHANNELS, "Shard channels with subscribers."
    ),
    ShardMetric(
        "rafter_raft_proposals_pending",
        Counter.PROPOSALS_PENDING,
        "Proposals in flight.",
    ),
    ShardMetric("rafter_wal_segments", Counter.WAL_SEGMENTS, "Segment files of the WAL."),
    ShardMetric("rafter_wal_disk_bytes", Counter.WAL_DISK_BYTES, "Size of the WAL on disk."),
    ShardMetric(
        "rafter_wal_live_bytes", Counter.WAL_LIVE_BYTES, "Bytes of WAL records still needed."
    ),
    ShardMetric(
        "rafter_wal_oldest_group",
        Counter.WAL_OLDEST_GROUP,
        "A group that needs the oldest segment, 0 if none does.",
    ),
    ShardMetric(
        "rafter_wal_disk_full",
        Counter.WAL_IS_DISK_FULL,
        "1 while there is no space for another segment, and writes are refused.",
    ),
    ShardMetric(
        "rafter_snapshot_transfers",
        Counter.SNAPSHOT_TRANSFERS,
        "Incoming and outgoing snapshot transfers, active or queued.",
    ),
    ShardMetric(
        "rafter_groups_asleep",
        Counter.GROUPS_ASLEEP,
        "Idle groups that have stopped their heartbeats.",
    ),
    ShardMetric(
        "rafter_repairs_pending",
        Counter.REPAIRS_PENDING,
        "Replicas that are damaged or being rebuilt.",
    ),
    ShardMetric(
        "rafter_repairs_blocked",
        Counter.REPAIRS_BLOCKED,
        "Damaged replicas that cannot be rebuilt; the log says why.",
    ),
    ShardMetric(
        "rafter_integrity_alarms",
        Counter.INTEGRITY_ALARMS,
        "Groups here that failed a check and have no healthy majority to rebuild from.",
    ),
    ShardMetric("rafter_sessions", Counter.SESSIONS, "Sessions held by state machines."),
    ShardMetric("rafter_peer_links_up", Counter.PEER_LINKS_UP, "Links to other nodes that are up."),
    ShardMetric("rafter_memory_bytes", Counter.MEMORY_BYTES, "Resident memory of the process."),
    ShardMetric(
        "rafter_memory_growth_bytes",
        Counter.MEMORY_GROWTH_BYTES,
        "Memory growth of the process since startup, excluding mapped files.",
    ),
    ShardMetric(
        "rafter_memory_used_bytes",
        Counter.MEMORY_USED_BYTES,
        "Memory in use, without that of clients; node.maxmemory limits the sum over all shards.",
    ),
    ShardMetric(
        "rafter_client_memory_bytes",
        Counter.MEMORY_CLIENTS_BYTES,
        "Memory for requests, replies, transactions, subscriptions and tracked keys.",
    ),
    ShardMetric(
        "rafter_client_memory_limit_bytes",
        Counter.CLIENT_BUDGET_BYTES,
        "Limit on the sum of rafter_client_memory_bytes over all shards.",
    ),
    ShardMetric(
        "rafter_tracked_keys", Counter.TRACKED_KEYS, "Keys tracked for client-side caching."
    ),
    ShardMetric(
        "rafter_tracked_items", Counter.TRACKED_ITEMS, "Pairs of a tracked key and a client."
    ),
    ShardMetric(
        "rafter_tracking_bytes",
        Counter.TRACKING_BYTES,
        "The part of rafter_client_memory_bytes for tracked keys.",
    ),
    ShardMetric(
        "rafter_wal_tail_bytes",
        Counter.WAL_TAIL_BYTES,
        "Memory used to cache recent log entries.",
    ),
    ShardMetric(
        "rafter_event_loop_lag_seconds",
        Counter.LOOP_LAG_MICROSECONDS_MAX,
        "Longest recent delay of the event loop.",
        MICROSECONDS,
    ),
)

GROUP_GAUGES = (
    GroupMetric("rafter_raft_term", GroupCounter.TERM, "Term of the replica."),
    GroupMetric("rafter_raft_commit_index", GroupCounter.COMMIT, "Commit index of the replica."),
    GroupMetric("rafter_raft_applied_index", GroupCounter.APPLIED, "Applied index of the replica."),
    GroupMetric("rafter_keys", GroupCounter.KEYS, "Keys in the replica."),
    GroupMetric(
        "rafter_raft_state",
        GroupCounter.STATE,
        "State of the replica: "
        + ", ".join(f"{state} {state.name.lower()}" for state in GroupState),
    ),
)

PEER_COUNTERS = (
    PeerMetric("rafter_link_frames_sent", PeerCounter.FRAMES_SENT_TOTAL, "Frames sent to a node."),
    PeerMetric("rafter_link_sent_bytes", PeerCounter.BYTES_SENT_TOTAL, "Bytes sent to a node."),
    PeerMetric(
        "rafter_link_frames_received",
        PeerCounter.FRAMES_RECEIVED_TOTAL,
        "Frames received from a node.",
    ),
    PeerMetric(
        "rafter_link_received_bytes",
        PeerCounter.BYTES_RECEIVED_TOTAL,
        "Bytes received from a node.",
    ),
    PeerMetric(
        "rafter_link_refused",
        PeerCounter.REFUSED_TOTAL,
        "Messages for a node refused because the link was down or full.",
    ),
)

PEER_GAUGES = (
    PeerMetric("rafter_links_up", PeerCounter.LINKS_UP, "Open links to a node's shards."),
    PeerMetric("rafter_link_pending_bytes", PeerCounter.PENDING_BYTES, "Bytes queued for a node."),
    PeerMetric(
        "rafter_link_round_trip_seconds",
        PeerCounter.ROUND_TRIP_MICROSECONDS,
        "Highest TCP round-trip time of the links to a node; 0 if unknown.",
        MICROSECONDS,
    ),
)

SHARDING_METRICS = {
    ShardingCounter.EPOCH: ("rafter_slot_table_epoch", "Version of the slot table."),
    ShardingCounter.ACTIVE_GROUPS: ("rafter_groups_with_slots", "Groups that own slots."),
    ShardingCounter.IS_AUTOMATIC: ("rafter_sharding_automatic", "1 if sharding is automatic."),
    ShardingCounter.IS_RUNNING: ("rafter_resharding", "1 while slots are moving."),
    ShardingCounter.COMPLETED_TOTAL: ("rafter_migrations_completed", "Completed slot migrations."),
    ShardingCounter.ABORTED_TOTAL: ("rafter_migrations_aborted", "Failed or cancelled migrations."),
    ShardingCounter.MOVED_BYTES_TOTAL: ("rafter_migrated_bytes", "Bytes of completed migrations."),
}
"""Name and documentation of the metrics that are the same on all nodes of a cluster."""
