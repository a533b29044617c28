"""A node's counters under their public names."""

from __future__ import annotations

from rafterd.multiraft.counters import Counter

METRICS = {
    "proposals_total": Counter.PROPOSALS_TOTAL,
    "proposals_dropped_total": Counter.PROPOSALS_DROPPED_TOTAL,
    "entries_applied_total": Counter.ENTRIES_APPLIED_TOTAL,
    "read_rounds_total": Counter.READ_INDEX_ROUNDS_TOTAL,
    "forwarded_total": Counter.FORWARDED_TOTAL,
    "timeouts_total": Counter.TIMEOUTS_TOTAL,
    "leader_changes_total": Counter.LEADER_CHANGES_TOTAL,
    "log_bytes_total": Counter.WAL_BYTES_TOTAL,
    "log_syncs_total": Counter.WAL_SYNCS_TOTAL,
    "log_sync_microseconds_total": Counter.WAL_SYNC_MICROSECONDS_TOTAL,
    "log_disk_bytes": Counter.WAL_DISK_BYTES,
    "disk_full": Counter.WAL_IS_DISK_FULL,
    "condition": Counter.CONDITION,
    "snapshots_taken_total": Counter.SNAPSHOTS_TAKEN_TOTAL,
    "snapshots_failed_total": Counter.SNAPSHOTS_FAILED_TOTAL,
    "snapshots_sent_total": Counter.SNAPSHOTS_SENT_TOTAL,
    "snapshots_installed_total": Counter.SNAPSHOTS_INSTALLED_TOTAL,
    "peer_bytes_sent_total": Counter.PEER_BYTES_SENT_TOTAL,
    "peer_bytes_received_total": Counter.PEER_BYTES_RECEIVED_TOTAL,
    "peers_up": Counter.PEER_LINKS_UP,
}
