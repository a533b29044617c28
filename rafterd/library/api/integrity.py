"""Compares the digests that the replicas of a group compute at the same log index."""

from __future__ import annotations

import logging
from collections.abc import Callable
from typing import NamedTuple

from rafter_core.log_event import LogEvent
from rafterd.library.api.events import ReplicasDiffer
from rafterd.library.catalog.gossip import Gossip
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.repair.verdict import judge, partition

logger = logging.getLogger(f"rafter.{__name__}")


class Comparison(NamedTuple):
    """The result of an integrity check. Each list in `equal` has nodes with the same state."""

    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    equal: list[list[int]]
    missing: list[int]


class Integrity:
    """Evaluates the last check of each group. Use it on the node's loop."""

    def __init__(self, node: int, gossip: Gossip, tell: Callable[[ReplicasDiffer], None]) -> None:
        self.differences: dict[int, str] = {}
        self._node = node
        self._gossip = gossip
        self._tell = tell

    def compare(self, replica: Replica) -> Comparison:
        """Return what the members have reported so far for the newest check."""
        group, members = replica.group, replica.node.membership.nodes
        reports = self._gossip.reports(group).items()
        found = {node: each.digest for node, each in reports if each.record.replica in members}
        found[self._node] = self._gossip.digests.get(group, (0, 0))
        index = max(at for at, _ in found.values())
        digests = {node: digest for node, (at, digest) in found.items() if at == index > 0}
        return Comparison(index, partition(digests), sorted({*replica.members} - digests.keys()))

    def review(self, replica: Replica) -> None:
        """Report a difference. It stands until a check finds all members equal."""
        group = replica.group
        reports = self._gossip.reports(group).values()
        if group not in self.differences and not any(each.digest[0] for each in reports):
            return
        index, equal, missing = self.compare(replica)
        if len(equal) < 2:
            if not missing:
                self.differences.pop(group, None)
            return
        verdict = judge(
            equal, (), members=replica.members, voters=replica.voters, leader=equal[0][0]
        )
        detail = verdict.detail
        if verdict.node:
            detail += f"; rebuild the replica on node {verdict.node}"
        if self.differences.get(group) != detail:
            self.differences[group] = detail
            logger.error(LogEvent("replicas differ", group=group, index=index, detail=detail))
            self._tell(ReplicasDiffer(group, index, detail))
