"""The server's settings. They extend `rafterd.multiraft.settings`.

`rafterd.multiraft.declarations` explains how to declare one; check.py has the rules between them.
"""

from __future__ import annotations

import re
import socket
from fractions import Fraction
from typing import Annotated, Literal

import msgspec
import xxhash
from msgspec import Meta

from rafter_kv.data.state.event_classes import canonical_classes
from rafter_kv.password import PASSWORD_BYTES_MAX
from rafter_kv.replica_placement.zones import zones_in
from rafter_kv.server.front_end.monitoring.slow_log import ENTRIES_MAX, TIME_MAX
from rafterd.config.joining import JoinToken, read_token
from rafterd.multiraft.address import Address, parse_member
from rafterd.multiraft.declarations import (
    ADDRESS,
    MEMBER,
    Change,
    Count,
    Declaration,
    File,
    Flag,
    Form,
    Host,
    Redis,
    Seconds,
    Section,
    Since,
    Variable,
)
from rafterd.multiraft.placement import group_members
from rafterd.multiraft.settings import (
    EARLIER_GROUPS,
    NODES_MAX,
    HostClient,
    HostCluster,
    HostConfig,
    HostNode,
    Listener,
    TlsListener,
)

REPLICATION_DEFAULT = 3
SHARD_BYTES = 64 << 20
"""The memory of a shard process without data, with a reserve."""

_SIZE = re.compile(r"([0-9]{1,19}(?:\.[0-9]{1,9}(?=[kmgt]))?)(?:([kmgt])(i?b?)|b?)")
_PERCENTAGE = re.compile(r"([1-9][0-9]?|100)%")

NOT_SHOWN = "(not shown)"
"""Replaces a password in the output of `config show`. No node starts with it as its password."""


def is_secret(key: str) -> bool:
    """Whether the value of a key is a password. Misspelt keys, as `requirepas`, count as well."""
    return "pass" in key.lower() and not key.endswith("_file")


def parse_size(text: str) -> int:
    """Return the bytes in a size: 1k is 1000; 1kb, 1Ki and 1KiB are 1024. Raises ValueError."""
    size = _SIZE.fullmatch(text.lower())
    if size is None:
        raise ValueError("argument must be a memory value")
    value = int(Fraction(size[1]) * (1024 if size[3] else 1000) ** " kmgt".index(size[2] or " "))
    if value > 1 << 62:
        raise ValueError(f"argument must be between 0 and {1 << 62} inclusive")
    return value


def _parse_maxmemory(text: str) -> int:
    return 0 if text.lower() == "off" else parse_size(text)


def _parse_client_memory(text: str) -> int | str:
    if not text.endswith("%"):
        return parse_size(text)
    if text != "0%" and not _PERCENTAGE.fullmatch(text):
        raise ValueError("percentage argument must be less or equal to 100")
    return 0 if text == "0%" else text


def _parse_events(text: str) -> str:
    if text.strip("KEAg$lshzxetdn"):
        raise ValueError("Invalid event class character. Use 'Ag$lshzxeKEtdn'.")
    return canonical_classes(text)


def _parse_zones(text: str) -> str:
    if len(text) > 1024 or not text.isprintable():
        raise ValueError("argument must be zone names with commas between them")
    return ",".join(zones_in(text))


_ZONES = Form("zone names with commas between them", _parse_zones)
_MEMORY = Form(
    '"off", a size such as "500mb" or "4gb", or a percentage such as "75%"',
    lambda text: _PERCENTAGE.fullmatch(text) or _parse_maxmemory(text),
)
_CLIENT_MEMORY = Form(
    '0, a size such as "500mb", or a percentage such as "5%"', _parse_client_memory
)
_Policy = Literal[
    "volatile-lru", "volatile-lfu", "volatile-random", "volatile-ttl",
    "allkeys-lru", "allkeys-lfu", "allkeys-random", "noeviction",
]  # fmt: skip
_Addresses = Annotated[list[str], Meta(max_length=NODES_MAX), ADDRESS]
_Buffer = Annotated[int, Meta(ge=16384, le=1 << 30)]


