"""The feature level that each feature needs.

The cluster map has the level in force. It rises once all nodes support the next one, so no node
receives what it cannot apply. Commands declare their level in `CommandSpec`.

A level up to 8 has a name here only while a command declares it, or stored data depends on it.
"""

from typing import Final

FEATURE_LEVEL: Final = 9
"""The highest level that this version supports."""
RELEASED_LEVEL: Final = 8
"""The level of the last release. Up to it, commands, entries, snapshots and messages are frozen."""
FEATURE_LEVEL_MIN: Final = 8
"""The lowest level of a peer, and the lowest at which a node serves. It raises that of old data."""

COLLECTIONS_LEVEL: Final = 1  # snapshots with types other than strings, and with databases
LAYOUT_LEVEL: Final = 1  # membership changes
TRANSACTIONS_LEVEL: Final = 1

EVENTS_LEVEL: Final = 2  # a divided command emits the keyspace events of the whole
EVICTION_LEVEL: Final = 2
FIELD_EXPIRY_LEVEL: Final = 2
MIGRATIONS_LEVEL: Final = 2
NEWER_PAYLOADS_LEVEL: Final = 2  # RESTORE accepts the formats of newer Redis versions
READ_OPTIONS_LEVEL: Final = 2  # HSCAN NOVALUES and XREAD with `+`, which transactions may log
REPAIR_LEVEL: Final = 2
SETTINGS_LEVEL: Final = 2  # users and settings are cluster-wide

FEEDS_LEVEL: Final = 3
SORT_LIMIT_LEVEL: Final = 3  # SORT with STORE has a memory limit
TRACKING_LEVEL: Final = 3  # WRITER, REPORTS_READS, and invalidations between nodes

ENTRY_RULES_LEVEL: Final = 4  # an entry names the level whose rules apply to it
EVENT_TIME_LEVEL: Final = 4  # feeds record expirations by the timestamp of the transaction
FEED_BYTES_LEVEL: Final = 4  # MAXBYTES in the definition of a feed, and FEEDTRIM
BIT_OPERATORS_LEVEL: Final = 4  # BITOP DIFF, DIFF1, ANDOR and ONE
STREAM_OPTIONS_LEVEL: Final = 4  # IDMP, CLAIM, XNACK and the policies of trimming
ARCHIVE_LEASES_LEVEL: Final = 4  # the cluster's settings have the records of archives
ESCAPED_TYPES_LEVEL: Final = 4  # pages may have type codes from 7 on, after an escape
LARGE_REQUESTS_LEVEL: Final = 4  # values above 16 MiB, and transactions above 65,536 commands

REPLAY_RULES_LEVEL: Final = 5  # a write that a slot migration repeats names its level
GROUP_LAG_LEVEL: Final = 5  # consumer groups count the entries that trimming made them miss
DRILLS_LEVEL: Final = 5  # the cluster's settings have the result of the last restore drill
UNKNOWN_ARCHIVES_LEVEL: Final = 5  # a recovered cluster disowns even archives that it does not know
JSON_LEVEL: Final = 5
SEARCH_LEVEL: Final = 5

SEARCH_RULES_LEVEL: Final = 6  # revised queries and scores; wide schemas; JSON.GET FORMAT

EXECUTION_TIMES_LEVEL: Final = 7  # replies have the execution time of each command; RAFTER.TOP
BLOOM_LEVEL: Final = 7
FINALIZE_LEVEL: Final = 7  # ACL rules may name RAFTER.FINALIZE, which itself runs at any level

CLOCK_OFFSET_LEVEL: Final = 8  # entries say how far the group's time is from the wall clock
LOADING_LEVEL: Final = 8  # an unfinished restore keeps other clients out
FEED_UNREAD_LEVEL: Final = 8  # NOEVICT keeps unread entries beyond the default MAXLEN
JSON_REPEATS_LEVEL: Final = 8  # a write has few steps for a path that multiplies its visits
LIMIT_TEXTS_LEVEL: Final = 8  # errors name the limits that Redis does not have
GUESTS_LEVEL: Final = 8  # nodes accept gateways
LOAD_LEVEL: Final = 8  # RAFTER.LOAD and RAFTER.LOADNX

WHOLE_SCORES_LEVEL: Final = 9  # scripts and ZSCAN get whole scores up to 2**62 as integers
EARLY_TRIES_LEVEL: Final = 9  # an entry may run the try of a blocked client before its batch
RESENT_MESSAGES_LEVEL: Final = 9  # messages name their place in the log; PUBLISHED names late nodes
CLUSTER_CLIENTS_LEVEL: Final = 9  # CLIENT LIST and KILL cover the cluster; gateways report load
