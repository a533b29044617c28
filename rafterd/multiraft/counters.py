"""The names of the shared-memory counters, which `rafterd.multiraft.shared` stores.

The names are apart from the storage, as the engine and the snapshots also run in programs that have
no shared memory, and then count in a plain array.
"""

from __future__ import annotations

from enum import IntEnum


class Counter(IntEnum):
    """The counters of one shard. Those named _TOTAL only grow until the shard restarts."""

    HEARTBEAT = 0
    PID = 1
    STATE = 2
    CLIENTS = 3
    CONNECTIONS_TOTAL = 4
    COMMANDS_TOTAL = 5
    READS_TOTAL = 6
    WRITES_TOTAL = 7
    REJECTED_TOTAL = 8
    PROTOCOL_ERRORS_TOTAL = 9
    ROUNDS_TOTAL = 10
    ENTRIES_APPLIED_TOTAL = 11
    WAL_BYTES_TOTAL = 12
    WAL_SYNCS_TOTAL = 13
    WAL_SYNC_MICROSECONDS_TOTAL = 14
    PEER_FRAMES_SENT_TOTAL = 15
    PEER_BYTES_SENT_TOTAL = 16
    PEER_FRAMES_RECEIVED_TOTAL = 17
    PEER_BYTES_RECEIVED_TOTAL = 18
    PEER_DROPPED_TOTAL = 19
    HANDSHAKES_REFUSED_TOTAL = 20
    LEADER_CHANGES_TOTAL = 21
    READ_INDEX_ROUNDS_TOTAL = 22
    FORWARDED_TOTAL = 23
    TIMEOUTS_TOTAL = 24
    CPU_MICROSECONDS_TOTAL = 25
    LOOP_LAG_MICROSECONDS_MAX = 26
    MEMORY_BYTES = 27
    PROPOSALS_TOTAL = 28
    PROPOSALS_DROPPED_TOTAL = 29
    PROPOSALS_PENDING = 30
    WAL_SEGMENTS = 31
    SESSIONS = 32
    PEER_LINKS_UP = 33
    WAL_DISK_BYTES = 34
    WAL_LIVE_BYTES = 35
    WAL_COPIED_BYTES_TOTAL = 36
    WAL_OLDEST_GROUP = 37
    WAL_IS_DISK_FULL = 38
    TLS_REFUSED_TOTAL = 39
    SNAPSHOTS_TAKEN_TOTAL = 40
    SNAPSHOTS_FAILED_TOTAL = 41
    SNAPSHOTS_SENT_TOTAL = 42
    SNAPSHOTS_UNSENT_TOTAL = 43
    SNAPSHOTS_RECEIVED_TOTAL = 44
    SNAPSHOTS_INSTALLED_TOTAL = 45
    SNAPSHOT_BYTES_SENT_TOTAL = 46
    SNAPSHOT_BYTES_RECEIVED_TOTAL = 47
    SNAPSHOT_TRANSFERS = 48
    CLIENT_TLS_REFUSED_TOTAL = 49
    PEER_IDLE_TOTAL = 50
    GROUPS_ASLEEP = 51
    CLIENT_READS_TOTAL = 52
    CLIENT_WRITES_TOTAL = 53
    CLIENT_BYTES_RECEIVED_TOTAL = 54
    CLIENT_BYTES_SENT_TOTAL = 55
    COMMANDS_PER_SECOND = 56
    CLIENT_BYTES_RECEIVED_PER_SECOND = 57
    CLIENT_BYTES_SENT_PER_SECOND = 58
    KEYSPACE_HITS_TOTAL = 59
    KEYSPACE_MISSES_TOTAL = 60
    EXPIRED_KEYS_TOTAL = 61
    CPU_SYSTEM_MICROSECONDS_TOTAL = 62
    MEMORY_BYTES_MAX = 63
    MEMORY_GROWTH_BYTES = 64
    MEMORY_USED_BYTES = 65
    WAL_TAIL_BYTES = 66
    LEADERS_LOST_TOTAL = 67
    CLIENTS_BLOCKED = 68
    CHANNELS = 69
    PATTERNS = 70
    SHARD_CHANNELS = 71
    MESSAGES_DROPPED_TOTAL = 72
    SUBSCRIBERS_CUT_TOTAL = 73
    TRACKING_CLIENTS = 74
    MONITORS = 75
    TRANSACTIONS = 76
    TRANSACTIONS_HOLDING = 77
    WAITING_FOR_KEYS = 78
    KEYED_PER_SECOND = 79
    """Commands on keys, including those in transactions and scripts; estimated from samples."""
    CROSS_GROUP_PER_SECOND = 80
    """The subset whose command, transaction or script used several groups."""
    REPAIRS_TOTAL = 81
    REPAIRS_PENDING = 82
    REPAIRS_BLOCKED = 83
    ARCHIVE_NEWEST_MS = 86
    """The Unix time from which the age of the most recent archive counts; 0 without any."""
    ARCHIVE_DUE_MS = 87
    """The Unix time from which an archive is late; 0 for never."""
    ARCHIVE_LOG_BYTES = 88
    CONDITION = 90
    IS_UNRESPONSIVE = 91
    """Written by the supervisor: 1 from when the event loop blocks until the shard serves again."""
    MEMORY_DATA_BYTES = 92
    MEMORY_CLAIMED_BYTES = 93
    """What groups have added or reserved since their data was last counted."""
    MEMORY_SAFE_BYTES = 94
    """The limit of the node that follows from its machine or cgroup; 0 if unknown."""
    MEMORY_SHARD_SAFE_BYTES = 95
    """The limit of the shard that follows from its address space; 0 for none."""
    MEMORY_LIMIT_PERMILLE = 96
    EVICTED_KEYS_TOTAL = 97
    FOLLOWER_READS_TOTAL = 98
    CHECKS_TOTAL = 100
    CHECKS_FAILED_TOTAL = 101
    CHECKSUM_FAILURES_TOTAL = 102
    INTEGRITY_ALARMS = 103
    MEMORY_CLIENTS_BYTES = 104
    """What clients hold, including tracked keys. MEMORY_USED_BYTES leaves it out."""
    CLIENT_BUDGET_BYTES = 105
    TRACKING_BYTES = 106
    TRACKED_KEYS = 107
    TRACKED_ITEMS = 108
    CLIENTS_EVICTED_TOTAL = 109
    SETTINGS_VERSION = 110
    """The version of the cluster's users and settings that the shard has applied."""
    REPLIES_DROPPED_TOTAL = 111
    FORMER_PEER = 115
    """Shard 0: a node that has called as a member, although this cluster has never grown."""
    NODES_DOWN = 116
    GROUPS_UNDERREPLICATED = 117
    LAST_BACKUP_MS = 118
    BLOCKING_KEYS = 121
    HAS_JOINED = 122
    """Shard 0: 1 unless the node has a join token and is still being admitted or replaced."""
    UNSAVED_ENTRIES = 123
    SAVING = 124
    SAVE_FAILED = 125
    SAVED_SECONDS = 126
    """Unix time of the shard's last successful SAVE or BGSAVE, or of the node's start."""


