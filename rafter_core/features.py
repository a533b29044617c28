"""The feature level that each feature needs.

The cluster map has the level in force. It rises once all nodes support the next one, so no node
receives what it cannot apply. Commands declare their level in `CommandSpec`.
"""

from typing import Final

FEATURE_LEVEL: Final = 8
"""The highest level that this version supports."""
RELEASED_LEVEL: Final = 7
"""The level of the last release. Up to it, commands, entries, snapshots and messages are frozen."""
FEATURE_LEVEL_MIN: Final = 7
"""The lowest level at which a node serves. It first raises that of older data."""

COLLECTIONS_LEVEL: Final = 1  # snapshots with types other than strings, and with databases
LAYOUT_LEVEL: Final = 1  # membership changes
TRANSACTIONS_LEVEL: Final = 1

CONFIRMATION_LEVEL: Final = 2  # a forwarded read carries its follower's confirmation of the leader
EFFECTS_LEVEL: Final = 2  # leaders evaluate scripts and log their effects; ordered pipelines
EVENTS_LEVEL: Final = 2  # a divided command emits the keyspace events of the whole
EVICTION_LEVEL: Final = 2
FIELD_EXPIRY_LEVEL: Final = 2
INTEGRITY_LEVEL: Final = 2
MIGRATIONS_LEVEL: Final = 2
NEWER_PAYLOADS_LEVEL: Final = 2  # RESTORE accepts the formats of newer Redis versions
READ_OPTIONS_LEVEL: Final = 2  # HSCAN NOVALUES and XREAD with `+`, which transactions may log
REPAIR_LEVEL: Final = 2
SENTINEL_LEVEL: Final = 2
SETTINGS_LEVEL: Final = 2  # users and settings are cluster-wide
WAIT_DETAILS_LEVEL: Final = 2  # blocked clients name their consumer group

CATALOG_LEVEL: Final = 3  # library nodes exchange group catalogs
CROSS_GROUP_WAITS_LEVEL: Final = 3  # blocked clients keep their order across groups
DEADLINES_LEVEL: Final = 3  # requests carry their remaining time; leaders know EXECUTE and PEEK
DELAYS_LEVEL: Final = 3  # nodes compare their disk delays
FEEDS_LEVEL: Final = 3
FOLLOWER_READS_LEVEL: Final = 3
PACKED_LEVEL: Final = 3  # snapshots and slot migrations contain packed data
SERVER_ALIAS_LEVEL: Final = 3  # `server` in Lua libraries
SORT_LIMIT_LEVEL: Final = 3  # SORT with STORE has a memory limit
TRACKING_LEVEL: Final = 3  # WRITER, REPORTS_READS, and invalidations between nodes

CLIENT_MEMORY_LEVEL: Final = 4  # CONFIG SET maxmemory-clients and tracking-table-max-keys
ENTRY_RULES_LEVEL: Final = 4  # an entry names the level whose rules apply to it
PROGRESS_LEVEL: Final = 4  # keepalives name the running command; the reply status LATE
EVENT_TIME_LEVEL: Final = 4  # feeds record expirations by the timestamp of the transaction
FEED_BYTES_LEVEL: Final = 4  # MAXBYTES in the definition of a feed, and FEEDTRIM
ANNOUNCE_MODE_LEVEL: Final = 4  # CONFIG SET announce-mode
BIT_OPERATORS_LEVEL: Final = 4  # BITOP DIFF, DIFF1, ANDOR and ONE
SCRIPT_MONITOR_LEVEL: Final = 4  # REPORTS_CALLS
LEADER_ZONES_LEVEL: Final = 4  # CONFIG SET leader-zones
STREAM_CHUNKS_LEVEL: Final = 4  # snapshots and slot migrations contain `EntryChunk`s
STREAM_OPTIONS_LEVEL: Final = 4  # IDMP, CLAIM, XNACK and the policies of trimming
FEED_RESET_LEVEL: Final = 4  # a feed may begin with a `reset` entry
CHAINS_LEVEL: Final = 4  # blocking commands share a batch with the commands behind them
ARCHIVE_LEASES_LEVEL: Final = 4  # the cluster's settings have the records of archives
STAMPS_LEVEL: Final = 4  # requests of library nodes name the identity of their group
DENSE_ARRAYS_LEVEL: Final = 4  # packed collections may hold their numbers in binary
ESCAPED_TYPES_LEVEL: Final = 4  # pages may have type codes from 7 on, after an escape
LARGE_REQUESTS_LEVEL: Final = 4  # values above 16 MiB, and transactions above 65,536 commands

