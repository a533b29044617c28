"""Ties handles and requests to one group, although another may get its number.

A handle holds the `Life` of its group, which ends with the deletion. A request carries the stamp of
the group's identity, and only a replica with that identity serves it.
"""

from __future__ import annotations

from dataclasses import dataclass

from rafterd.library.catalog.gossip import Gossip
from rafterd.library.catalog.records import GroupIdentity, GroupRecord, Stage
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.placement import nodes_of
from rafterd.multiraft.routing.requests import Request

DELETED = "it was deleted; create_group and join_group can use its number again"
REPLACED = "the handle is of an earlier group with this number, which was deleted or replaced"


@dataclass
class Life:
    """One group, as its handles know it. `lineage` is 0 until the group is known to have run."""

    lineage: int = 0
    end: str = ""
    """Why the handles no longer work."""


class Lives:
    """The present life of each group number. It outlasts a restart of its `Node`."""

    def __init__(self) -> None:
        self._lives: dict[int, Life] = {}

    def of(self, group: int) -> Life:
        """Return the life for a new handle."""
        return self._lives.setdefault(group, Life())

    def follow(self, group: int, record: GroupRecord) -> None:
        """End the life of a group that is deleted, or that the record no longer describes."""
        life, lineage = self.of(group), record.identity.lineage
        if record.is_deleted:
            life.end = DELETED
            return
        if life.end or life.lineage not in (0, lineage):
            life.end = life.end or REPLACED
            life = self._lives[group] = Life()
        if record.has_run and record.identity.members:
            life.lineage = lineage


class Targets:
    """The identity that this node's requests and replica have, by group. On the node's loop."""

    def __init__(self, host: GroupHost, gossip: Gossip) -> None:
        self._host = host
        self._gossip = gossip
        self._node = host.registry.local_node
        self.identities: dict[int, GroupIdentity] = {}

    def aim(self, group: int, record: GroupRecord) -> None:
        """Send requests to the group of a record. Those for another group fail."""
        router, identity = self._host.router, record.identity
        router.add_group(group, nodes_of(record.members.nodes))
        if self.identities.get(group, identity) != identity:
            router.abandon(group)
        self.identities[group] = identity
        router.set_epoch(group, identity.stamp)

    def forget(self, group: int) -> None:
        """Fail the requests for a deleted group."""
        if self.identities.pop(group, None) is not None:
            self._host.router.abandon(group)

    def ask_others(self, group: int, record: GroupRecord) -> None:
        """Have the router ask the members for the leader, as no local replica hears of it."""
        nodes = {
            node
            for node, each in self._gossip.records(group).items()
            if each.identity == record.identity and each.stage is Stage.MEMBER
        }
        nodes = nodes.union(nodes_of(record.members.nodes)) - {self._node}
        self._host.router.set_members(group, tuple(sorted(nodes)))

    def is_meant(self, request: Request) -> bool:
        """Tell whether a peer's request is for the group that has its number here."""
        identity = self.identities.get(request.batch.group)
        is_of_peer = request.origin is not None
        return is_of_peer and identity is not None and request.epoch == identity.stamp
