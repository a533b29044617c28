"""Compares the digests that the replicas of a group compute at the same log index."""

from __future__ import annotations

import logging
from collections.abc import Callable, Collection
from dataclasses import asdict
from typing import Final, NamedTuple

from rafter_core.log_event import LogEvent
from rafterd.library.api.events import ReplicasDiffer
from rafterd.library.catalog.gossip import Gossip
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.repair.verdict import judge, partition

logger = logging.getLogger(f"rafter.{__name__}")

WAIT_SECONDS: Final = 5.0
"""How long the report of a difference waits for the digests of other connected members."""


class Comparison(NamedTuple):
    """The result of an integrity check. Each list in `equal` has nodes with the same state."""

    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    equal: list[list[int]]
    missing: list[int]


class Integrity:
    """Evaluates the last check of each group. Use it on the node's loop."""

    def __init__(self, node: int, gossip: Gossip, tell: Callable[[ReplicasDiffer], None]) -> None:
        self.differences: dict[int, str] = {}
        self._pending: dict[int, tuple[float, ReplicasDiffer]] = {}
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

    def _compare_outcomes(self, replica: Replica, index: int) -> list[list[int]]:
        """Return the sets of nodes on which calls had the same outcomes, up to a check."""
        gossip, group, members = self._gossip, replica.group, replica.node.membership.nodes
        found = {
            node: each.outcomes
            for node, each in gossip.reports(group).items()
            if each.record.replica in members and each.digest[0] == index
        }
        if gossip.digests.get(group, (0, 0))[0] == index:
            found[self._node] = gossip.outcomes.get(group)
        return partition({node: each for node, each in found.items() if each is not None})

    def compare_results(self, replica: Replica) -> list[list[int]]:
        """Return the sets of nodes with the same results at this replica's last comparison."""
        group, members = replica.group, replica.node.membership.nodes
        if group not in self._gossip.results:
            return []
        index, own = self._gossip.results[group]
        found = {
            node: each.results[1]
            for node, each in self._gossip.reports(group).items()
            if each.record.replica in members and each.results[0] == index
        }
        return partition(found | {self._node: own})

    def settled_index(self, replica: Replica, running: Collection[int]) -> int:
        """Return the index of the last comparison of results, or 0 while it lacks votes.

        It needs a majority that agrees with this replica, or that has all `running` voters.
        """
        sets, voters = self.compare_results(replica), {*replica.voters}
        if voters == {self._node}:
            return replica.node.applied
        own = next((each for each in sets if self._node in each), ())
        is_complete = not voters.intersection(running).difference(*sets)
        is_settled = 2 * len(voters.intersection(running if is_complete else own)) > len(voters)
        return self._gossip.results[replica.group][0] if sets and is_settled else 0

    def needs_check(self, replica: Replica) -> bool:
        """Tell whether results differ, and no check has reported that yet."""
        group, gossip = replica.group, self._gossip
        if group in self.differences or len(self.compare_results(replica)) < 2:
            return False
        return gossip.digests.get(group, (0, 0))[0] < gossip.results[group][0]

    def is_outvoted(self, replica: Replica) -> bool:
        """Tell whether calls had other outcomes here than on a majority of the voters.

        That does not count while a leader repairs this replica, since the repair makes a majority.
        """
        gossip = self._gossip
        leader = gossip.reports(replica.group).get(gossip.leader(replica.group))
        if leader and replica.node.node_id in leader.repairing:
            return False
        sets = self.compare_results(replica)
        if self._gossip.outcomes.get(replica.group) is not None:
            sets += self._compare_outcomes(replica, self._gossip.digests[replica.group][0])
        if not sets:
            return False
        voters = {*replica.voters}
        return any(
            self._node not in each and 2 * len(voters & {*each}) > len(voters) for each in sets
        )

    def _states(self, replica: Replica) -> Comparison:
        """Do as `compare`. If the digests are equal, the outcomes of calls count."""
        index, equal, missing = self.compare(replica)
        if len(equal) < 2:
            equal = max(equal, self._compare_outcomes(replica, index), key=len)
        return Comparison(index, equal, missing)

    def verdict(self, replica: Replica) -> tuple[list[int], list[int]]:
        """Return the nodes with the state that counts, and those with another; none if in doubt.

        That is the state of a majority, or else this leader's, whose results the callers have had.
        """
        _, equal, missing = self._states(replica)
        voters = {*replica.voters}
        right = next((each for each in equal if 2 * len(voters & {*each}) > len(voters)), [])
        if not right and not any(map(self._gossip.is_up, missing)):
            right = next((each for each in equal if self._node in each), [])
        return right, [node for each in equal if right and each is not right for node in each]

    def review(self, replica: Replica, now_seconds: float) -> None:
        """Report a difference. It stands until a check finds all members equal."""
        group = replica.group
        reports = self._gossip.reports(group).values()
        if group not in self.differences and not any(each.digest[0] for each in reports):
            return
        index, equal, missing = self._states(replica)
        if len(equal) > 1:
            _, detail, faulty = judge(
                equal, (), members=replica.members, voters=replica.voters, leader=equal[0][0]
            )
            if faulty:
                detail += f"; rebuild the replica on node {faulty}"
            deadline, _ = self._pending.get(group, (now_seconds + WAIT_SECONDS, None))
            self._pending[group] = deadline, ReplicasDiffer(group, index, detail)
        if group in self._pending and not any(map(self._gossip.is_up, missing)):
            self._report(group)
        if len(equal) < 2 and not missing:
            self.differences.pop(group, None)

    def poll(self, now_seconds: float) -> None:
        """Report the differences that have waited for `WAIT_SECONDS`."""
        for group, (deadline, _) in [*self._pending.items()]:
            if now_seconds >= deadline:
                self._report(group)

    def forget(self, group: int) -> None:
        """Drop the results of a deleted group, since its number may be reused."""
        self.differences.pop(group, None)
        self._pending.pop(group, None)

    def _report(self, group: int) -> None:
        _, event = self._pending.pop(group)
        if self.differences.get(group) != event.detail:
            self.differences[group] = event.detail
            logger.error(LogEvent("replicas differ", **asdict(event)))
            self._tell(event)
