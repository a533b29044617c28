"""Publishes how many replicas are usable, for readiness and the metrics."""

from __future__ import annotations

from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from rafter_core.slices import Work
from rafter_kv.replica_placement.quorum_risks import fatal_failures
from rafterd.counters import Counter, GroupCounter
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.leaders.peer_watch import PeerWatch
from rafterd.multiraft.placement import SYSTEM_GROUP, pack_nodes
from rafterd.serving.status.node_status import StatusGatherer
from rafterd.serving.status.status_report import replica_rows
from rafterd.serving.status.usable_replicas import LAG_SECONDS, awaits_indexes, lagging, serves

SURVEY_SECONDS: Final = 5
_START_SECONDS: Final = 10
"""A replica that is opened later was placed here while the node served, and delays no readiness."""


@dataclass(eq=False, repr=False)
class ReplicaWatch:
    """Runs on the loop of a shard. Time is counted in calls of `housekeep`."""

    shard: int
    status: StatusGatherer
    replicas: Mapping[int, Replica]
    peers: PeerWatch

    def __post_init__(self) -> None:
        self._shared = self.status.shared
        self._seconds = self._returns = 0
        self._applied: deque[dict[int, int]] = deque(maxlen=LAG_SECONDS + 1)
        # The groups that have not caught up since the start, and those of them that were compared.
        self._starting: set[int] = set()
        self._compared: set[int] = set()
        self._is_comparing = self._is_surveying = False

    def expect(self, group: int) -> None:
        """Call it before a replica is opened."""
        if self._seconds < _START_SECONDS and group != SYSTEM_GROUP:
            self._starting.add(group)
            self._shared.set_group(group, GroupCounter.IS_CATCHING_UP, 1)

    def tick(self) -> None:
        """Compare starting replicas with their peers, as soon as they know a leader."""
        if self._returns != self.peers.returns:
            self._publish_unheard()
        if self._starting and not self._is_comparing:
            due = {
                group for group in self._starting - self._compared if self._shared.route(group)[0]
            }
            if due:
                self._is_comparing = True
                self._compared |= due
                self.status.gather(self._compare)

    def housekeep(self) -> None:
        """Call it once a second."""
        self._seconds += 1
        self._compared.clear()
        self._applied.append(
            {group: each.words[GroupCounter.APPLIED] for group, each in self.replicas.items()}
        )
        earlier = self._applied[0] if len(self._applied) > 1 else {}
        for group, replica in self.replicas.items():
            replica.words[GroupCounter.APPLIED_EARLIER] = earlier.get(group, 0)
        self._publish_unheard()
        if self.shard == 0 and not self._seconds % SURVEY_SECONDS and not self._is_surveying:
            self._is_surveying = True
            self.status.gather(self._survey)

    def _publish_unheard(self) -> None:
        self._returns = self.peers.returns
        for group, replica in self.replicas.items():
            silent = [node for node in replica.voters if self.peers.is_silent(node, group)]
            replica.words[GroupCounter.UNHEARD] = pack_nodes(silent[:4])[0] if silent else 0

    def _compare(self, reports: dict[int, list[Any]]) -> Work:
        rows, own = (yield from replica_rows(reports)), self.status.config.node.id
        for group in sorted(self._starting):
            found = rows.get(group, {})
            if own not in found or (
                serves(found[own])
                and found[own]["leader"] in found
                and own not in lagging(found)
                and not awaits_indexes(own, found)
            ):
                self._starting.remove(group)
                self._shared.set_group(group, GroupCounter.IS_CATCHING_UP, 0)
            yield len(found)
        self._is_comparing = False

    def _survey(self, reports: dict[int, list[Any]]) -> Work:
        """Publish whether a failure is fatal that the placement of the groups is to survive."""
        zones = self.status.places.zones
        redundancy, verdicts = yield from self.status.judge(reports)
        planned = [each._replace(healthy=each.members) for each in redundancy.groups]
        accepted = yield from fatal_failures(planned, zones)
        fatal = yield from fatal_failures([each.usable for each in verdicts], zones)
        counters = Counter.NODE_REDUNDANCY_LOST, Counter.ZONE_REDUNDANCY_LOST
        for counter, found, known in zip(counters, fatal, accepted, strict=True):
            self._shared.set_counter(0, counter, int(bool(found and not known)))
        self._is_surveying = False