class NodeSection(HostNode, frozen=True):
    """The node's identity, processes and memory."""

    zone: Annotated[str, Meta(max_length=64), Redis("availability-zone", False)] = ""
    """Failure domain, such as a rack. The replicas of a group are spread evenly over zones."""
    maxmemory: Annotated[int | str, _MEMORY, Redis("maxmemory", parse=_parse_maxmemory)] = "off"
    """Memory limit for the data of all shards. A percentage refers to the memory of the machine or
    cgroup, less 64 MiB per shard. With `off`, writes are refused at 75%, without eviction."""
    maxmemory_clients: Annotated[
        int | str, _CLIENT_MEMORY, Redis("maxmemory-clients", parse=_parse_client_memory)
    ] = 0
    """Budget for the requests and unread replies of all clients of the node. A percentage refers to
    the memory limit. With 0, it is what the data leaves, and at least an eighth of the limit or
    16 MiB."""
    maxmemory_policy: Annotated[_Policy, Redis("maxmemory-policy")] = "noeviction"
    """Eviction policy. With `noeviction`, writes that need memory fail with `OOM` at the limit."""
    maxmemory_samples: Annotated[int, Meta(ge=1, le=64), Redis("maxmemory-samples")] = 5
    """Keys sampled per eviction."""
    lfu_log_factor: Annotated[int, Meta(ge=0, le=(1 << 31) - 1), Redis("lfu-log-factor")] = 10
    """Higher values make LFU counters grow more slowly."""
    lfu_decay_time: Annotated[int, Meta(ge=0, le=(1 << 31) - 1), Redis("lfu-decay-time")] = 1
    """Idle minutes per decrement of an LFU counter; 0 disables decay."""
    idle_time_keys_max: Annotated[int, Meta(ge=0, le=1_000_000_000)] = 100_000
    """Under `noeviction`, groups of up to this many keys support `OBJECT IDLETIME`, at 16 bytes
    per key on the leader. The other policies always do."""
    archive_log_bytes: Annotated[int, Meta(ge=0, le=1 << 40)] = 4 << 30
    """Log that each shard keeps beyond its snapshots until it is archived. All shards together
    keep at most a quarter as much as is free on the disk."""
    shard_links: Literal["auto", "ring", "socket"] = "auto"
    """Transport between shards: shared-memory rings (preferred; x86-64 only) or Unix sockets."""
    drain_seconds: Annotated[float, Meta(ge=0, le=3600)] = 10.0
    """Time to finish requests and transfer leadership at shutdown, before shards are killed."""
    watchdog_seconds: Annotated[float, Meta(ge=1, le=3600)] = 10.0
    """Restart a shard that makes no progress for this long."""
    start_seconds_max: Annotated[float, Meta(ge=1, le=86400)] = 300.0
    """Time limit for a shard to read its log at startup."""

    @property
    def maxmemory_bytes(self) -> int:
        """The memory limit, or 0. Resolve a percentage first, with rafterd.config.maxmemory."""
        return _parse_maxmemory(str(self.maxmemory))

    @property
    def maxmemory_percent(self) -> int | None:
        """The percentage in `maxmemory`; None if that is no percentage."""
        percentage = _PERCENTAGE.fullmatch(str(self.maxmemory))
        return int(percentage[1]) if percentage else None