class GroupCounter(IntEnum):
    """The counters of one group on this node."""

    ROUTE = 0
    TERM = 1
    COMMIT = 2
    APPLIED = 3
    LAST_INDEX = 4
    KEYS = 5
    EXPIRES = 6
    STATE = 7
    KEYS_OF_DATABASE = 8
    """The first of sixteen counters, one for each database."""
    EXPIRES_OF_DATABASE = 24
    """The same for the keys with an expiry time."""
    DATA_BYTES = 40
    COMMANDS_TOTAL = 41
    """Commands that this node has executed as the leader of the group."""
    WRITES_TOTAL = 42
    """The subset that every replica must execute."""
    SNAPSHOT_PERCENT = 43
    """1 to 99 while the replica receives a snapshot, 100 while it installs one, otherwise 0."""
    MIGRATION_PERCENT = 44
    """The progress of a slot migration, at the leader of its source; otherwise 0."""


class ShardingCounter(IntEnum):
    """The counters about the cluster's slots, from the committed map."""

    EPOCH = 0
    ACTIVE_GROUPS = 1
    IS_AUTOMATIC = 2
    IS_RUNNING = 3
    COMPLETED_TOTAL = 4
    ABORTED_TOTAL = 5
    MOVED_BYTES_TOTAL = 6


class PeerCounter(IntEnum):
    """The counters of one shard about its links to one node. The node may be its own."""

    FRAMES_SENT_TOTAL = 0
    BYTES_SENT_TOTAL = 1
    FRAMES_RECEIVED_TOTAL = 2
    BYTES_RECEIVED_TOTAL = 3
    REFUSED_TOTAL = 4
    LINKS_UP = 5
    PENDING_BYTES = 6
    ROUND_TRIP_MICROSECONDS = 7


class ShardState(IntEnum):
    """The values of Counter.STATE."""

    STARTING = 0
    SERVING = 1
    DRAINING = 2


class Condition(IntEnum):
    """The values of Counter.CONDITION: see `rafterd.multiraft.leaders.progress_watch`."""

    HEALTHY = 0
    SLOW = 1
    STALLED = 2


class GroupState(IntEnum):
    """The values of GroupCounter.STATE. A group without a replica on this node is ABSENT."""

    ABSENT = 0
    STARTING = 1
    SERVING = 2
    DAMAGED = 3
    SICK = 4
    """Only in status reports: it serves, on a node that is slow or stalled."""
