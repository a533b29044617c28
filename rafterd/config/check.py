"""Checks the syntax of values, and the rules between settings.

A check yields its problems instead of raising, so that the user sees all of them at once.
"""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from rafter_kv.password import PASSWORD_BYTES_MAX
from rafter_transport.addresses import PORT_MAX
from rafter_transport.tls import check_name_pattern
from rafterd.config.schema import NOT_SHOWN, PASSWORD_KEYS, SETTINGS, Config
from rafterd.multiraft.address import MEMBER_FORM, Address, parse_member
from rafterd.multiraft.engine.leases import lease_timeout_ticks_min

_AT_LEAST = (
    ("client.query_buffer_bytes_max", "client.value_bytes_max"),
    ("peer.frame_bytes_max", "raft.message_bytes_max"),
    ("peer.frame_bytes_max", "client.query_buffer_bytes_max"),
    ("peer.pending_bytes_max", "peer.frame_bytes_max"),
    ("peer.node_bytes_max", "peer.pending_bytes_max"),
)
_OF_ENTRIES = ("raft.uncommitted_bytes_max", "storage.segment_bytes")
_ENTRY_BYTES = 8 << 20
"""Enough for values of any size, since those enter the log in chunks."""


class Problem(NamedTuple):
    """An invalid setting, what is allowed instead, and why. `item` is the invalid list item."""

    key: str
    allowed: str
    reason: str = ""
    item: object = None


class Port(NamedTuple):
    """A port that a process of this node listens on, with its key and purpose for messages."""

    key: str
    address: Address
    purpose: str


def check_config(config: Config) -> list[Problem]:
    """Return the problems of a configuration in which each single key is valid."""
    problems = [*_check_forms(config)] or [*_check_token(config)]
    if problems:
        return problems  # the other checks need valid addresses
    return [
        *_check_membership(config),
        *_check_ports(config),
        *_check_tls(config),
        *_check_exposure(config),
        *_check_password(config),
        *_check_ticks(config),
        *_check_sizes(config),
        *_check_sharding(config),
    ]


def listening_ports(config: Config) -> list[Port]:
    """Return this node's listening ports, with the HTTP port last."""
    client, peer, http = config.client.address, config.peer.address, config.http.address
    ports = [Port("client.listen", client, "clients of all shards")]
    is_gateway = config.is_guest or bool(config.gateway.endpoints)  # also before its invitation
    if is_gateway and not config.gateway.tcp:
        ports.clear()
    shards = range(0 if is_gateway else config.node.shards)
    for shard in shards:
        address = Address(client.host, config.client.shard_port(shard))
        ports.append(Port("client.listen", address, f"clients of shard {shard}"))
    for shard in shards:
        address = Address(peer.host, config.peer.shard_port(shard))
        ports.append(Port("peer.listen", address, f"peers of shard {shard}"))
    if config.client.sentinel_port:
        address = Address(client.host, config.client.sentinel_port)
        ports.append(Port("client.sentinel_port", address, "Sentinel clients"))
    ports.append(Port("http.listen", http, "health and metrics"))
    return ports


def _check_forms(config: Config) -> Iterator[Problem]:
    defaults = Config()
    for key, setting in SETTINGS.items():
        value = setting.value(config)
        if setting.form and value != setting.value(defaults):
            for item in value if isinstance(value, list) else [value]:
                try:
                    setting.form.parse(str(item))
                except ValueError as error:
                    yield Problem(key, setting.form.allowed, str(error), item)
    if config.node.data_dir.startswith("~") and not Path(config.node.data_dir).exists():
        yield Problem("node.data_dir", "the home directory of an existing user")


def _check_token(config: Config) -> Iterator[Problem]:
    cluster, token = config.cluster, config.cluster.joining
    if token is None:
        if cluster.join:
            yield Problem("cluster.token", "a join token from `rafter-cli node add`")
        return
    if not cluster.join:
        yield Problem("cluster.join", f"nodes of the cluster, each as {MEMBER_FORM}")
    if cluster.initial:
        yield Problem("cluster.initial", "nothing, for a node that joins")
    for key, wanted in token.settings().items():
        if SETTINGS[key].value(config) != wanted:
            yield Problem(key, f"{wanted}, as in cluster.token; it can be left out")


def _check_membership(config: Config) -> Iterator[Problem]:
    key, own = "cluster.initial", config.node.id
    if config.cluster.pods and config.cluster.initial:
        yield Problem(key, "nothing, since cluster.pods is set")
    members: dict[int, Address] = {}
    for text in config.cluster.initial:
        node, address = parse_member(text)
        if node in members:
            yield Problem(key, f"each node once, but id {node} is listed twice", item=text)
        if address in members.values():
            yield Problem(key, f"each address once, but {address} is listed twice", item=text)
        if address.is_wildcard:
            yield Problem(key, "an address that the other nodes can connect to", item=text)
        members[node] = address
    if len(members) < len(config.cluster.initial):
        return  # the other checks need unique ids
    if listed := members.get(own):
        if listed.port != config.peer_address.port:
            setting = "peer.announce_port" if config.peer.announce_port else "peer.listen"
            yield Problem(setting, f"the port that {key} gives to node {own}: {listed.port}")
        if config.peer.address.is_loopback and listed.is_external:
            yield Problem("peer.listen", f"an address that other nodes reach: {key} has {listed}")
    elif members:
        yield Problem("node.id", f"an id listed in {key}: {', '.join(map(str, sorted(members)))}")
    node_count = len(members) or 1
    if not config.cluster.token and config.cluster.replication > node_count:
        yield Problem("cluster.replication", f"1 to the number of nodes in {key}, {node_count}")