class ClientSection(TlsListener, HostClient, frozen=True):
    """Client listeners, authentication and limits."""

    listen: Annotated[str, ADDRESS, Flag("--client-listen", "HOST:PORT")] = "127.0.0.1:7379"
    """Listen address for clients. Shard i also listens on port + 1 + i, for cluster clients.
    Clients that are not on loopback need a password or a certificate, unless `insecure` is set."""
    plaintext: bool = False
    """Allow a non-loopback listener without TLS. Remote clients still need a password, which then
    crosses the network unencrypted, as their data does."""
    insecure: Annotated[bool, Flag("--insecure")] = False
    """Allow a non-loopback listener without TLS, and remote clients while no password is set. Use
    it only on a trusted network."""
    tls_certificate: File = ""
    """Server certificate (PEM). If set, the ports accept only TLS. SIGHUP rereads the TLS files."""
    tls_key: File = ""
    """Private key (PEM) with mode 0600, or 0640 if root owns it and another user runs the node."""
    tls_ca: File = ""
    """CA certificate (PEM). If set, clients need TLS 1.3 and a certificate signed by it."""
    requirepass: Annotated[str, Meta(max_length=PASSWORD_BYTES_MAX), Change.RELOAD] = ""
    """Password of the default user; prefer the file. `CONFIG SET requirepass` overrides it."""
    requirepass_file: Annotated[File, Change.RELOAD] = ""
    """File with mode 0600 whose only line is the password."""
    acl_file: File = ""
    """Redis ACL file with mode 0600. SIGHUP and `ACL LOAD` reread it."""
    announce_host: Host = ""
    """Host advertised to clients; by default that of `listen` or, for a wildcard, the peer host."""
    announce_port: Annotated[int, Meta(ge=0, le=65535)] = 0
    """Port advertised to clients, if a port mapping changes that of `listen`."""
    announce_mode: Annotated[
        Literal["cluster", "standalone", "default"], Redis("announce-mode")
    ] = "default"
    """What clients are told that the server is. Cluster clients need `cluster`. `default` is
    `standalone`, unless version 0.8 or earlier created the cluster."""
    connections_max: Count = 10_000
    """Connection limit per shard. `CONFIG GET maxclients` shows the node's total."""
    script_cpu_seconds: Annotated[Seconds, Redis("busy-reply-threshold", scale=1000)] = 5.0
    """Abort a script after this much CPU time, and discard its writes. The Redis parameter, also
    named `lua-time-limit`, is in milliseconds."""
    script_total_cpu_seconds: Seconds = 60.0
    """A script that keeps reaching or removing existing data may run up to this CPU time instead.
    Off if only `script_cpu_seconds` is set, or if that is changed at run time."""
    key_bytes_max: Annotated[int, Meta(ge=1, le=16 << 20), Redis("rafter-key-bytes-max", False)] = (
        64 << 10
    )
    """Maximum key size."""
    value_bytes_max: Annotated[
        int, Meta(ge=1024, le=512 << 20), Redis("rafter-value-bytes-max", False)
    ] = 64 << 20
    """Maximum size of a value. Use the same on all nodes. Unless they are set, the query buffer
    and the frames and buffers of `[peer]` grow with it."""
    query_buffer_bytes_max: Annotated[_Buffer, Redis("client-query-buffer-limit", False)] = (
        128 << 20
    )
    """Limit on a request or transaction; at least `value_bytes_max`."""
    output_buffer_bytes_max: _Buffer = 64 << 20
    """Limit on unread replies per connection. Results queued after them may take four times it."""
    subscriber_bytes_max: _Buffer = 32 << 20
    """Disconnect a subscriber whose backlog reaches this size, or a quarter of it for a minute."""
    subscriptions_max: Annotated[int, Meta(ge=0, le=1 << 40)] = 0
    """Limit on channels and patterns per connection. With 0, only their memory is limited."""
    tracked_keys_max: Annotated[int, Meta(ge=0, le=1 << 40), Redis("tracking-table-max-keys")] = (
        1_000_000
    )
    """Keys that the node tracks for client-side caching before it invalidates the oldest. With 0,
    only `node.maxmemory_clients` limits them."""
    pipeline_commands_max: Count = 16_384
    """Limit on unanswered commands per connection."""
    pipeline_order: Annotated[Literal["connection", "group"], Redis("pipeline-order")] = (
        "connection"
    )
    """Scope in which pipelined commands take effect in order. `group` is faster for bulk loads."""
    exact_vector_search: Annotated[bool, Redis("exact-vector-search")] = False
    """Search `HNSW` fields exactly, like `FLAT` ones. Otherwise large ones are searched faster, and
    miss a neighbor with a chance of at most one in a million."""
    keepalive_seconds: Annotated[int, Meta(ge=0, le=32767), Redis("tcp-keepalive", False)] = 300
    """TCP keepalive time; 0 disables it. A dead connection is closed after twice this time."""
    idle_seconds: Annotated[int, Meta(ge=0, le=31_536_000), Redis("timeout")] = 0
    """Close a connection that sends no command for this long; 0 disables this."""
    close_when_cut_off: bool = True
    """Disconnect clients while the node is cut off from a leader or the majority, so that they
    reconnect to another node."""
    slowlog_microseconds: Annotated[
        int, Meta(ge=-1, le=TIME_MAX), Redis("slowlog-log-slower-than")
    ] = 100_000
    """Threshold of the slow log; -1 disables it."""
    slowlog_entries_max: Annotated[int, Meta(ge=0, le=ENTRIES_MAX), Redis("slowlog-max-len")] = 128
    """Slow log entries kept per shard."""
    latency_monitor_milliseconds: Annotated[
        int, Meta(ge=0, le=TIME_MAX), Redis("latency-monitor-threshold")
    ] = 0
    """Threshold of the `LATENCY` history; 0 disables it."""
    notify_keyspace_events: Annotated[
        str, Form("letters", _parse_events), Redis("notify-keyspace-events", parse=_parse_events)
    ] = ""
    """Keyspace notifications: `K` or `E` for the channels, plus classes from `Ag$lshzxetdn`."""
    unixsocket: Annotated[File, Redis("unixsocket", False)] = ""
    """Optional Unix socket for clients, without TLS."""
    unixsocketperm: Annotated[
        str, Meta(pattern=r"^0?[0-7]{3}$"), Redis("unixsocketperm", False)
    ] = "600"
    """Mode of the Unix socket, in octal."""
    sentinel_name: Annotated[str, Meta(pattern=r"^[A-Za-z0-9._:-]{1,128}$")] = "mymaster"
    """Master name for Sentinel clients. The client port always answers `SENTINEL`."""
    sentinel_port: Annotated[int, Meta(ge=0, le=65535)] = 0
    """Optional Sentinel port on the host of `listen`, usually 26379. It gives no access to data."""
    sentinel_announce_port: Annotated[int, Meta(ge=0, le=65535)] = 0
    """Sentinel port advertised to clients, if a port mapping changes `sentinel_port`."""
    sentinel_requirepass: Annotated[str, Meta(max_length=PASSWORD_BYTES_MAX)] = ""
    """Password of the Sentinel port, which otherwise needs none."""
    sentinel_requirepass_file: File = ""
    """File with mode 0600 whose only line is the Sentinel password."""

    def shard_port(self, shard: int) -> int:
        """Return the port on which one shard alone listens for clients."""
        return self.port + 1 + shard

    @property
    def has_password(self) -> bool:
        """Whether clients need a password."""
        return bool(self.requirepass or self.requirepass_file)

    @property
    def is_protected(self) -> bool:
        """Whether remote clients are refused while the default user needs no password."""
        return not (self.insecure or self.tls_ca)

    def __repr__(self) -> str:
        """Return a short text without the password."""
        return f"ClientSection(listen={self.listen!r}, …)"


