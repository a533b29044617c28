"""Holds a new cluster back until it cannot be a second one beside an existing cluster.

An empty node cannot tell a first start from a start without its disk. Only a node with data can,
and that may be the one that is slow to start. So a new cluster waits for all its initial members.

It also waits for its feature level, as does a cluster whose data has a level below the minimum.
"""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.replica_placement.quorum_risks import listed
from rafter_transport.exchanger import Exchanger
from rafterd.boot import ShardBoot
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.places import Places
from rafterd.config.joining import FOUNDING_POD_FILE
from rafterd.config.schema import REPLICATION_DEFAULT
from rafterd.counters import Counter
from rafterd.shard.growth import CALL_SECONDS

logger = logging.getLogger(f"rafter.{__name__}")

NO_LEVEL: Final = "This node waits for the feature level, which a majority of the nodes commits"


@dataclass(eq=False, repr=False)
class Founding:
    """Tells one shard what a new cluster still waits for. Call it on the shard's event loop.

    `obstacle` says so in a sentence, as of the last `tick`. Clients are refused until it is empty.
    """

    boot: ShardBoot
    exchanger: Exchanger
    places: Places
    publication: Callable[[], Publication]
    now_seconds: Callable[[], float]

    def __post_init__(self) -> None:
        self.obstacle = ""
        self._published: str | None = None
        self._logged = ""
        self._calls_end_seconds: float | None = None
        self._mark = Path(self.boot.config.node.data_dir, FOUNDING_POD_FILE)
        self._are_pods_complete = not (self.boot.config.cluster.pods and self._mark.exists())
        self._has_awaited_pods = False

    def may_vote(self) -> bool:
        """Whether this node may take part in Raft. Pods may: they join a cluster that runs."""
        return not self._initial_members_obstacle()

    def tick(self) -> None:
        """Update `obstacle`. Shard 0 shares it with the supervisor, for /readyz."""
        obstacle = self._initial_members_obstacle() or self._pods_obstacle()
        self.obstacle = obstacle or ("" if self.boot.shared.feature_level else NO_LEVEL)
        if self.boot.shard == 0 and obstacle != self._published:
            self._published = obstacle
            self.boot.shared.founding_text.change(lambda _: obstacle.encode())

    def housekeep(self) -> None:
        """In shard 0, log a changed obstacle. Called once a second."""
        if self._published and self._published != self._logged:
            self._logged = self._published
            logger.info(LogEvent("new cluster waits", reason=self._published))

    def _initial_members_obstacle(self) -> str:
        """Without a map, a node needs the consent of all initial members, at the same time.

        A member with data refuses a node that has lost its own, and sends its map to any other.
        """
        config = self.boot.config
        if self.publication().version or config.founds_alone or config.cluster.token:
            return ""
        if self._calls_end_seconds is None:
            delay_seconds = 0.0 if config.peer.address.is_loopback else CALL_SECONDS
            self._calls_end_seconds = self.now_seconds() + delay_seconds
        if peer := self.boot.shared.get(0, Counter.FORMER_PEER):
            return (
                f"This node has no data, but node {peer} belongs to an existing cluster: mount the "
                "disk, or for a new cluster stop that node and restart this one"
            )
        # The first leader takes the level of the cluster from the hellos that shard 0 receives.
        heard = config.founders if self.boot.shard else self.exchanger.present_hellos()
        if absent := [
            node
            for node in config.founders
            if node != config.node.id and not (node in heard and self.exchanger.is_up(node, 0))
        ]:
            return (
                "This node has no data, and a new cluster needs all its initial members: "
                f"waiting for node {listed(absent)}"
            )
        if self.now_seconds() < self._calls_end_seconds:
            return "This node has no data, and listens for nodes of an existing cluster"
        return ""

    def _pods_obstacle(self) -> str:
        """Pod 0 creates the cluster alone. Until the others have replicas, it has the only one.

        Only a pod with `FOUNDING_POD_FILE` waits, so scaling up holds nobody.
        """
        if self._are_pods_complete:
            return ""
        cluster, known = self.boot.config.cluster, self.publication()
        if cluster.token and not known.version:
            return ""  # it may join a cluster of any age, and serves nothing without the map
        replication = known.layout.replication
        if replication:
            placements = map(self.places.placement, range(1, self.places.count + 1))
            is_copying = self._has_awaited_pods and not all(
                item.is_settled and len(item.replicas) >= replication for item in placements
            )
        else:
            self._has_awaited_pods = bool(known.version)
            if absent := self._absent_pods(known):
                return f"A new cluster needs all its pods: waiting for pod {listed(absent)}"
            is_copying = cluster.raise_replication and cluster.pods >= REPLICATION_DEFAULT
        if is_copying:
            return "A new cluster needs its replicas: the pods are creating them"
        self._are_pods_complete = True
        with contextlib.suppress(OSError):  # another shard was first
            self._mark.unlink()
        return ""

    def _absent_pods(self, known: Publication) -> list[int]:
        """Return the pods that have never connected. In a new cluster, pod N is node N + 1."""
        invited = {record.node for record in known.nodes if not record.incarnation}
        invited -= {item.node for item in known.replacements}
        pods = range(1, self.boot.config.cluster.pods)
        return [pod for pod in pods if pod >= known.layout.last_node or pod + 1 in invited]
