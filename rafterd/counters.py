"""The server's counters, which extend those of `rafterd.multiraft.counters`."""

from enum import IntEnum
from operator import itemgetter

from rafter_kv.data.state.databases import DATABASES
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafterd.multiraft import counters as engine
from rafterd.multiraft import shared
from rafterd.multiraft.counters import CounterTable, counter

_first = itemgetter(0)


class ShardState(IntEnum):
    """The values of Counter.STATE."""

    STARTING = 0
    SERVING = 1
    DRAINING = 2


class Counter(engine.Counter):
    """The counters of one shard."""

    # The process
    HEARTBEAT = counter()
    PID = counter()
    STATE = counter()
    NEEDS_INVITATION = counter()  # 1 in a gateway that has to start again, with another ID
    CPU_MICROSECONDS_TOTAL = counter("CPU time of the shard process.", "cpu_seconds", divisor=1e6)
    CPU_SYSTEM_MICROSECONDS_TOTAL = counter()
    LOOP_LAG_MICROSECONDS_MAX = counter(
        "Longest recent delay of the event loop.", "event_loop_lag_seconds", divisor=1e6
    )
    BUSY_PERCENT = counter(
        "Recent share of time in which the event loop worked or waited for a CPU.",
        "event_loop_busy_ratio",
        divisor=100,
    )
    QUEUE_MS = counter(
        "Recent age of the oldest command that queues for a saturated leader.",
        "queue_delay_seconds",
        divisor=1e3,
    )
    IS_SATURATED = counter(
        "1 while the event loop hardly rests, or commands queue for a leader.", "shard_saturated"
    )
    CLOCK_ERROR_MS = counter(
        "How far the system clock is from those of the other nodes; 0 below two seconds.",
        "clock_error_seconds",
        divisor=1e3,
        join=max,
    )
    GROUP_TIME_OFFSET_MS = counter(
        "How far the time of a group still is from the wall-clock time, after the clocks were set.",
        "group_time_offset_seconds",
        divisor=1e3,
        join=max,
    )

    # Clients
    CLIENTS = counter("Client connections open.", info="Clients.connected_clients")
    CLIENTS_BLOCKED = counter("Clients in a blocking command.", info="Clients.blocked_clients")
    BLOCKING_KEYS = counter("Keys with blocked clients.", info="Clients.total_blocking_keys")
    TRACKING_CLIENTS = counter("Clients with CLIENT TRACKING on.", info="Clients.tracking_clients")
    MONITORS = counter("Clients in MONITOR mode.")
    CONNECTIONS_TOTAL = counter(
        "Client connections accepted.", info="Stats.total_connections_received"
    )
    COMMANDS_TOTAL = counter(
        "Commands received from clients, also by the gateways that report to this node.",
        info="Stats.total_commands_processed",
    )
    GATEWAY_COMMANDS_TOTAL = counter(
        "The part of rafter_commands_total that gateways have reported.", join=sum
    )
    CLIENT_BYTES_RECEIVED_TOTAL = counter(
        "Bytes received from clients.", "client_received_bytes", info="Stats.total_net_input_bytes"
    )
    CLIENT_BYTES_SENT_TOTAL = counter(
        "Bytes sent to clients.", "client_sent_bytes", info="Stats.total_net_output_bytes"
    )
    REJECTED_TOTAL = counter("Commands and connections refused.", info="Stats.rejected_connections")
    CLIENTS_EVICTED_TOTAL = counter(
        "Clients disconnected because the client memory budget was exceeded.",
        info="Stats.evicted_clients",
    )
    CLIENT_READS_TOTAL = counter(info="Stats.total_reads_processed")
    CLIENT_WRITES_TOTAL = counter(info="Stats.total_writes_processed")
    PROTOCOL_ERRORS_TOTAL = counter(
        "Client connections closed for malformed requests.", info="Stats.total_protocol_errors"
    )
    CLIENT_TLS_REFUSED_TOTAL = counter("Client connections that failed with a TLS error.")
    REPLIES_DROPPED_TOTAL = counter(
        "Reads that were deferred because of large replies, and then evaluated again."
    )
    WAIT_MICROSECONDS_TOTAL = counter(width=len(WaitReason))
    BUSY_REPLIES_TOTAL = counter(width=len(WaitReason))
    COMMANDS_PER_SECOND = counter(info="Stats.instantaneous_ops_per_sec")
    CLIENT_BYTES_RECEIVED_PER_SECOND = counter()
    CLIENT_BYTES_SENT_PER_SECOND = counter()

    # Keys
    EXPIRED_KEYS_TOTAL = counter("Keys expired in groups led here.", info="Stats.expired_keys")
    EVICTED_KEYS_TOTAL = counter("Keys evicted from groups led here.", info="Stats.evicted_keys")
    KEYSPACE_HITS_TOTAL = counter(
        "Successful key lookups in groups led here.", info="Stats.keyspace_hits"
    )
    KEYSPACE_MISSES_TOTAL = counter(
        "Failed key lookups in groups led here.", info="Stats.keyspace_misses"
    )
    FOLLOWER_READS_TOTAL = counter("Read commands answered by a follower on this shard.")
    KEYED_PER_SECOND = counter(
        "Recent commands on keys, also in transactions and scripts; estimated from samples.",
        "keyed_commands_per_second",
    )
    CROSS_GROUP_PER_SECOND = counter(
        "Recent commands in cross-group operations; estimated from samples.",
        "cross_group_commands_per_second",
    )
    TRANSACTIONS = counter(
        "Cross-group transactions in flight for this shard's clients.", info="Raft.transactions"
    )
    TRANSACTIONS_HOLDING = counter(
        "Transactions that hold locks in groups led here.", info="Raft.transactions_holding"
    )
    WAITING_FOR_KEYS = counter(
        "Batches that wait for locked keys in groups led here.", info="Raft.waiting_for_keys"
    )
    SPANNING_KEYS = counter(
        "Keys that cross-group transactions keep locking in groups led here; at most 8."
    )

    # Pub/Sub and client-side caching
    CHANNELS = counter("Channels with subscribers.", info="Stats.pubsub_channels")
    PATTERNS = counter("Channel patterns with subscribers.", info="Stats.pubsub_patterns")
    SHARD_CHANNELS = counter("Shard channels with subscribers.", info="Stats.pubsubshard_channels")
    MESSAGES_DROPPED_TOTAL = counter(
        "Pub/Sub messages dropped because a link or the backlog of a shard was full."
    )
    SUBSCRIBERS_CUT_TOTAL = counter("Subscribers disconnected for reading too slowly.")
    TRACKED_KEYS = counter(
        "Keys tracked for client-side caching.", info="Stats.tracking_total_keys"
    )
    TRACKED_ITEMS = counter(
        "Pairs of a tracked key and a client.", info="Stats.tracking_total_items"
    )

    # Search
    SEARCH_DOCUMENTS = counter(
        "Documents in the search indexes of all replicas.", info="Search.search_indexed_documents"
    )
    SEARCH_INDEX_BYTES = counter(
        "Estimated memory of the search indexes.", info="Search.search_used_memory_indexes"
    )
    SEARCH_BACKLOG_KEYS = counter(
        "Keys that the search indexes have yet to read.", info="Search.search_backlog_keys"
    )
    SEARCHES_LOCKED_TOTAL = counter(
        "Searches that locked all groups, because writes kept changing their result.",
        info="Search.search_locked_searches",
    )

    # Memory
    MEMORY_BYTES = counter("Resident memory of the process.")
    MEMORY_SHARED_BYTES = counter(
        "Resident memory that counts for other processes. Subtract it before adding up shards."
    )
    SUPERVISOR_MEMORY_BYTES = counter()
    """The supervisor writes it, in the words of shard 0."""
    MEMORY_BYTES_MAX = counter()
    MEMORY_GROWTH_BYTES = counter(
        "Memory growth of the process since startup, excluding mapped files."
    )
    MEMORY_USED_BYTES = counter(
        "Memory of the data and the cached log; node.maxmemory limits the sum over all shards."
    )
    DEFRAGMENTATIONS_TOTAL = counter("Completed passes that moved the data to free memory.")
    GARBAGE_OBJECTS_TOTAL = counter(
        "Long-lived objects in reference cycles, which only a garbage collection has freed."
    )
    MEMORY_DATA_BYTES = counter()
    MEMORY_CLAIMED_BYTES = counter()
    """What groups have added or reserved since their data was last counted."""
    MEMORY_TRIMMABLE_BYTES = counter()
    """What the streams of change feeds give up before keys are evicted or writes are refused."""
    MEMORY_STREAMS_BYTES = counter()
    """The same with their reserved shares, so that it does not depend on the limit."""
    MEMORY_NOEVICT_BYTES = counter()
    """The streams of feeds with NOEVICT, which neither trimming nor eviction frees."""
    MEMORY_LIMIT_BYTES = counter()
    """The limit in effect for the data of the whole node; 0 if it is unknown."""
    DISK_FREE_BYTES = counter()
    """In shard 0: the free space in the data directory, at least 1; 0 if it is unknown."""
    EVICTS = counter()
    """1 if the node has `maxmemory` and an eviction policy."""
    EVICTS_ANY_KEY = counter()
    """1 if the policy also evicts keys without a TTL."""
    MEMORY_LASTING_BYTES = counter()
    """Under a volatile policy: the estimated size of the keys without a TTL."""
    MEMORY_SAFE_BYTES = counter()
    """The limit of the node that follows from its machine or cgroup; 0 if unknown."""
    MEMORY_SHARD_SAFE_BYTES = counter()
    """The limit of the shard that follows from its address space; 0 for none."""
    MEMORY_LIMIT_PERMILLE = counter(
        "Memory in use, as a share of the tightest limit. At 1, writes are refused"
        " unless eviction or the trimming of feeds makes space.",
        "memory_limit_ratio",
        divisor=1000,
        join=max,
    )
    MEMORY_CLIENTS_BYTES = counter(
        "Memory for requests, replies, transactions, subscriptions and tracked keys.",
        "client_memory_bytes",
        info="Memory.mem_not_counted_for_evict",
    )
    CLIENT_BUDGET_BYTES = counter(
        "The node's client budget: the limit on backlogs, and on standing state.",
        "client_memory_limit_bytes",
    )
    CLIENT_BACKLOG_BYTES = counter(
        "The part of rafter_client_memory_bytes for requests, transactions, replies and messages."
    )
    CLIENT_STANDING_BYTES = counter(
        "The part of rafter_client_memory_bytes for subscriptions, watched keys and prefixes."
    )
    TRACKING_BYTES = counter(
        "The part of rafter_client_memory_bytes for tracked keys.", info="Memory.mem_tracking_table"
    )

    # Groups
    PROPOSALS_PENDING = counter("Proposals in flight.", "raft_proposals_pending")
    SESSIONS = counter("Sessions held by state machines.")
    GROUPS_ASLEEP = counter("Idle groups that have stopped their heartbeats.")
    REPAIRS_TOTAL = counter("Replicas rebuilt from peers.")
    REPAIRS_PENDING = counter("Replicas that are damaged or being rebuilt.")
    REPAIRS_BLOCKED = counter("Damaged replicas that cannot be rebuilt; the log says why.")
    CHECKS_TOTAL = counter("Integrity checks completed.")
    CHECKS_FAILED_TOTAL = counter("Integrity checks that found a fault.")
    CHECKSUM_FAILURES_TOTAL = counter("Damaged logs and snapshots that integrity checks found.")
    INTEGRITY_ALARMS = counter(
        "Groups here that failed a check and have no healthy majority to rebuild from."
    )

    # Saves, backups and archives
    UNSAVED_ENTRIES = counter(
        "Log entries in no snapshot.", info="Persistence.rdb_changes_since_last_save"
    )
    SAVING = counter()
    SAVE_FAILED = counter()
    SAVED_SECONDS = counter()
    """Unix time of the shard's last successful SAVE or BGSAVE, or of the node's start."""
    LAST_BACKUP_MS = counter(
        "Unix time of the last complete backup; 0 if none is recorded.",
        "last_backup_timestamp_seconds",
        divisor=1000,
        join=_first,
    )
    LAST_DRILL_MS = counter(
        "Unix time of the last restore drill that passed; 0 if none is recorded.",
        "last_drill_timestamp_seconds",
        divisor=1000,
        join=_first,
    )
    DRILL_FAILED = counter("1 if the last recorded restore drill failed.", join=_first)
    RESTORE_UNFINISHED = counter(
        "1 while a restore is unfinished, and clients get -LOADING.",
        join=_first,
        info="Persistence.loading",
    )
    UPGRADE_HELD = counter(
        "1 while the feature level is held. Raise it with `rafter-cli upgrade finalize`.",
        join=_first,
    )
    ARCHIVE_NEWEST_MS = counter()
    """The Unix time from which the age of the most recent archive counts; 0 without any."""
    ARCHIVE_DUE_MS = counter()
    """The Unix time from which an archive is late; 0 for never."""
    ARCHIVE_LOG_BYTES = counter(
        "Log that this node keeps only because it is not archived yet.", join=sum
    )

    # The cluster
    SETTINGS_VERSION = counter("Applied version of users and settings.")
    NODES_DOWN = counter("Nodes of the cluster that are not connected to this one.", join=_first)
    GROUPS_UNDERREPLICATED = counter(
        "Data groups with a replica that is missing, unreachable or being rebuilt.", join=_first
    )
    NODE_REDUNDANCY_LOST = counter(
        "1 if the loss of one node would cost a quorum, although every data group is to have at"
        " least three replicas.",
        join=_first,
    )
    ZONE_REDUNDANCY_LOST = counter(
        "1 if the loss of one zone would cost a quorum, although the data groups are placed to"
        " survive it.",
        join=_first,
    )
    PEER_PORTS_CLOSED = counter(
        "Peer ports that cannot be reached although their node runs.", join=sum
    )
    CLOSED_PORT = counter()
    """The first of them, as a packed `ClosedPort`."""
    FORMER_PEER = counter()
    """Shard 0: a node that has called as a member, although this cluster has never grown."""
    IS_CUT_OFF = counter()
    """1 while the node is cut off from its cluster, and therefore not ready."""
    HAS_JOINED = counter()
    """Shard 0: 1 unless the node has a join token and is still being admitted or replaced."""