class HttpSection(Listener, Section, frozen=True):
    """The HTTP server for monitoring. It exposes no keys or values."""

    listen: Annotated[str, ADDRESS, Flag("--http-listen", "HOST:PORT")] = "127.0.0.1:9379"
    """Listen address for the status page, `/livez`, `/readyz` and `/metrics`."""
    connections_max: Annotated[int, Meta(ge=1, le=4096)] = 64
    """Connection limit. A further connection replaces the oldest idle one."""
    request_bytes_max: Annotated[int, Meta(ge=1024, le=1 << 20)] = 8192
    """Maximum request size."""
    request_seconds: Seconds = 10.0
    """Request timeout."""


class ClusterSection(HostCluster, frozen=True):
    """Membership. Use the same values on all initial members."""

    raise_replication: bool = True
    """Raise replication to 3 when the cluster grows to three nodes. Off by default if `replication`
    is set. `rafter-cli replicas` overrides it."""
    away_seconds: Annotated[float, Meta(ge=0, le=31_536_000)] = 600.0
    """Move the replicas of a node that is down for this long to other nodes; 0 disables this."""
    leader_zones: Annotated[str, _ZONES, Redis("leader-zones", parse=_parse_zones)] = ""
    """Zones that should lead, in order of preference, such as `east,west`. Other zones lead only
    while these cannot."""
    join: Annotated[list[str], Meta(max_length=NODES_MAX), MEMBER] = []  # noqa: RUF012 - copied
    """Members that a joining node contacts. In this section it needs only `join` and `token`."""
    token: Annotated[str, Meta(max_length=4096), Form("a join token", read_token)] = ""
    """Join token from `rafter-cli node add`, valid for one node. Keep it after joining."""
    pods: Annotated[int, Meta(ge=0, le=NODES_MAX)] = 0
    """Number of hosts `NAME-0`, `NAME-1`, ... that share this configuration. They create, join and
    rejoin their cluster automatically. 0 disables this."""
    hold_upgrade: Annotated[bool, Variable("RAFTERD_HOLD_UPGRADE")] = False
    """Keep the feature level until `rafter-cli upgrade finalize`, so that you can go back to the
    previous release. A new cluster starts at the level of that release. Also set by
    `RAFTERD_HOLD_UPGRADE`."""

    @property
    def joining(self) -> JoinToken | None:
        """The decoded join token, or None. May raise ValueError before `check_config`."""
        return read_token(self.token) if self.token else None

    @property
    def is_automatic(self) -> bool:
        """Whether the cluster splits and merges its groups automatically."""
        return False


