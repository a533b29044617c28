"""How a program configures a node."""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass
from pathlib import Path

from rafterd.multiraft.address import Address
from rafterd.multiraft.settings import (
    EARLIER_GROUPS,
    HostClient,
    HostCluster,
    HostConfig,
    HostNode,
    PeerSection,
    RaftSection,
    SnapshotSection,
    StorageSection,
)

NODE_ID_MAX = 65535
GROUPS_MAX = 65535
SEGMENT_BYTES = 8 << 20


class _Settings(HostConfig, frozen=True, kw_only=True):
    node: HostNode
    cluster: HostCluster
    client: HostClient = HostClient()


@dataclass(frozen=True, kw_only=True, slots=True)
class Tls:
    """The certificates with which nodes authenticate each other; `rafterd cert` creates them."""

    certificate: Path
    key: Path
    authority: Path


@dataclass(frozen=True, kw_only=True, slots=True)
class NodeConfig:
    """One node of a cluster.

    `peers` has the address of each initially known node, its own included, as "host:port". `data`
    is a directory that belongs to this node alone. All nodes of a cluster have the same name in
    `cluster`, which keeps other clusters out.

    `listen` is the listen address, if that is not the address in `peers`. An address beyond
    loopback needs `tls`, or `insecure=True`, which says that the network is trusted.

    Nodes replace a crashed leader at once, and a silent one after 12 to 24 `tick_seconds`.
    A group takes a snapshot and compacts its log after `snapshot_after_bytes` of commands.
    Pending commands use at most `pending_bytes`; further calls wait for space. All groups together
    keep about `cache_bytes` of recent log entries in memory, and idle ones none. Their log grows by
    preallocated files of `segment_bytes`. Deleted data leaves the log and the snapshots within
    `purge_seconds`, unless that is 0.

    `socket` is where the node listens for `NodeClient` and `rafterd library`. Replicas of machines
    with a `digest` method are compared every `check_seconds`, or never if that is 0.

    With `hold_upgrade`, this node's groups use nothing that the previous release lacks, so that
    nodes can go back to it. To finalize the upgrade, restart all nodes without it.
    """

    node_id: int
    peers: Mapping[int, str]
    data: Path
    cluster: str = "default"
    listen: str = ""
    tls: Tls | None = None
    insecure: bool = False
    tick_seconds: float = 0.05
    snapshot_after_bytes: int = 16 << 20
    pending_bytes: int = 64 << 20
    socket: Path | None = None
    check_seconds: float = 60.0
    cache_bytes: int = 64 << 20
    segment_bytes: int = SEGMENT_BYTES
    purge_seconds: int = 86_400
    hold_upgrade: bool = False

    def __post_init__(self) -> None:
        """Raise ValueError for an invalid setting."""
        if self.node_id not in self.peers:
            raise ValueError(f"node {self.node_id} is not among the peers {sorted(self.peers)}")
        for node in self.peers:
            check_node_id(node)
        addresses = {
            node: parse_address(text, f"peers[{node}]") for node, text in self.peers.items()
        }
        listen = parse_address(self.listen, "listen") if self.listen else addresses[self.node_id]
        if not (listen.is_loopback or self.tls or self.insecure):
            raise ValueError(
                f"{listen} can be reached from other machines: set `tls`, or `insecure=True` if "
                "the network is trusted"
            )
        if not 0.005 <= self.tick_seconds <= 10:
            raise ValueError(f"tick_seconds = {self.tick_seconds}: must be from 0.005 to 10")
        if self.cache_bytes < 0:
            raise ValueError(f"cache_bytes = {self.cache_bytes}: must be 0 or more")
        if not SEGMENT_BYTES <= self.segment_bytes <= 1 << 30:
            raise ValueError(f"segment_bytes = {self.segment_bytes}: must be from 8 MiB to 1 GiB")
        if not 0 <= self.purge_seconds <= 1 << 32:
            raise ValueError(f"purge_seconds = {self.purge_seconds}: must be from 0 to {1 << 32}")
        if not self.check_seconds >= 0:
            raise ValueError(f"check_seconds = {self.check_seconds}: must be 0 or more")

    def host_config(self) -> HostConfig:
        """Return the settings of the node, in the sections that the server's configuration has."""
        tls = self.tls
        own = self.peers[self.node_id]
        listen = self.listen or own
        return _Settings(
            node=HostNode(id=self.node_id, data_dir=str(self.data), shards=1),
            peer=PeerSection(
                listen=listen,
                announce_host=Address.parse(own).host,
                insecure=self.insecure,
                tls_certificate=str(tls.certificate) if tls else "",
                tls_key=str(tls.key) if tls else "",
                tls_ca=str(tls.authority) if tls else "",
            ),
            cluster=HostCluster(
                name=self.cluster,
                groups=EARLIER_GROUPS,  # only a part of the cluster id and the identity
                initial=[f"{node}@{address}" for node, address in sorted(self.peers.items())],
            ),
            raft=RaftSection(tick_milliseconds=round(1000 * self.tick_seconds)),
            storage=StorageSection(segment_bytes=self.segment_bytes),
            snapshot=SnapshotSection(
                log_bytes=self.snapshot_after_bytes, purge_seconds=self.purge_seconds
            ),
        )


def check_node_id(node: int) -> None:
    """Raise ValueError for an id that no node can have."""
    if not 1 <= node <= NODE_ID_MAX:
        raise ValueError(f"node id {node}: must be from 1 to {NODE_ID_MAX}")


def check_group(number: int) -> None:
    """Raise ValueError for a number that no group can have."""
    if not 1 <= number <= GROUPS_MAX:
        raise ValueError(f"group {number}: must be from 1 to {GROUPS_MAX}")


def initial_members(number: int, members: Collection[int] | None) -> tuple[int, ...] | None:
    """Return the members that a program has named, in order. Raises ValueError."""
    if members is None:
        return None
    if not members:
        raise ValueError(f"group {number} has no members")
    for node in members:
        check_node_id(node)
    return tuple(sorted({*members}))


def parse_address(text: str, what: str) -> Address:
    """Return the address in "host:port". Raises ValueError, which names it as `what`."""
    try:
        return Address.parse(text)
    except ValueError as error:
        raise ValueError(f"{what} = {text!r}: {error}; expected host:port") from error
