"""The cluster as a shard sees it: its nodes and groups, and the shard that stands for each group.

What a cluster client calls a node is one *shard* here: a host with the port on which that shard
alone listens. A shard stands for the groups that it leads. While a group has no known leader a
replica stands in, since every shard forwards what it does not lead.
"""

from __future__ import annotations

from hashlib import sha1
from typing import NamedTuple


class NodeView(NamedTuple):
    """A node as clients reach it: shard i listens on `shard_ports[i]`, all shards on `port`.

    `is_reachable` says whether this shard has a link to the node, `has_tls` whether its ports speak
    TLS.
    """

    node: int
    host: str
    port: int
    peer_port: int
    shard_ports: tuple[int, ...]
    is_reachable: bool = True
    has_tls: bool = False


class GroupView(NamedTuple):
    """One range of slots, the group that owns it, and the nodes of its replicas.

    `leader` is 0 while none is known. A group has one view per range, so none without slots.
    """

    group: int
    slot_first: int
    slot_last: int
    leader: int
    term: int
    replicas: tuple[int, ...]


class ClusterView(NamedTuple):
    """The cluster as this shard sees it now; nodes in order of their ids, groups of their slots.

    A node whose shard count is not known yet has one shard port: its base port. The frames are
    those that this node has exchanged with others.
    """

    cluster_id: int
    node: int
    shard: int
    nodes: tuple[NodeView, ...]
    groups: tuple[GroupView, ...]
    frames_sent: int = 0
    frames_received: int = 0


class ShardAddress(NamedTuple):
    """A shard as a cluster client's "node"."""

    node: int
    shard: int
    identity: bytes
    host: str
    port: int
    peer_port: int
    is_reachable: bool
    has_tls: bool


class Topology:
    """The shards of a cluster view, and the shard that stands for each group. Made for one reply.

    In Redis a node has one role. So a shard that stands for a group is not listed as a replica of
    other groups: some clients would take it for a replica, and send it no more commands. And a
    replica has one primary, whose keys it lists: the shard that stands for its first group.
    """

    def __init__(self, view: ClusterView) -> None:
        self.view = view
        self.shards: dict[tuple[int, int], ShardAddress] = {}
        self._shard_counts: dict[int, int] = {}
        for node in view.nodes:
            self._shard_counts[node.node] = len(node.shard_ports)
            for shard, port in enumerate(node.shard_ports):
                self.shards[node.node, shard] = ShardAddress(
                    node.node,
                    shard,
                    shard_identity(view.cluster_id, node.node, shard),
                    node.host,
                    port,
                    node.peer_port + shard,
                    node.is_reachable,
                    node.has_tls,
                )
        self.served: dict[ShardAddress, list[GroupView]] = {s: [] for s in self.shards.values()}
        """The groups that each shard stands for, in order of nodes and shards."""
        self._stands: dict[int, ShardAddress] = {}
        for group in view.groups:
            standing = self._standing(group)
            if standing is not None:
                self._stands[group.group] = standing
                self.served[standing].append(group)
        self.primaries: dict[ShardAddress, ShardAddress] = {}
        """The replicas, each with the shard that is reported as its primary."""
        for group in view.groups:
            for holder in self._holders(group):
                if not self.served[holder]:
                    self.primaries.setdefault(holder, self._stands[group.group])

    def _holder(self, group: GroupView, node: int) -> ShardAddress | None:
        """Return the shard of a node that holds the group; None if the node is not in the view."""
        count = self._shard_counts.get(node)
        return None if count is None else self.shards[node, group.group % count]

    def _holders(self, group: GroupView) -> list[ShardAddress]:
        return [shard for node in group.replicas if (shard := self._holder(group, node))]

    def _standing(self, group: GroupView) -> ShardAddress | None:
        """Return the leader's shard, or the first that can be reached while there is no leader."""
        if group.leader in group.replicas:
            shard = self._holder(group, group.leader)
            if shard is not None:
                return shard
        return min(self._holders(group), key=lambda shard: not shard.is_reachable, default=None)

    def listed(self, group: GroupView) -> list[ShardAddress]:
        """Return the shard that stands for the group, and then its replicas; maybe none."""
        first = self._stands.get(group.group)
        if first is None:
            return []
        return [first, *(s for s in self._holders(group) if self.primaries.get(s) == first)]

    def stand_ins(self) -> dict[int, ShardAddress]:
        """Return the shards that stand for a group without leading it, by group."""
        leaders = {each.group: each.leader for each in self.view.groups}
        return {group: each for group, each in self._stands.items() if each.node != leaders[group]}


def own_groups(view: ClusterView) -> list[int]:
    """Return the groups that the local shard represents, in ascending order."""
    topology = Topology(view)
    shard = topology.shards.get((view.node, view.shard))
    return [] if shard is None else sorted({group.group for group in topology.served[shard]})


def followed_groups(view: ClusterView) -> set[int]:
    """Return the groups of the local shard's primary; none unless it is listed as a replica."""
    topology = Topology(view)
    shard = topology.shards.get((view.node, view.shard))
    primary = None if shard is None else topology.primaries.get(shard)
    return set() if primary is None else {group.group for group in topology.served[primary]}


def has_primary_per_group(view: ClusterView) -> bool:
    """Return whether no shard stands for more than one group.

    A client that then takes a replica for a primary must lack another primary.
    """
    return all(len({each.group for each in led}) <= 1 for led in Topology(view).served.values())


def groups_in_doubt(view: ClusterView) -> list[int]:
    """Return the groups without a leader, and those whose leader cannot be reached."""
    reachable = {node.node for node in view.nodes if node.is_reachable}
    return sorted({group.group for group in view.groups if group.leader not in reachable})


def shard_identity(cluster_id: int, node: int, shard: int) -> bytes:
    """Return the 40 hexadecimal digits that name a shard to cluster clients."""
    text = f"rafter {cluster_id} {node} {shard}"
    return sha1(text.encode(), usedforsecurity=False).hexdigest().encode()
