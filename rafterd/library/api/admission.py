"""Decides whose Raft messages a replica accepts, and when it has to give way or be deleted."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from msgspec.structs import replace

from rafter_core.log_event import LogEvent
from rafterd.library.api.replicas import Replicas
from rafterd.library.catalog.conflicts import prevailing
from rafterd.library.catalog.gossip import Gossip
from rafterd.library.catalog.records import GroupRecord
from rafterd.library.engine.replica import Replica
from rafterd.library.host.events import GroupStopped
from rafterd.library.host.group_host import GroupHost
from rafterd.library.placement import node_of

logger = logging.getLogger(f"rafter.{__name__}")

DELETED = "it was deleted; create_group and join_group can use its number again"


def listed(nodes: Iterable[int]) -> str:
    """Return node IDs for a message."""
    return ",".join(map(str, sorted(nodes)))


def other_members(found: Iterable[int], given: Iterable[int]) -> str:
    """Return why a group cannot be opened with the `given` members."""
    return (
        f"the group has the initial members {listed(found)}, and was opened here with "
        f"members={listed(given)}: must be the same on all nodes"
    )


class Admission:
    """Use it on the node's loop. `peers` are the configured nodes."""

    def __init__(
        self,
        host: GroupHost,
        gossip: Gossip,
        replicas: Replicas,
        peers: Collection[int],
        tell: Callable[[GroupStopped], None],
    ) -> None:
        self.waiting: dict[int, str] = {}
        """By group: why its new replica takes no part yet."""
        self._host = host
        self._node = host.registry.local_node
        self._gossip = gossip
        self._replicas = replicas
        self._peers = peers
        self._tell = tell
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._is_closed = False

    def poll(self) -> None:
        """Review the groups that wait for other nodes. Call it each tick."""
        for group in [*self.waiting]:
            self.review(group)

    async def close(self) -> None:
        """Stop between two steps. The next start finishes what is left."""
        self._is_closed = True
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    def review(self, group: int) -> None:
        """Act on new information about a group."""
        self.waiting.pop(group, None)
        gossip, replica = self._gossip, self._host.engine.replicas.get(group)
        record = gossip.catalog.groups.get(group)
        if record is None or group in self._tasks or self._is_closed:
            return
        others = {node: report.record for node, report in gossip.reports(group).items()}
        same = {node: each for node, each in others.items() if each.identity == record.identity}
        if record.is_deleted or any(each.is_deleted for each in same.values()):
            if record.is_discarding or not record.is_deleted:
                self._change(group, partial(self.delete, group))
        elif replica is not None and group in gossip.open_groups:
            record = record.with_retired(*(node for each in same.values() for node in each.retired))
            if replica.node.last_index:
                record = replace(record, is_started=True)
            gossip.put(group, record)
            if not self._gives_way(replica, record, others):
                self._admit(replica, record, same)

    def running_replicas(self, group: int) -> dict[int, int]:
        """Return the ID in Raft of the admitted replica on each connected node."""
        admitted = self._host.engine.replicas[group].admitted or set()
        closed = {node for node, each in self._gossip.reports(group).items() if not each.is_open}
        found = {node_of(each): each for each in sorted(admitted)}
        return {n: each for n, each in found.items() if self._gossip.is_up(n) and n not in closed}

    def _gives_way(
        self, replica: Replica, record: GroupRecord, others: dict[int, GroupRecord]
    ) -> bool:
        """Replace an empty replica that must not vote, or stop one that has data."""
        group, node = replica.group, self._node
        better = prevailing(record, others, {*record.identity.members, *replica.members}, node)
        is_retired = node in record.retired or self._gossip.has_other_disk(node)
        if better is None and not (is_retired and record.replica == node):
            return False
        given = self._replicas.openings[group].members
        if better is not None and given not in (None, better.identity.members):
            reason = other_members(better.identity.members, given or ())
        elif not record.is_started:
            if better is None:
                advice = f"call replace_node({node})"
                logger.warning(LogEvent("replica was lost", group=group, advice=advice))
            successor = replace(self._replicas.successor(better or record), is_discarding=True)
            self._change(group, partial(self._replicas.start, group, successor))
            return True
        else:
            cause = "have given up this replica"
            if better is not None:
                cause = "have another group with this number, which is older or was recovered"
            reason = f"other nodes {cause}; rebuild_group({group}) replaces its data with theirs"
        self._change(group, partial(self._stop, group, reason))
        return True

    def _admit(self, replica: Replica, record: GroupRecord, same: dict[int, GroupRecord]) -> None:
        gossip, group = self._gossip, replica.group
        before = replica.admitted or set()
        if not (before or record.is_started) and (reason := self._obstacle(group, record, same)):
            self.waiting[group] = reason
            return
        found = {node: each.replica for node, each in same.items()}
        if not record.identity.token:
            found |= {node: node for node in gossip.older_nodes()}
        replica.admitted = {record.replica} | {
            each
            for node, each in found.items()
            if each != node or (gossip.is_trusted(node) and node not in record.retired)
        }
        if replica.is_leader:
            for each in sorted((replica.admitted - before) & {*replica.node.membership.nodes}):
                replica.node.report_return(each)
                self._host.engine.mark(replica)
        if record.replica not in replica.node.membership.nodes:
            # It hears of no elections, so the router has to ask the others.
            nodes = {*replica.members, *same} - {self._node}
            self._host.router.set_members(group, tuple(sorted(nodes)))

    def _obstacle(self, group: int, record: GroupRecord, same: Collection[int]) -> str:
        """Return why an empty replica must not bootstrap its group yet, or an empty string."""
        others = {*record.identity.members} - {self._node}
        if record.replica == record.identity.founder:
            if missing := others - {*same}:
                return f"waiting for nodes {listed(missing)} to open the group"
        elif record.replica != self._node:
            return ""
        strangers = others & self._host.exchanger.nodes_forgetting_us()
        if strangers and self._replicas.openings[group].members is None:
            return f"nodes {listed(strangers)} do not know this node: call Group.add there"
        awaited = [*filter(self._gossip.is_awaited, {*others, *self._peers})]
        return f"waiting to hear from nodes {listed(awaited)}" if awaited else ""

    async def delete(self, group: int) -> None:
        """Delete the local replica, within `Replicas.changing`. Peers follow."""
        if group in self._replicas.openings:
            await self._stop(group, DELETED)
            del self._replicas.openings[group]
        record = replace(self._gossip.catalog.groups[group], is_deleted=True, is_discarding=True)
        await self._replicas.discard(group, record)
        self._gossip.put(group, replace(record, is_discarding=False))

    async def _stop(self, group: int, reason: str) -> None:
        self._tell(GroupStopped(group, reason))
        await self._replicas.stop(group)

    def _change(self, group: int, change: Callable[[], Awaitable[None]]) -> None:
        """Silence a replica now, and change it soon unless the program does so first."""
        engine, catalog = self._host.engine, self._gossip.catalog
        replica, own_id = engine.replicas.get(group), catalog.groups[group].replica
        if replica is not None:
            replica.admitted = set()

        async def run() -> None:
            try:
                async with self._replicas.changing(group):
                    is_same = engine.replicas.get(group) is replica
                    if is_same and catalog.groups[group].replica == own_id:
                        await change()
            except Exception as error:
                logger.exception(LogEvent("replica not changed", group=group))
                self._tell(GroupStopped(group, str(error)))
                return
            finally:
                del self._tasks[group]
            self.review(group)

        self._tasks[group] = asyncio.get_running_loop().create_task(run())
