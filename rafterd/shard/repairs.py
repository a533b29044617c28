"""Has the damaged replicas of a shard rebuilt from their peers; see docs/guides/repair.md.

This module requests rebuilds, limits them and reports on them. `rafterd.cluster_map.placing`
changes the members, and `rafterd.shard.group_keeping` the files.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Callable, Collection
from dataclasses import dataclass
from pathlib import Path

from rafter_core.log_event import LogEvent
from rafter_storage.quarantine import PastRepair, Quarantine
from rafter_storage.segment import sequence_of
from rafter_storage.snapshot_directory import group_directory
from rafterd.boot import ShardBoot
from rafterd.cluster_map.layout import RebuildReplica
from rafterd.cluster_map.places import Places
from rafterd.counters import Counter
from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.counters import GroupCounter, GroupState

logger = logging.getLogger(f"rafter.{__name__}")

REPAIRS_MAX = 3
"""After this many repairs of a group within WINDOW_SECONDS, the next one needs an operator."""
WINDOW_SECONDS = 24 * 3600
ALARM_SECONDS = 30.0
"""A repair counts as blocked if the group has not removed the damaged replica by then."""
REQUESTS_PER_POLL = 8

NO_MAJORITY = (
    "a repair needs a healthy majority of this group and of group 0: start the nodes that are "
    "down; after permanent quorum loss, run `rafterd recover` on the node with the newest data"
)


@dataclass
class _Damaged:
    """A replica that is out of service, and still has its files."""

    replica: int
    reason: str
    since_seconds: float
    is_over_limit: bool
    is_blocked: bool = False


@dataclass(eq=False, repr=False, kw_only=True)
class Repairs:
    """The repairs of one shard. Call it on the shard's event loop.

    `request` sends a message to the leader of the system group; the message may be lost.
    """

    boot: ShardBoot
    host: KvHost
    places: Places
    quarantine: Quarantine
    request: Callable[[RebuildReplica], None]
    loop: asyncio.AbstractEventLoop
    wall_seconds: Callable[[], float]

    def __post_init__(self) -> None:
        self._node = self.boot.config.node.id
        self._shared = self.boot.shared
        self._counters = self.boot.shared.counter_words(self.boot.shard)
        self._opened: dict[int, int] = {}
        self._damaged: dict[int, _Damaged] = {}
        self._rebuilding: set[int] = set()
        self._unrequested: list[int] = []
        self._history: list[PastRepair] = []
        try:
            self._history = self.quarantine.history()
        except OSError as error:
            logger.warning(LogEvent("earlier repairs are unknown", error=error))

    def rebuild(self, group: int, reason: str) -> None:
        """Take the replica of a group out of service, even a leader, and have it rebuilt.

        Does nothing if no replica runs here. Must not be called while an entry is applied.
        """
        replica = self.host.engine.replicas.get(group)
        if replica is not None:
            self.host.engine.condemn(replica, self.host.store.forgotten(group, reason))

    def opening(self, group: int, replica: int) -> None:
        """Record the id in raft of a replica that is about to be opened."""
        self._opened[group] = replica

    def stopped(self, group: int, reason: str) -> None:
        """Begin the repair of a replica that has gone out of service."""
        replica = self._opened.get(group, self._node)
        start_seconds = self.wall_seconds() - WINDOW_SECONDS
        self._history = [item for item in self._history if item.seconds > start_seconds]
        earlier = {item.replica for item in self._history if item.group == group} - {replica}
        is_over_limit = len(earlier) >= REPAIRS_MAX
        self._damaged[group] = _Damaged(replica, reason, self.loop.time(), is_over_limit)
        self._rebuilding.discard(group)
        self._counters[Counter.REPAIRS_PENDING] = len(self._damaged) + len(self._rebuilding)

    def is_damaged(self, group: int) -> bool:
        """Whether the replica of a group is out of service, and has not been set aside."""
        return group in self._damaged

    def poll(self) -> None:
        """Repeat requests until the map has them. Call it several times a second."""
        if not self._damaged:
            return
        groups = self._unrequested = self._unrequested or [*self._damaged]
        for group in groups[-REQUESTS_PER_POLL:]:
            item = self._damaged.get(group)
            if item is None or item.is_over_limit:
                continue
            if item.replica not in self.places.placement(group).leaving:
                self.request(RebuildReplica(group, item.replica))
        del groups[-REQUESTS_PER_POLL:]

    def housekeep(self) -> None:
        """Report the repairs that are finished or blocked. Call it once a second."""
        for group in sorted(self._rebuilding):
            replica = self.host.engine.replicas.get(group)
            is_member = (
                replica is not None and replica.node.node_id in replica.node.membership.nodes
            )
            if not self.places.own_replica(group):
                self._rebuilding.remove(group)
            elif is_member and self.places.placement(group).is_settled:
                self._rebuilding.remove(group)
                self._counters[Counter.REPAIRS_TOTAL] += 1
                logger.warning(LogEvent("replica rebuilt", group=group, advice="check the disk"))
        overdue_seconds = self.loop.time() - ALARM_SECONDS
        blocked = 0
        for group, item in self._damaged.items():
            if not item.is_blocked and (item.is_over_limit or item.since_seconds < overdue_seconds):
                item.is_blocked = True
                logger.error(LogEvent("repair is blocked", group=group, advice=self._advice(item)))
            blocked += item.is_blocked
        self._counters[Counter.REPAIRS_PENDING] = len(self._damaged) + len(self._rebuilding)
        self._counters[Counter.REPAIRS_BLOCKED] = blocked

    def _advice(self, item: _Damaged) -> str:
        if item.is_over_limit:
            return bad_disk_advice(self._node, self.quarantine.path)
        return NO_MAJORITY

    async def set_aside(self, group: int) -> None:
        """Quarantine the files of a replica that its group has removed, if it is damaged.

        Raises StorageError, and SnapshotRefused while a snapshot is being written.
        """
        host = self.host
        item, damage = self._damaged.get(group), host.store.damaged.get(group)
        if item is None:
            return
        host.snapshot_store.open([group])
        repair = PastRepair(int(self.wall_seconds()), group, item.replica)
        snapshots = group_directory(host.snapshot_store.root, group)
        segment = damage.path if damage is not None and sequence_of(damage.path.name) else None
        await self._keep(self.quarantine.keep_replica, repair, item.reason, snapshots, segment)
        self._history.append(repair)
        del self._damaged[group]
        if self.places.own_replica(group):
            self._rebuilding.add(group)
        else:
            self._shared.group_words(group)[GroupCounter.STATE] = GroupState.ABSENT

    async def discard_log(self) -> None:
        """Quarantine a damaged log that no replica needs any more. Raises StorageError."""
        store = self.host.store
        paths = await self.loop.run_in_executor(None, store.discard)
        seconds = int(self.wall_seconds())
        await self._keep(self.quarantine.keep_log, seconds, str(store.shard_damage), paths)

    async def _keep(self, keep: Callable[..., None], *arguments: object) -> None:
        """Run a method of the quarantine. A failure does not stop the repair."""
        try:
            await self.loop.run_in_executor(None, keep, *arguments)
        except OSError as error:
            logger.warning(LogEvent("damaged files not kept", error=error))
        else:
            logger.warning(LogEvent("damaged files set aside", path=self.quarantine.path))


def repair_advice(node: int, members: Collection[int]) -> str:
    """Return how to repair the damaged log of a group on `node`. `members` have its replicas."""
    if not {*members} - {node}:
        return (
            "no other node has its data: restore the data directory, or stop the node and run "
            "`rafterd recover` to keep the readable data"
        )
    return "none needed: it is rebuilt from the other replicas if a majority is healthy"


def bad_disk_advice(node: int, quarantine: Path) -> str:
    """Return what to do about a replica that has reached the limit of repairs."""
    return (
        "this replica keeps being damaged: stop the node, change its disk and run "
        f"`rafter-cli node replace {node}`; to try again instead, remove {quarantine} and restart"
    )