REPLAY_RULES_LEVEL: Final = 5  # a write that a slot migration repeats names its level
REPLY_LIMIT_LEVEL: Final = 5  # a request may bound its replies, and the leader defers reads
GROUP_LAG_LEVEL: Final = 5  # consumer groups count the entries that trimming made them miss
FEED_NOEVICT_LEVEL: Final = 5  # NOEVICT in the definition of a feed
ADDRESS_SPACE_LEVEL: Final = 5  # shards report their spare address space to other nodes
DRILLS_LEVEL: Final = 5  # the cluster's settings have the result of the last restore drill
SETTINGS_PATCH_LEVEL: Final = 5  # group 0 logs only the changed end of the settings
UNKNOWN_ARCHIVES_LEVEL: Final = 5  # a recovered cluster disowns even archives that it does not know
JSON_LEVEL: Final = 5
SEARCH_LEVEL: Final = 5

SHARD_LEADERS_LEVEL: Final = 6  # a change of preferred leaders does not enable rebalancing
WRITE_PACE_LEVEL: Final = 6  # shards slow down writes that would outrun a migration
STATUS_RELAY_LEVEL: Final = 6  # shard 0 passes status reports on to the shard that has asked
SEARCH_PORTIONS_LEVEL: Final = 6  # a group may suspend a long search, which is then resumed
VECTOR_SIGNS_LEVEL: Final = 6  # CONFIG SET exact-vector-search
SEARCH_RULES_LEVEL: Final = 6  # revised queries and scores; wide schemas; JSON.GET FORMAT
SHARED_READS_LEVEL: Final = 6  # RAFTER.VERSION can list the changed keys, so reads share rounds
GATEWAYS_LEVEL: Final = 6  # a Pub/Sub message crosses to a node once, if both nodes support it

EXECUTION_TIMES_LEVEL: Final = 7  # replies have the execution time of each command; RAFTER.TOP
DELAYED_RESULTS_LEVEL: Final = 7  # a router delays single results, if both nodes support it
DETAILED_REPORTS_LEVEL: Final = 7  # CALL and EXECUTE report messages, if both nodes support it
STAND_INS_LEVEL: Final = 7  # a shard learns that it was listed as a primary, if it supports that
LOADED_SCRIPTS_LEVEL: Final = 7  # the scripts of SCRIPT LOAD are evicted last
BLOOM_LEVEL: Final = 7
FINALIZE_LEVEL: Final = 7  # ACL rules may name RAFTER.FINALIZE, which itself runs at any level
LINEAGE_LEVEL: Final = 7  # the cluster's settings have a name that outlasts all its nodes
FORGOTTEN_USERS_LEVEL: Final = 7  # the settings drop deleted users that no node would bring back

CLOCK_OFFSET_LEVEL: Final = 8  # entries say how far the group's time is from the wall clock
LOADING_LEVEL: Final = 8  # an unfinished restore keeps other clients out
FEED_UNREAD_LEVEL: Final = 8  # NOEVICT keeps unread entries beyond the default MAXLEN
STOP_WORDS_LEVEL: Final = 8  # a field clause of only stop words restricts the result
JSON_REPEATS_LEVEL: Final = 8  # a write has few steps for a path that multiplies its visits
STANDALONE_LEVEL: Final = 8  # a new cluster announces `standalone`, if its founders support that
LOGGED_READS_LEVEL: Final = 8  # a batch may log the reads that precede writes
GAPS_LEVEL: Final = 8  # shards report lost Pub/Sub messages, if both nodes support it
GUESTS_LEVEL: Final = 8  # nodes accept gateways