def _check_ports(config: Config) -> Iterator[Problem]:
    ports, shards = listening_ports(config), config.node.shards
    first: dict[tuple[str, str], str] = {}  # one problem for each pair of settings
    for position, (key, address, purpose) in enumerate(ports):
        if address.port > PORT_MAX:
            allowed = f"a lower port for {shards} shards: {purpose} would listen on {address.port}"
            first.setdefault((key, ""), allowed)
        for other in ports[:position]:
            if other.address.port == address.port and other.address.may_share_interface(address):
                first.setdefault(
                    (key, other.key),
                    f"a separate port: {address.port} would serve {other.purpose} "
                    f"({other.key} = {SETTINGS[other.key].value(config)}) and {purpose}",
                )
    yield from (Problem(key, allowed) for (key, _), allowed in first.items())
    for key, last in (
        ("client.announce_port", config.client.announce_port + shards),
        ("peer.announce_port", config.peer.announce_port + shards - 1),
    ):
        if last > PORT_MAX:
            yield Problem(key, f"a lower port for {shards} shards: the last would advertise {last}")
    if config.client.sentinel_announce_port and not config.client.sentinel_port:
        yield Problem("client.sentinel_announce_port", "0, since client.sentinel_port is not set")
    if not (config.gateway.tcp or config.client.unixsocket):
        yield Problem("client.unixsocket", "a path, since gateway.tcp is false")
    own = config.nodes.get(config.node.id)
    for node, address in config.nodes.items():
        if own and address.host == own.host and 0 < address.port - own.port < shards:
            allowed = f"{shards} free ports, one per shard: node {node} listens on {address}"
            yield Problem("peer.listen", allowed)


def _check_tls(config: Config) -> Iterator[Problem]:
    """Check that the TLS files are set together. Startup checks their content."""
    names = ("tls_certificate", "tls_key", "tls_ca")
    for section, needed in (("peer", names), ("client", names[:2])):
        given = [name for name in names if SETTINGS[f"{section}.{name}"].value(config)]
        for name in needed:
            if given and name not in given:
                yield Problem(f"{section}.{name}", f"a file, since {section}.{given[0]} is set")
    if allowed := check_name_pattern(config.peer.tls_name):
        yield Problem("peer.tls_name", allowed)


def _check_exposure(config: Config) -> Iterator[Problem]:
    peer, client = config.peer, config.client
    if not (peer.address.is_loopback or peer.has_tls or peer.insecure):
        yield Problem(
            "peer.listen",
            "a loopback address, unless peer.tls_certificate and peer.tls_key are set, or "
            "peer.insecure = true: without TLS anyone who reaches this port can read and "
            "change all data; set it only on a network that you trust",
        )
    if not (client.address.is_loopback or client.has_tls or client.plaintext or client.insecure):
        yield Problem(
            "client.listen",
            "a loopback address, unless client.tls_certificate and client.tls_key are set. On a "
            "network that you trust, set client.plaintext = true and a password, or "
            "client.insecure = true to admit anyone who reaches this port",
        )
    cluster = config.cluster
    listed = config.nodes if cluster.initial or cluster.token or cluster.pods else {}
    own = listed.get(config.node.id, config.peer.address)
    if client.address.is_wildcard and not client.announce_host and own.is_wildcard:
        allowed = f"the host to advertise, since client.listen = {client.listen} is a wildcard"
        yield Problem("client.announce_host", allowed)


def _check_password(config: Config) -> Iterator[Problem]:
    for name in PASSWORD_KEYS:
        key, password = f"client.{name}", getattr(config.client, name)
        if password == NOT_SHOWN:
            yield Problem(key, "the password, which `config show` left out")
        elif len(password.encode("utf-8", "surrogateescape")) > PASSWORD_BYTES_MAX:
            yield Problem(key, f"at most {PASSWORD_BYTES_MAX} bytes")
        if password and getattr(config.client, f"{name}_file"):
            yield Problem(f"{key}_file", f"nothing, as {key} is set")


def _check_sharding(config: Config) -> Iterator[Problem]:
    limit = config.sharding.split_cpu / 2
    if config.sharding.merge_cpu > limit:
        allowed = f"at most half of sharding.split_cpu, so at most {limit}"
        yield Problem("sharding.merge_cpu", allowed, "merged groups would split again")


def _check_ticks(config: Config) -> Iterator[Problem]:
    key = "raft.election_timeout_ticks"
    heartbeat, election = config.raft.heartbeat_ticks, config.raft.election_timeout_ticks
    if election <= 2 * heartbeat:
        yield Problem(key, f"more than twice raft.heartbeat_ticks, so at least {2 * heartbeat + 1}")
    elif config.raft.read_mode == "lease" and election < lease_timeout_ticks_min(heartbeat):
        allowed = f'at least {lease_timeout_ticks_min(heartbeat)} with raft.read_mode = "lease"'
        yield Problem(key, allowed, "leases would expire before the next heartbeat")


def _check_sizes(config: Config) -> Iterator[Problem]:
    for key, other in _AT_LEAST:
        if SETTINGS[key].value(config) < (least := SETTINGS[other].value(config)):
            yield Problem(key, f"at least {other}, {least}")
    value_bytes = config.client.value_bytes_max
    for key in _OF_ENTRIES:
        if SETTINGS[key].value(config) < (least := min(value_bytes, _ENTRY_BYTES)):
            name = "client.value_bytes_max, " if least == value_bytes else ""
            yield Problem(key, f"at least {name}{least}")
    try:
        config.express_limits.validate()
    except ValueError as error:
        allowed = f"0 for no limit, or enough for {config.node.shards} shards; for one: {error}"
        yield Problem("snapshot.bytes_per_second", allowed)
