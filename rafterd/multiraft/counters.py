"""How counters are declared, and those of the engine. `rafterd.multiraft.shared` stores them.

A declaration numbers a counter and says how it is exported. /metrics, its reference page, INFO and
`Node.metrics` derive from that. A counter named _TOTAL only grows until its shard restarts.
"""

from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import ClassVar


class CounterId(int):
    """The index of a counter in shared memory. `counter` describes the attributes."""

    name: str
    help: str
    metric: str
    divisor: float
    join: Callable[[Sequence[int]], int] | None
    info: str
    library: str
    width: int


def counter(
    help: str = "",  # noqa: A002 - the term of Prometheus
    metric: str = "",
    *,
    divisor: float = 1,
    join: Callable[[Sequence[int]], int] | None = None,
    info: str = "",
    library: str = "",
    width: int = 1,
) -> CounterId:
    """Declare a counter in a `CounterTable`, or `width` consecutive ones.

    With `help` the server exports it as rafter_`metric`, by default its own name in lower case.
    Metric names follow etcd's, and have base units: the value is divided by `divisor`. `join` makes
    one value of those of all shards, instead of the label `shard`.

    `info` is "Section.field" for the sum over all shards in the server's report about itself.
    `library` is its name in `Node.metrics`.
    """
    declared = CounterId()
    declared.help, declared.metric, declared.divisor, declared.join = help, metric, divisor, join
    declared.info, declared.library, declared.width = info, library, width
    return declared


class CounterTable:
    """Numbers the counters that a subclass declares, after those that it inherits."""

    ALL: ClassVar[tuple[CounterId, ...]] = ()
    SIZE: ClassVar[int] = 0

    def __init_subclass__(cls) -> None:
        """Replace each declaration by a copy that has its number and name."""
        for name, declared in [*vars(cls).items()]:
            if isinstance(declared, CounterId):
                numbered = CounterId(cls.SIZE)
                metric = declared.metric or name.lower().removesuffix("_total")
                vars(numbered).update(vars(declared), name=name, metric=metric)
                setattr(cls, name, numbered)
                cls.ALL += (numbered,)
                cls.SIZE += declared.width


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


