"""The placement of groups: which nodes have a replica, and which shard of a node owns the replica.

Every node computes the same first placement from the initial configuration. Later ones are in the
cluster's map.

In raft a replica has an id of its own. It is the id of the node for the first placement. A replica
that a node gets later has a *generation* above the 16 bits of the node. So an id is never used
twice, also if a node gives a group away and gets it again.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

SYSTEM_GROUP = 0
"""The group that replicates the cluster map. It has a replica on each node, and no slots."""
GROWN_GROUPS_MAX: Final = 1024
"""Groups can be created at run time until the cluster has this many."""


_NODE_BITS: Final = 16
_NODE_MASK: Final = (1 << _NODE_BITS) - 1


def replica_id(node: int, generation: int) -> int:
    """Return the id in raft of the replica that a node got in a generation, 0 for the first."""
    return (generation << _NODE_BITS) | node


def generation_of(replica: int) -> int:
    """Return the generation of a replica: the version of the map that first had it, 0 if none."""
    return replica >> _NODE_BITS


def node_of(replica: int) -> int:
    """Return the node of a replica, by its id in raft; 0 for none."""
    return replica & _NODE_MASK


def nodes_of(replicas: tuple[int, ...]) -> tuple[int, ...]:
    """Return the nodes of replicas, both in ascending order."""
    if not replicas or replicas[-1] <= _NODE_MASK:
        return replicas
    return tuple(sorted({replica & _NODE_MASK for replica in replicas}))


def replica_on(replicas: Iterable[int], node: int) -> int:
    """Return the one of some replicas, by their ids in raft, that is on a node; 0 if none is."""
    for replica in replicas:
        if replica & _NODE_MASK == node:
            return replica
    return 0


def shard_of_group(group: int, shards: int) -> int:
    """Return the shard that owns a group on a node with that many shards."""
    return group % shards


def groups_of_shard(shard: int, shards: int, groups: int) -> range:
    """Return the data groups, of 1 to `groups`, that one shard owns, in ascending order."""
    return range(shard or shards, groups + 1, shards)


def group_members(group: int, nodes: Iterable[int], replication: int) -> tuple[int, ...]:
    """Return the nodes with a replica of a group. The first node is its preferred leader.

    The nodes are taken in ascending order of id, cyclically, from the position `group % number of
    nodes` on. This spreads replicas and preferred leaders evenly.
    """
    ring = sorted(nodes)
    if not 1 <= replication <= len(ring):
        raise ValueError(f"replication {replication} is impossible with {len(ring)} nodes")
    first = group % len(ring)
    return tuple(ring[(first + step) % len(ring)] for step in range(replication))


def pack_nodes(nodes: Sequence[int]) -> tuple[int, int]:
    """Return up to 8 node IDs as two counters; zeros if there are more, or an ID is too high."""
    if len(nodes) > 8 or max(nodes, default=0) > 0xFFFF:
        return 0, 0
    first, second = 0, 0
    for node in nodes[:4]:
        first = (first << 16) | node
    for node in nodes[4:]:
        second = (second << 16) | node
    return first, second


def unpack_nodes(first: int, second: int) -> set[int]:
    """Reverse `pack_nodes`."""
    return {(word >> shift) & 0xFFFF for word in (first, second) for shift in (0, 16, 32, 48)} - {0}