class OpenCluster(ClusterSection, frozen=True):
    """[cluster] without a number of groups. `groups` is the number that it was founded with.

    That is 1, unless `rafterd.supervisor.bootstrap` finds the data of a cluster of release 0.1.0.
    """

    @property
    def is_automatic(self) -> bool:
        """Whether the cluster was bootstrapped with one group."""
        return self.groups == 1


class ShardingSection(Section, frozen=True):
    """Thresholds of automatic sharding. Use the same values on all nodes."""

    split_cpu: Annotated[float, Meta(ge=0.01, le=1)] = 0.8
    """Split a group whose leader's shard uses this fraction of a core, not counting connections
    that other shards could serve."""
    split_seconds: Annotated[float, Meta(ge=1, le=3600)] = 30.0
    """How long high load must last before a split."""
    free_cores_min: Annotated[float, Meta(ge=0, le=1024)] = 0.5
    """Split for load only if the machine of another shard has this many idle cores. Connections
    leave the busy shard of the only group at 1.5 times as many."""
    merge_cpu: Annotated[float, Meta(ge=0, le=1)] = 0.2
    """Merge two groups that together use less of a core; at most half of `split_cpu`. 0 is off."""
    merge_seconds: Annotated[float, Meta(ge=1, le=31_536_000)] = 1800.0
    """How long low load must last before a merge."""
    cross_group_share: Annotated[float, Meta(ge=0, le=1)] = 0.1
    """Merge above this share of cross-group commands. A split must stay below a third of it."""
    group_bytes_max: Annotated[int, Meta(ge=1 << 20, le=1 << 40)] = 4 << 30
    """Split a group that holds more data."""


class GatewaySection(Section, frozen=True):
    """Only for `rafterd gateway`."""

    endpoints: _Addresses = []  # noqa: RUF012 - msgspec copies it for each instance
    """Client addresses of nodes, at which the gateway finds its cluster. Set by `--endpoints`."""
    linger_seconds: Annotated[float, Meta(ge=0, le=3600)] = 20.0
    """After SIGTERM, serve until all clients have gone, but at most this long."""
    tcp: bool = True
    """Listen on `client.listen`. Without it, clients use `client.unixsocket`."""
    require_certificates: Annotated[bool, Since(9)] = True
    """If the nodes require client certificates, refuse to listen on TCP without `client.tls_ca`."""
    client_bytes_max: Annotated[int, Meta(ge=16 << 20, le=1 << 40), Since(9)] = 256 << 20
    """Upper limit of the budget for requests and unread replies: see `node.maxmemory_clients`."""