class Counter(CounterTable):
    """The counters of one shard."""

    # Health
    CONDITION = counter(library="condition")
    LAG_SECONDS = counter(library="apply_lag_seconds")
    IS_UNRESPONSIVE = counter()
    """Written by the supervisor: 1 from when the event loop blocks until the shard serves again."""

    # Routing
    READS_TOTAL = counter("Read commands executed for groups.")
    WRITES_TOTAL = counter("Write commands executed for groups.")
    FORWARDED_TOTAL = counter("Commands sent to another shard or node.", library="forwarded_total")
    TIMEOUTS_TOTAL = counter(
        "Commands answered with -TIMEOUT: their outcome is unknown to the client.",
        library="timeouts_total",
    )

    # Raft
    ROUNDS_TOTAL = counter("Raft engine rounds that had work.", "raft_rounds")
    PROPOSALS_TOTAL = counter(
        "Entries proposed on leaders here.", "raft_proposals", library="proposals_total"
    )
    PROPOSALS_DROPPED_TOTAL = counter(
        "Proposals refused by the raft core.",
        "raft_proposals_failed",
        library="proposals_dropped_total",
    )
    ENTRIES_APPLIED_TOTAL = counter(
        "Entries applied.",
        "raft_proposals_applied",
        info="Raft.entries_applied",
        library="entries_applied_total",
    )
    LEADER_CHANGES_TOTAL = counter(
        "Leader changes seen.", "raft_leader_changes", library="leader_changes_total"
    )
    LEADERS_LOST_TOTAL = counter(
        "Elections won after a leader failed; leadership transfers do not count.",
        "raft_leaders_lost",
    )
    READ_INDEX_ROUNDS_TOTAL = counter(
        "ReadIndex quorum rounds.", "raft_read_index_rounds", library="read_rounds_total"
    )

    # WAL
    WAL_SYNCS_TOTAL = counter(info="Raft.wal_syncs", library="log_syncs_total")
    WAL_SYNC_MICROSECONDS_TOTAL = counter(library="log_sync_microseconds_total")
    WAL_BYTES_TOTAL = counter(
        "Bytes appended to the WAL.", info="Raft.wal_bytes", library="log_bytes_total"
    )
    WAL_SEGMENTS = counter("Segment files of the WAL.")
    WAL_DISK_BYTES = counter("Size of the WAL on disk.", library="log_disk_bytes")
    WAL_LIVE_BYTES = counter("Bytes of WAL records still needed.")
    WAL_COPIED_BYTES_TOTAL = counter("Bytes of live entries rewritten to free old WAL segments.")
    WAL_OLDEST_GROUP = counter("A group that needs the oldest segment, 0 if none does.")
    WAL_IS_DISK_FULL = counter(
        "1 while there is no space for another segment, and writes are refused.",
        "wal_disk_full",
        library="disk_full",
    )
    WAL_TAIL_BYTES = counter("Memory used to cache recent log entries.")

    # Peers
    PEER_FRAMES_SENT_TOTAL = counter("Frames sent to other nodes.")
    PEER_BYTES_SENT_TOTAL = counter(
        "Bytes sent to other nodes.", "peer_sent_bytes", library="peer_bytes_sent_total"
    )
    PEER_FRAMES_RECEIVED_TOTAL = counter("Frames received from other nodes.")
    PEER_BYTES_RECEIVED_TOTAL = counter(
        "Bytes received from other nodes.",
        "peer_received_bytes",
        library="peer_bytes_received_total",
    )
    PEER_DROPPED_TOTAL = counter("Raft messages dropped because a link was down or full.")
    PEER_LINKS_UP = counter("Links to other nodes that are up.", library="peers_up")
    PEER_IDLE_TOTAL = counter("Peer connections closed after peer.idle_seconds without traffic.")
    HANDSHAKES_REFUSED_TOTAL = counter(
        "Peer connections refused for a wrong cluster, node or version.", "peer_handshakes_refused"
    )
    TLS_REFUSED_TOTAL = counter(
        "Peer connections, incoming or outgoing, that failed with a TLS error.", "peer_tls_refused"
    )

    # Snapshots
    SNAPSHOTS_TAKEN_TOTAL = counter("Snapshots taken.", library="snapshots_taken_total")
    SNAPSHOTS_FAILED_TOTAL = counter(
        "Failed attempts to take a snapshot.", library="snapshots_failed_total"
    )
    SNAPSHOTS_SENT_TOTAL = counter(
        "Snapshots delivered to followers.", library="snapshots_sent_total"
    )
    SNAPSHOTS_UNSENT_TOTAL = counter("Failed outgoing snapshot transfers.")
    SNAPSHOTS_RECEIVED_TOTAL = counter("Complete snapshots received from leaders.")
    SNAPSHOTS_INSTALLED_TOTAL = counter(
        "Received snapshots that replaced a replica's log and state.",
        library="snapshots_installed_total",
    )
    SNAPSHOT_BYTES_SENT_TOTAL = counter(
        "Bytes of snapshots sent to other nodes.", "snapshot_sent_bytes"
    )
    SNAPSHOT_BYTES_RECEIVED_TOTAL = counter(
        "Bytes of snapshots received from other nodes.", "snapshot_received_bytes"
    )
    SNAPSHOT_TRANSFERS = counter("Incoming and outgoing snapshot transfers, active or queued.")
    SNAPSHOT_SENDS_UNTIL_MS = counter()
    """The loop time until which the shard takes a share of `snapshot.bytes_per_second`."""


class GroupCounter(CounterTable):
    """The counters of one group on this node. Their metrics have the label `group`."""

    ROUTE = counter()
    TERM = counter("Term of the replica.", "raft_term")
    COMMIT = counter("Commit index of the replica.", "raft_commit_index")
    APPLIED = counter("Applied index of the replica.", "raft_applied_index")
    LAG_SECONDS = counter(
        "How long the oldest committed entry has waited to be applied, in whole seconds.",
        "raft_apply_lag_seconds",
    )
    LAST_INDEX = counter()
    VOTERS = counter()
    MORE_VOTERS = counter()
    """The nodes that vote in the replica's configuration: see `placement.pack_nodes`."""
    STATE = counter(
        "State of the replica: " + ", ".join(f"{each} {each.name.lower()}" for each in GroupState),
        "raft_state",
    )
    COMMANDS_TOTAL = counter()
    """Commands that this node has executed as the leader of the group."""
    WRITES_TOTAL = counter()
    """The subset that every replica must execute."""
    SNAPSHOT_PERCENT = counter()
    """1 to 99 while the replica receives a snapshot, 100 while it installs one, otherwise 0."""