class GroupCounter(engine.GroupCounter):
    """The counters of one group on this node."""

    KEYS = counter("Keys in the replica.")
    EXPIRES = counter()
    KEYS_OF_DATABASE = counter(width=DATABASES)
    """One counter for each database."""
    EXPIRES_OF_DATABASE = counter(width=DATABASES)
    """The same for the keys with an expiry time."""
    DATA_BYTES = counter()
    APPLIED_EARLIER = counter()
    """The applied index some seconds ago: see `rafterd.serving.status.usable_replicas`."""
    UNHEARD = counter()
    """Up to four voters from which nothing arrives, packed by `pack_nodes`."""
    IS_CATCHING_UP = counter()
    """1 from the start of the shard until the replica first does not lag."""
    MIGRATION_PERCENT = counter()
    """The progress of a slot migration, at the leader of its source; otherwise 0."""
    INDEX_PERCENT = counter()
    """1 to 99 while the replica builds search indexes; otherwise 0."""
    INDEXES_BUILT = counter()
    INDEXES_FAILED = counter()
    """The search indexes that the replica has given up for now, mostly for lack of memory."""


class ShardingCounter(CounterTable):
    """The counters about the cluster's slots, from the committed map: the same on all nodes."""

    EPOCH = counter("Version of the slot table.", "slot_table_epoch")
    ACTIVE_GROUPS = counter("Groups that own slots.", "groups_with_slots")
    IS_AUTOMATIC = counter("1 if sharding is automatic.", "sharding_automatic")
    IS_RUNNING = counter("1 while slots are moving.", "resharding")
    COMPLETED_TOTAL = counter("Completed slot migrations.", "migrations_completed")
    ABORTED_TOTAL = counter("Failed or cancelled migrations.", "migrations_aborted")
    MOVED_BYTES_TOTAL = counter("Bytes of completed migrations.", "migrated_bytes")