class LogSection(Section, frozen=True):
    """Logging to standard error."""

    level: Annotated[
        Literal["debug", "info", "warning", "error"], Flag("--log-level", "LEVEL"), Change.RELOAD
    ] = "info"
    """Log level: debug, info, warning or error."""
    format: Literal["logfmt", "json"] = "logfmt"
    """Format of each line."""


class Config(HostConfig, frozen=True):
    """A whole configuration. `load_config` makes it, and replaces `node.shards` = 0 by a number."""

    node: NodeSection = NodeSection()
    client: ClientSection = ClientSection()
    cluster: ClusterSection = ClusterSection()
    gateway: GatewaySection = GatewaySection()
    http: HttpSection = HttpSection()
    log: LogSection = LogSection()
    sharding: ShardingSection = ShardingSection()

    @property
    def nodes(self) -> dict[int, Address]:
        """See `HostConfig`. A cluster that this node joins may have more nodes."""
        own, token = self.node.id, self.cluster.joining
        if token is not None:
            found = dict(map(parse_member, self.cluster.join))
            if not self.is_guest:
                found[own] = Address.parse(token.address)
            return dict(sorted(found.items()))
        return super().nodes or {own: self._reachable_peer_address()}

    @property
    def is_guest(self) -> bool:
        """Whether this is the configuration of a gateway."""
        token = self.cluster.joining
        return token is not None and not token.address

    @property
    def linger_seconds(self) -> float:
        """How long the process may go on serving after it is told to stop."""
        return self.gateway.linger_seconds if self.is_guest else 0.0

    def _reachable_peer_address(self) -> Address:
        """Return `peer.listen`, with a wildcard replaced by an address of this machine."""
        peer, client = self.peer, self.client
        port = peer.announce_port or peer.port
        if self.cluster.pods:
            return Address(peer.announce_host or socket.gethostname(), port)
        if not peer.address.is_wildcard:
            return Address(peer.host, port)
        host = peer.announce_host or client.announce_host
        if not (host or client.address.is_wildcard or client.address.is_loopback):
            host = client.host
        return Address(host or socket.gethostname(), port)

    @property
    def founds_alone(self) -> bool:
        """Whether this node, if empty, bootstraps a cluster without contacting any other."""
        return not self.cluster.token and len(self.cluster.initial) <= 1

    def with_earlier_groups(self) -> Config:
        """Return the configuration as release 0.1.0 read it without `cluster.groups`."""
        cluster = msgspec.structs.replace(self.cluster, groups=EARLIER_GROUPS)
        return msgspec.structs.replace(self, cluster=cluster)

    @property
    def founders(self) -> tuple[int, ...]:
        """The cluster's initial members, in ascending order."""
        token = self.cluster.joining
        return tuple(self.nodes) if token is None else token.founders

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
        return socket.gethostname() if self.is_guest else self.nodes[self.node.id].host

    @property
    def announce_port(self) -> int:
        """The port that goes with `announce_host`."""
        return self.client.announce_port or self.client.port

    @property
    def peer_address(self) -> Address:
        """The address of shard 0 for other nodes, which they remember. Empty for a gateway."""
        if self.is_guest:
            return Address("", 0)
        host = self.peer.announce_host or self.nodes[self.node.id].host
        return Address(host, self.peer.announce_port or self.peer.port)

    def members(self, group: int) -> tuple[int, ...]:
        """Return the initial members that got a replica of a group, preferred leader first."""
        return group_members(group, self.founders, self.cluster.replication)


SECTIONS = {section.name: section.type for section in msgspec.structs.fields(Config)}
SETTINGS = {
    f"{name}.{field.name}": Declaration(name, field)
    for name, section in SECTIONS.items()
    for field in msgspec.structs.fields(section)
}
PASSWORD_KEYS = tuple(filter(is_secret, ClientSection.__struct_fields__))
"""The passwords in [client]. Each has a second key with the suffix `_file`."""
