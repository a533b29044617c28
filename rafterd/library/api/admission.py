"""Takes each replica of a library node through its life cycle, and decides whom it listens to.

Library nodes have no central map of their groups. A program can delete a group and use its number
again, recover it on one node, or lose a disk, all while other nodes are away. Raft is not safe if
replicas of different groups talk, or if one votes again after it has lost its log. So each node
keeps a *record* of each group, and tells its peers (`catalog/records.py`).

- The *identity* in a record tells groups with the same number apart.
- A replica has an *ID in Raft*. For an initial member of `open_group` that is the node's ID; any
  other replica draws a random one. A node is *retired* in a group once it has lost the replica that
  had its own ID.
- `Replica.admitted` has the IDs whose Raft messages a replica accepts. While its own ID is missing
  there, it is passive: it does not even campaign.

Whenever there is news about a group, `review` merges it into the record, and takes the first step
that applies:

1. The group was deleted: delete the replica.
2. The replica was moved to another node: drop its files.
3. The replica is not open: only note whether another group with this number prevails.
4. Another group prevails, or the replica has the ID of a retired node: *give way*. An empty replica
   is replaced by one with a new ID. One that has data is stopped.
5. A new replica has an *obstacle*, such as an initial member that has not opened the group: wait.
6. Otherwise admit it, and the peers' replicas that have the same identity.

Invariants:

- Only replicas with equal identities are admitted. A peer that uses its node's ID must also have
  the data directory that this node trusts.
- Giving way never discards log entries. The operator decides that, with `rebuild_group`.
- A group has at most one change in progress here. Its replica is passive from the decision on, and
  the group is reviewed again once the change has succeeded.

Example: nodes 1, 2 and 3 call `open_group` with these three as members. The replica on node 1 is
"waiting for nodes 2,3 to open the group", since either of them might already have its data. Once
both report an open replica with the same identity, it admits {1, 2, 3}, and an election follows.
Later node 3 loses its disk and is replaced. It opens the group with the ID 3 again, which its peers
do not admit, and learns from them that it is retired. Its empty replica gives way to one with a
random ID, which has never voted, and which the leader can add as a new member.

docs/internals/library.md has the stages of a replica, and the rules for which group prevails.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable
from functools import partial

from msgspec.structs import replace

from rafter_core.log_event import LogEvent
from rafterd.library.api.founding import Foundings
from rafterd.library.api.replicas import CHANGES_MAX, Replicas
from rafterd.library.api.targets import DELETED
from rafterd.library.catalog.conflicts import deletion_for, informed, is_revived, prevailing
from rafterd.library.catalog.gossip import Gossip
from rafterd.library.catalog.records import GroupRecord, Stage, View
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.events import GroupStopped
from rafterd.multiraft.host.group_host import GroupHost
from rafterd.multiraft.placement import node_of

logger = logging.getLogger(f"rafter.{__name__}")

TO_OPEN = "to open the group"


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
    """Reviews the groups of one node. Use it on the node's loop.

    `peers` are the configured nodes. `tell` reports a stopped replica to the program, and
    `on_changed` asks for a review of some groups.
    """

    def __init__(
        self,
        host: GroupHost,
        gossip: Gossip,
        replicas: Replicas,
        peers: Collection[int],
        tell: Callable[[GroupStopped], None],
        on_changed: Callable[[list[int]], None],
    ) -> None:
        self.waiting: dict[int, str] = {}
        """By group: why its new replica takes no part yet."""
        self.foundings = Foundings(self._is_forming)
        self._host = host
        self._node = host.registry.local_node
        self._gossip = gossip
        self._replicas = replicas
        self._peers = peers
        self._tell = tell
        self._on_changed = on_changed
        self._tasks: dict[int, asyncio.Task[None]] = {}
        self._turns = asyncio.Semaphore(CHANGES_MAX)
        self._obstacles: object = None
        self._is_closed = False

    def poll(self) -> None:
        """Review the groups that wait for other nodes. Call it each tick."""
        if not self.waiting:
            self._obstacles = None
            return
        gossip, nodes = self._gossip, self._host.registry.nodes()
        awaited = [(gossip.is_awaited(node), gossip.is_unheard(node)) for node in nodes]
        obstacles = awaited, self._host.exchanger.nodes_forgetting_us()
        if obstacles != self._obstacles:  # reports lead to a review anyway
            self._on_changed([*self.waiting])
            self._obstacles = obstacles

    async def close(self) -> None:
        """Stop between two steps. The next start finishes what is left."""
        self._is_closed = True
        for group in sorted(self._gossip.open_groups):  # their newest views
            self.inform(group)
        for task in self._tasks.values():
            task.cancel()
        await asyncio.gather(*self._tasks.values(), return_exceptions=True)

    def is_undecided(self, group: int) -> bool:
        """Tell whether a replica is about to change, or has yet to hear from other nodes."""
        return group in self.waiting or group in self._tasks

    def may_give_way(self, group: int) -> bool:
        """Tell whether an open replica is undecided, and knows of no leader that its group had."""
        if group not in self.waiting and group not in self._tasks:
            return False
        return group in self._gossip.open_groups and not self._gossip.catalog.groups[group].has_run

    def inform(self, group: int) -> GroupRecord | None:
        """Bring a group's record up to date with the peers and the local replica, and return it."""
        gossip, others = self._gossip, self._gossip.records(group).values()
        record = gossip.catalog.groups.get(group) or deletion_for(self._node, others)
        if record is None:
            return None
        replica = self._host.engine.replicas.get(group)
        if replica is not None and group in gossip.open_groups and replica.node.last_index:
            if not replica.is_installing:
                members, index = replica.node.membership, replica.applied.membership_index
                record = record.with_view(View(index, members.all_voters, members.learners))
            is_abandoned = record.is_abandoned and not replica.leader
            record = replace(record, is_started=True, is_abandoned=is_abandoned)
        gossip.put(group, informed(record, others))
        return gossip.catalog.groups[group]

    def review(self, group: int) -> None:
        """Act on new information about a group."""
        self.waiting.pop(group, None)
        if group in self._tasks or self._is_closed or (record := self.inform(group)) is None:
            return
        gossip, replica = self._gossip, self._host.engine.replicas.get(group)
        self._replicas.lives.follow(group, record)
        if record.ending:
            if record.is_discarding or not record.is_deleted:
                self._change(group, partial(self.delete, group))
            return
        others = gossip.records(group)
        same = {node: each for node, each in others.items() if each.identity == record.identity}
        released = (each.released for each in (record, *same.values()))
        is_moved = record.is_removed and any(record.replica in each for each in released)
        if is_moved or (record.is_absent and record.is_discarding):
            self._change(group, partial(self.drop, group))
        elif replica is None or group not in gossip.open_groups:
            self._review_closed(group, record, prevailing(record, others, self._node))
        elif not self._gives_way(group, record, prevailing(record, others, self._node)):
            self._admit(replica, record, same)

    def _review_closed(self, group: int, record: GroupRecord, better: GroupRecord | None) -> None:
        """Update the record of a group without an open replica. `better` prevails, if any does."""
        replicas = self._replicas
        if better is not None and record.is_started:
            self._gossip.put(group, replace(record, is_abandoned=True))
        elif better is not None and record.is_absent:
            self._change(group, partial(self.know, group, better))
        if group in replicas.targets.identities and not replicas.is_changing(group):
            replicas.targets.ask_others(group, record)

    def running_replicas(self, group: int) -> dict[int, int]:
        """Return the ID in Raft of the admitted replica on each connected node."""
        admitted = self._host.engine.replicas[group].admitted or set()
        closed = {node for node, each in self._gossip.reports(group).items() if not each.is_open}
        found = {node_of(each): each for each in sorted(admitted)}
        return {n: each for n, each in found.items() if self._gossip.is_up(n) and n not in closed}

    def _gives_way(self, group: int, record: GroupRecord, better: GroupRecord | None) -> bool:
        """Replace or stop a replica that must not take part; return False if it may.

        `better` is the record of another group that prevails, if there is one.
        """
        node = self._node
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
            if better is not None and is_revived(record, better):
                cause = (
                    "have continued this group since they removed the replica that was recovered"
                )
            elif better is not None:
                cause = "have another group with this number, which is older or was recovered"
            reason = f"other nodes {cause}; rebuild_group({group}) replaces its data with theirs"
        self.stop_soon(group, reason)
        return True

    def stop_soon(self, group: int, reason: str) -> None:
        """Take a replica out of service, unless it is about to change anyway."""
        if group not in self._tasks:
            self._change(group, partial(self._stop, group, reason))

    def _admit(self, replica: Replica, record: GroupRecord, same: dict[int, GroupRecord]) -> None:
        """Let a replica take part, unless it is new and must wait; renew whom it listens to.

        `same` has the records of the peers whose group has the same identity, by node.
        """
        gossip, group = self._gossip, replica.group
        before = replica.admitted or set()
        if not before and (reason := self._obstacle(group, record, same)):
            self.waiting[group] = reason
            if not reason.endswith(TO_OPEN):
                self._obstacles = None  # it may be gone again before the next poll
            return
        is_founding = (
            not (before or record.is_started) and record.replica == record.identity.founder
        )
        if is_founding and not self.foundings.take_turn(group):
            self.waiting[group] = "waiting for other groups to be created first"
            return
        found = {node: each.replica for node, each in same.items() if not each.is_absent}
        replica.admitted = {
            each
            for node, each in found.items()
            if each != node or (gossip.is_trusted(node) and node not in record.retired)
        }
        if not record.is_removed or replica.leader:  # or else it would campaign for ever
            replica.admitted.add(record.replica)
            if record.replica not in before:
                self._host.engine.mark(replica)
                if is_founding:  # the only voter has no leader to wait for
                    replica.node.campaign()
        if replica.is_leader:
            for each in sorted((replica.admitted - before) & {*replica.node.membership.nodes}):
                replica.node.report_return(each)
                self._host.engine.mark(replica)
        if record.is_removed:
            self._replicas.targets.ask_others(group, record)
            self._host.router.forget_leader(group)
        elif record.replica in replica.node.membership.nodes:
            self._host.router.set_members(group, replica.members)
            self._host.groups.publish_leader(replica)
        else:
            self._replicas.targets.ask_others(group, record)

    def _is_forming(self, group: int) -> bool:
        """Tell whether a replica has yet to see a connected initial member become a voter."""
        replica = self._host.engine.replicas.get(group)
        if replica is None or not replica.admitted:
            return False
        missing = {*self._gossip.catalog.groups[group].identity.members} - {*replica.voters}
        return not missing.isdisjoint(self.running_replicas(group))

    def _obstacle(self, group: int, record: GroupRecord, same: Collection[int]) -> str:
        """Return why a replica must not begin its group yet, or an empty string."""
        if record.is_started:
            # A group that was just recovered here is void if the others had removed this replica.
            # It could commit alone, so it first gives them the time to say so.
            is_alone = record.source is not None and record.members.voters == (record.replica,)
            return self._waiting_for(self._gossip.is_unheard, self._peers) if is_alone else ""
        others = {*record.identity.members} - {self._node}
        if record.replica not in (record.identity.founder, self._node):
            return ""  # it is no initial voter, and does nothing until a leader adds it
        strangers = others & self._host.exchanger.nodes_forgetting_us()
        if strangers and self._replicas.openings[group].members is None:
            return f"nodes {listed(strangers)} do not know this node: call Group.add there"
        # An absent member may have the group already. Only an open replica reports its program,
        # from which the first version is chosen.
        reports = self._gossip.reports(group)
        missing = others - {node for node in same if reports[node].is_open}
        if record.has_run and not record.identity.token:
            missing = set()
        for found in (reports[node].record for node in sorted(missing & reports.keys())):
            if not found.is_deleted and found.identity.members not in ((), record.identity.members):
                return other_members(found.identity.members, record.identity.members)
        if missing:
            return f"waiting for nodes {listed(missing)} {TO_OPEN}"
        return self._waiting_for(self._gossip.is_awaited, {*others, *self._peers})

    def _waiting_for(self, is_awaited: Callable[[int], bool], nodes: Iterable[int]) -> str:
        awaited = [*filter(is_awaited, nodes)]
        return f"waiting to hear from nodes {listed(awaited)}" if awaited else ""

    # Within `Replicas.changing` ---------------------------------------------------------------

    async def delete(self, group: int) -> None:
        """Delete the local replica. Peers follow."""
        replicas, groups = self._replicas, self._gossip.catalog.groups
        self._gossip.put(group, groups[group].as_deleted())
        replicas.lives.follow(group, groups[group])
        if group in replicas.openings:
            await self._stop(group, DELETED)
            del replicas.openings[group]
        replicas.targets.forget(group)
        await replicas.discard(group, groups[group])
        self._gossip.put(group, replace(groups[group], is_discarding=False))

    async def drop(self, group: int) -> None:
        """Remove the local replica and its files. Its handles keep working, through the members."""
        replicas, groups = self._replicas, self._gossip.catalog.groups
        replicas.withdraw(group)
        replicas.openings.pop(group, None)
        await replicas.stop(group)
        replicas.failures.pop(group, None)
        record = replace(replicas.successor(groups[group]), is_absent=True, is_discarding=True)
        await replicas.discard(group, record)
        self._gossip.put(group, replace(groups[group], is_discarding=False))

    async def know(self, group: int, other: GroupRecord) -> None:
        """Record the group of a peer without a replica here, and send requests to it."""
        replicas = self._replicas
        record = replace(replicas.successor(other), is_absent=True)
        self._gossip.put(group, record)
        replicas.failures.pop(group, None)
        replicas.aim(group, record)
        await self._gossip.save()

    def is_current(self, replica: Replica) -> bool:
        """Tell whether a replica has, or once had, the state of its group and still follows it."""
        record = self._gossip.catalog.groups.get(replica.group)
        if record is None or record.stage is Stage.REMOVED:
            return False
        # Raft takes the log position and members of a snapshot before the machine gets its state.
        if record.has_run and not replica.node.applied:
            return False
        if not replica.node.last_index and self.is_undecided(replica.group):
            return False
        return replica.node.node_id in replica.node.membership.nodes

    async def _stop(self, group: int, reason: str) -> None:
        self._tell(GroupStopped(group, reason))
        await self._replicas.stop(group)

    def _change(self, group: int, change: Callable[[], Awaitable[None]]) -> None:
        """Make a replica passive now, and run `change` in a task.

        The change is skipped if the program has closed or replaced the replica by then.
        """
        engine, catalog = self._host.engine, self._gossip.catalog
        replica, own_id = engine.replicas.get(group), catalog.groups[group].replica
        if replica is not None:
            replica.admitted = set()

        async def run() -> None:
            try:
                async with self._replicas.changing(group), self._turns:
                    is_same = engine.replicas.get(group) is replica
                    if is_same and catalog.groups[group].replica == own_id:
                        await change()
            except Exception as error:
                logger.exception(LogEvent("replica not changed", group=group))
                self._tell(GroupStopped(group, str(error)))
                return
            finally:
                del self._tasks[group]
            self._on_changed([group])

        self._tasks[group] = asyncio.get_running_loop().create_task(run())