class PeerCounter(CounterTable):
    """The counters of one shard about its links to one node. The node may be its own."""

    FRAMES_SENT_TOTAL = counter("Frames sent to a node.", "link_frames_sent")
    BYTES_SENT_TOTAL = counter("Bytes sent to a node.", "link_sent_bytes")
    FRAMES_RECEIVED_TOTAL = counter("Frames received from a node.", "link_frames_received")
    BYTES_RECEIVED_TOTAL = counter("Bytes received from a node.", "link_received_bytes")
    REFUSED_TOTAL = counter(
        "Messages for a node refused because the link was down or full.", "link_refused"
    )
    LINKS_UP = counter("Open links to a node's shards.")
    PENDING_BYTES = counter("Bytes queued for a node.", "link_pending_bytes")
    ROUND_TRIP_MICROSECONDS = counter(
        "Highest TCP round-trip time of the links to a node; 0 if unknown.",
        "link_round_trip_seconds",
        divisor=1e6,
    )


assert Counter.SIZE <= shared.COUNTER_WORDS, "raise COUNTER_WORDS"
assert GroupCounter.SIZE <= shared.GROUP_WORDS, "raise GROUP_WORDS"
assert ShardingCounter.SIZE <= shared.SHARDING_WORDS, "raise SHARDING_WORDS"
assert PeerCounter.SIZE <= shared.PEER_WORDS, "raise PEER_WORDS"
