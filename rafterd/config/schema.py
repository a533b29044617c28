"""The schema of the configuration: each section and key, with its default and its range.

The ranges are in the annotations (msgspec.Meta), which the checks and the error messages share.
check.py has the rules that relate keys to each other. Addresses are kept as text. The properties
that parse them raise no error after `check_config`.
"""

from __future__ import annotations

import re
import socket
from typing import Annotated, Literal

import msgspec
import xxhash
from msgspec import Meta

from rafter_core.membership import MEMBERS_MAX
from rafter_kv.front_end.cluster_settings import LFU_SETTING_MAX, EvictionPolicy, PipelineOrder
from rafter_kv.front_end.slow_log import ENTRIES_MAX, TIME_MAX
from rafter_kv.password import PASSWORD_BYTES_MAX
from rafter_storage.segment import SEGMENT_BYTES_MAX
from rafter_transport.express.limits import ExpressLimits
from rafter_transport.tls import NAME_PATTERN
from rafterd.config.address import Address, parse_member
from rafterd.config.joining import JoinToken, read_token
from rafterd.library.placement import group_members

SHARDS_MAX = 64
GROUPS_MAX = 16383
EARLIER_GROUPS = 8
"""What earlier versions founded a cluster with when `cluster.groups` was not set."""
REPLICATION_DEFAULT = 3
NODES_MAX = MEMBERS_MAX
"""Each node is a member of the system group."""

Count = Annotated[int, Meta(ge=1, le=1 << 20)]
Bytes = Annotated[int, Meta(ge=1024, le=1 << 40)]
Seconds = Annotated[float, Meta(ge=0.01, le=86400)]
Ticks = Annotated[int, Meta(ge=1, le=10_000)]
NodeId = Annotated[int, Meta(ge=1, le=65535)]
File = Annotated[str, Meta(max_length=1024)]

SHARD_BYTES = 64 << 20
"""The memory of a shard process without data, with a reserve."""

_SIZE = re.compile(r"([0-9]{1,15})(b|kb?|mb?|gb?)?")
_UNITS = {
    None: 1, "b": 1, "k": 1000, "kb": 1 << 10, "m": 10**6, "mb": 1 << 20, "g": 10**9, "gb": 1 << 30,
}  # fmt: skip
"""The units that the configuration of Redis has."""
_PERCENTAGE = re.compile(r"([1-9][0-9]?|100)%")

FILE_KEYS = frozenset(
    {
        "data_dir",
        "tls_certificate",
        "tls_key",
        "tls_ca",
        "requirepass_file",
        "acl_file",
        "sentinel_requirepass_file",
        "unixsocket",
    }
)
"""The keys, in any section, whose value is the path of a file or a directory."""

PASSWORD_KEYS = ("requirepass", "sentinel_requirepass")
"""The passwords in [client]. Each has a second key with the suffix `_file`."""

NOT_SHOWN = "(not shown)"
"""Replaces a password in the output of `config show`. No node starts with it as its password."""


def is_secret(key: str) -> bool:
    """Whether the value of a key is a password. Misspelt keys, as `requirepas`, count as well."""
    return "pass" in key.lower() and not key.endswith("_file")


class NodeSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[node]: the id of this node, its data directory and its processes."""

    id: NodeId = 1
    data_dir: Annotated[str, Meta(min_length=1, max_length=1024)] = "data/rafterd"
    zone: Annotated[str, Meta(max_length=64)] = ""
    shards: Annotated[int, Meta(ge=0, le=SHARDS_MAX)] = 0
    maxmemory: int | str = "off"
    shard_links: Literal["auto", "ring", "socket"] = "auto"
    drain_seconds: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    watchdog_seconds: Annotated[float, Meta(ge=1, le=3600)] = 10.0
    start_seconds_max: Annotated[float, Meta(ge=1, le=86400)] = 300.0
    maxmemory_policy: EvictionPolicy = "noeviction"
    maxmemory_samples: Annotated[int, Meta(ge=1, le=64)] = 5
    lfu_log_factor: Annotated[int, Meta(ge=0, le=LFU_SETTING_MAX)] = 10
    lfu_decay_time: Annotated[int, Meta(ge=0, le=LFU_SETTING_MAX)] = 1

    @property
    def maxmemory_bytes(self) -> int:
        """The bound on the memory of the data; 0: no bound. Raises ValueError for other values.

        Replace a percentage by its number of bytes first: see rafterd.config.maxmemory.
        """
        text = str(self.maxmemory).lower()
        size = _SIZE.fullmatch(text)
        if text != "off" and size is None:
            raise ValueError(f"{text!r} is no size")
        return int(size[1]) * _UNITS[size[2]] if size else 0

    @property
    def maxmemory_percent(self) -> int | None:
        """The percentage in `maxmemory`; None if that is no percentage."""
        percentage = _PERCENTAGE.fullmatch(str(self.maxmemory))
        return int(percentage[1]) if percentage else None


class ClientSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[client]: the listeners for clients, and the bounds for each client."""

    listen: str = "127.0.0.1:7379"
    insecure: bool = False
    tls_certificate: File = ""
    tls_key: File = ""
    tls_ca: File = ""
    requirepass: Annotated[str, Meta(max_length=PASSWORD_BYTES_MAX)] = ""
    requirepass_file: File = ""
    acl_file: File = ""
    announce_host: Annotated[str, Meta(max_length=253)] = ""
    connections_max: Count = 10_000
    request_timeout_seconds: Seconds = 4.0
    script_cpu_seconds: Seconds = 5.0
    key_bytes_max: Annotated[int, Meta(ge=1, le=16 << 20)] = 64 << 10
    value_bytes_max: Annotated[int, Meta(ge=1024, le=16 << 20)] = 8 << 20
    query_buffer_bytes_max: Annotated[int, Meta(ge=16384, le=1 << 30)] = 32 << 20
    output_buffer_bytes_max: Annotated[int, Meta(ge=16384, le=1 << 30)] = 64 << 20
    subscriber_bytes_max: Annotated[int, Meta(ge=16384, le=1 << 30)] = 32 << 20
    subscriptions_max: Count = 65_536
    pipeline_commands_max: Count = 16_384
    keepalive_seconds: Annotated[int, Meta(ge=0, le=32767)] = 300
    idle_seconds: Annotated[int, Meta(ge=0, le=31_536_000)] = 0
    slowlog_microseconds: Annotated[int, Meta(ge=-1, le=TIME_MAX)] = 100_000
    slowlog_entries_max: Annotated[int, Meta(ge=0, le=ENTRIES_MAX)] = 128
    latency_monitor_milliseconds: Annotated[int, Meta(ge=0, le=TIME_MAX)] = 0
    notify_keyspace_events: Annotated[str, Meta(pattern=r"^[KEAg$lshzxetd]{0,32}$")] = ""
    pipeline_order: PipelineOrder = "connection"
    announce_mode: Literal["cluster", "standalone"] = "cluster"
    unixsocket: File = ""
    unixsocketperm: Annotated[str, Meta(pattern=r"^0?[0-7]{3}$")] = "600"
    sentinel_name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9._:-]{1,128}$")] = "mymaster"
    sentinel_port: Annotated[int, Meta(ge=0, le=65535)] = 0
    sentinel_requirepass: Annotated[str, Meta(max_length=PASSWORD_BYTES_MAX)] = ""
    sentinel_requirepass_file: File = ""

    @property
    def address(self) -> Address:
        """The listener of all shards. Shard i alone also listens on port + 1 + i."""
        return Address.parse(self.listen)

    @property
    def host(self) -> str:
        """The host of the listener of all shards."""
        return self.address.host

    @property
    def port(self) -> int:
        """The port of the listener of all shards."""
        return self.address.port

    def shard_port(self, shard: int) -> int:
        """Return the port on which one shard alone listens for clients."""
        return self.port + 1 + shard

    @property
    def has_tls(self) -> bool:
        """Whether the listeners require TLS."""
        return bool(self.tls_certificate)

    @property
    def has_password(self) -> bool:
        """Whether clients need a password."""
        return bool(self.requirepass or self.requirepass_file)

    def __repr__(self) -> str:
        """Return a short text without the password."""
        return f"ClientSection(listen={self.listen!r}, …)"


class PeerSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[peer]: the listeners for other nodes, and the bounds for the links to them."""

    listen: str = "127.0.0.1:17379"
    announce_host: Annotated[str, Meta(max_length=253)] = ""
    insecure: bool = False
    tls_certificate: File = ""
    tls_key: File = ""
    tls_ca: File = ""
    tls_name: str = NAME_PATTERN
    frame_bytes_max: Annotated[int, Meta(ge=64 << 10, le=1 << 30)] = 64 << 20
    pending_bytes_max: Annotated[int, Meta(ge=64 << 10, le=1 << 32)] = 128 << 20
    node_bytes_max: Annotated[int, Meta(ge=64 << 10, le=1 << 34)] = 256 << 20
    connections_max: Count = 1024
    handshake_seconds: Seconds = 5.0
    idle_seconds: Annotated[float, Meta(ge=3, le=86400)] = 10.0
    reconnect_seconds_max: Seconds = 1.0

    @property
    def address(self) -> Address:
        """The listener of shard 0. Shard i listens on port + i."""
        return Address.parse(self.listen)

    @property
    def host(self) -> str:
        """The host of the listeners."""
        return self.address.host

    @property
    def port(self) -> int:
        """The port of the listener of shard 0."""
        return self.address.port

    def shard_port(self, shard: int) -> int:
        """Return the port on which one shard listens for the shards of other nodes."""
        return self.port + shard

    @property
    def has_tls(self) -> bool:
        """Whether the listeners require TLS."""
        return bool(self.tls_certificate)


class HttpSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[http]: the supervisor's /livez, /readyz and /metrics."""

    listen: str = "127.0.0.1:9379"
    connections_max: Annotated[int, Meta(ge=1, le=4096)] = 64
    request_bytes_max: Annotated[int, Meta(ge=1024, le=1 << 20)] = 8192
    request_seconds: Seconds = 10.0

    @property
    def address(self) -> Address:
        """The address of the listener."""
        return Address.parse(self.listen)

    @property
    def host(self) -> str:
        """The host of the listener."""
        return self.address.host

    @property
    def port(self) -> int:
        """The port of the listener."""
        return self.address.port


class ClusterSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[cluster]: the same for all founders of a cluster, and fixed by their first start.

    Only `away_seconds` may change: after so long a node that is down counts as lost, and others get
    its replicas; 0: never. `load_config` replaces a section with `groups` = 0 by an `OpenCluster`.
    """

    name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9][A-Za-z0-9._-]{0,63}$")] = "rafter"
    groups: Annotated[int, Meta(ge=0, le=GROUPS_MAX)] = 0
    replication: Annotated[int, Meta(ge=1, le=NODES_MAX)] = 1
    initial: Annotated[list[str], Meta(max_length=NODES_MAX)] = []
    away_seconds: Annotated[float, Meta(ge=0, le=31_536_000)] = 600.0
    join: Annotated[list[str], Meta(max_length=NODES_MAX)] = []
    token: Annotated[str, Meta(max_length=4096)] = ""
    raise_replication: bool = True
    """Whether groups get three replicas at three nodes. Off by default with `replication`."""

    @property
    def joining(self) -> JoinToken | None:
        """What the token says, None without one. Raises ValueError before `check_config`."""
        return read_token(self.token) if self.token else None

    @property
    def is_automatic(self) -> bool:
        """Whether the cluster splits and merges its groups without having been told to."""
        return False


class OpenCluster(ClusterSection, frozen=True):
    """[cluster] without a number of groups. `groups` is the number that it was founded with.

    That is 1, unless `rafterd.supervisor.founding` finds that an earlier version has founded it.
    """

    @property
    def is_automatic(self) -> bool:
        """Whether the cluster was founded with one group."""
        return self.groups == 1


class RaftSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[raft]: the timing of raft, in ticks, and the bounds for replication."""

    tick_milliseconds: Annotated[int, Meta(ge=5, le=10_000)] = 50
    heartbeat_ticks: Ticks = 2
    election_timeout_ticks: Ticks = 12
    quiesce_after_ticks: Annotated[int, Meta(ge=0, le=1_000_000)] = 40
    first_leader: Literal["spread", "self", "none"] = "spread"
    read_mode: Literal["safe", "lease"] = "safe"
    batches_in_flight_max: Annotated[int, Meta(ge=1, le=16)] = 1
    message_bytes_max: Bytes = 1 << 20
    inflight_messages_max: Annotated[int, Meta(ge=1, le=65536)] = 256
    inflight_bytes_max: Bytes = 64 << 20
    uncommitted_bytes_max: Bytes = 64 << 20
    committed_bytes_per_ready_max: Bytes = 512 << 10


class StorageSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[storage]: the write-ahead log of each shard."""

    segment_bytes: Annotated[int, Meta(ge=1 << 20, le=SEGMENT_BYTES_MAX)] = 64 << 20
    tail_bytes_max: Annotated[int, Meta(ge=64 << 10, le=1 << 32)] = 4 << 20
    sync: Literal["auto", "thread", "inline"] = "auto"
    check_interval_seconds: Annotated[int, Meta(ge=0, le=31_536_000)] = 21_600


class SnapshotSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[snapshot]: when snapshots are taken, and the bounds for sending them."""

    log_bytes: Annotated[int, Meta(ge=1024, le=1 << 40)] = 16 << 20
    log_entries: Annotated[int, Meta(ge=1, le=1 << 40)] = 1_000_000
    retained: Annotated[int, Meta(ge=1, le=16)] = 2
    chunk_bytes: Annotated[int, Meta(ge=4096, le=1 << 20)] = 256 << 10
    transfers_max: Annotated[int, Meta(ge=1, le=64)] = 4
    bytes_per_second: Annotated[int, Meta(ge=0, le=1 << 40)] = 0


class ShardingSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[sharding]: when groups split and merge automatically.

    See docs/internals/sharding-policy.md.
    """

    split_cpu: Annotated[float, Meta(ge=0.01, le=1)] = 0.8
    split_seconds: Annotated[float, Meta(ge=1, le=3600)] = 30.0
    free_cores_min: Annotated[float, Meta(ge=0, le=1024)] = 0.5
    merge_cpu: Annotated[float, Meta(ge=0, le=1)] = 0.2
    merge_seconds: Annotated[float, Meta(ge=1, le=31_536_000)] = 1800.0
    cross_group_share: Annotated[float, Meta(ge=0, le=1)] = 0.1
    group_bytes_max: Annotated[int, Meta(ge=1 << 20, le=1 << 40)] = 4 << 30


class LogSection(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """[log]: the level and the format of the lines on standard error."""

    level: Literal["debug", "info", "warning", "error"] = "info"
    format: Literal["logfmt", "json"] = "logfmt"


class Config(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A whole configuration. `load_config` makes it, and replaces `node.shards` = 0 by a number."""

    node: NodeSection = NodeSection()
    client: ClientSection = ClientSection()
    peer: PeerSection = PeerSection()
    http: HttpSection = HttpSection()
    cluster: ClusterSection = ClusterSection()
    raft: RaftSection = RaftSection()
    storage: StorageSection = StorageSection()
    snapshot: SnapshotSection = SnapshotSection()
    log: LogSection = LogSection()
    sharding: ShardingSection = ShardingSection()

    @property
    def nodes(self) -> dict[int, Address]:
        """The peer address of shard 0 of each node, with this node, in ascending order of id.

        Of a cluster that this node joins, there may be more.
        """
        own, token = self.node.id, self.cluster.joining
        if token is not None:
            found = dict(map(parse_member, self.cluster.join))
            return dict(sorted({**found, own: Address.parse(token.address)}.items()))
        if not self.cluster.initial:
            return {own: self._reachable_peer_address()}
        return dict(sorted(parse_member(item) for item in self.cluster.initial))

    def _reachable_peer_address(self) -> Address:
        """Return `peer.listen`, with a host of this machine in the place of a wildcard."""
        peer, client = self.peer, self.client
        if not peer.address.is_wildcard:
            return peer.address
        host = peer.announce_host or client.announce_host
        if not (host or client.address.is_wildcard or client.address.is_loopback):
            host = client.host
        return Address(host or socket.gethostname(), peer.port)

    @property
    def founds_alone(self) -> bool:
        """Whether this node, started empty, founds a cluster without asking any other."""
        return not self.cluster.token and len(self.cluster.initial) <= 1

    def with_earlier_groups(self) -> Config:
        """Return the configuration as earlier versions read it without `cluster.groups`."""
        cluster = msgspec.structs.replace(self.cluster, groups=EARLIER_GROUPS)
        return msgspec.structs.replace(self, cluster=cluster)

    @property
    def founders(self) -> tuple[int, ...]:
        """The nodes that the cluster was founded with, in ascending order."""
        token = self.cluster.joining
        return tuple(self.nodes) if token is None else token.founders

    @property
    def express_limits(self) -> ExpressLimits:
        """The bounds of one shard for snapshots. The shards share `bytes_per_second` evenly."""
        section, rate = self.snapshot, self.snapshot.bytes_per_second
        defaults = ExpressLimits()
        return defaults._replace(
            sends_max=section.transfers_max,
            receives_max=section.transfers_max,
            bytes_per_second=max(1, rate // self.node.shards) if rate else None,
            retry_cap_seconds=max(self.peer.reconnect_seconds_max, defaults.retry_base_seconds),
        )

    @property
    def cluster_id(self) -> int:
        """A 64-bit hash that identifies the cluster.

        The encoding can never change, as data directories and handshakes contain the hash. It is
        xxh3_64 over the name, groups, replication and the ids of the initial nodes in ascending
        order, each on its own line. Addresses are left out, as nodes may move.
        """
        token = self.cluster.joining
        if token is not None:
            return token.cluster_id
        lines = [self.cluster.name, str(self.cluster.groups), str(self.cluster.replication)]
        if self.cluster.initial:
            lines += map(str, self.nodes)
        return int(xxhash.xxh3_64_intdigest("\n".join(lines).encode()))

    @property
    def announce_host(self) -> str:
        """The host of this node for clients, as CLUSTER SLOTS and other nodes report it."""
        if self.client.announce_host:
            return self.client.announce_host
        if not self.client.address.is_wildcard:
            return self.client.host
        return self.nodes[self.node.id].host

    @property
    def peer_address(self) -> Address:
        """The address of shard 0 for other nodes, which they remember."""
        host = self.peer.announce_host or self.nodes[self.node.id].host
        return Address(host, self.peer.port)

    def members(self, group: int) -> tuple[int, ...]:
        """Return the founders that got a replica of a group, preferred leader first."""
        return group_members(group, self.founders, self.cluster.replication)
