"""The steps of opening, repairing and deleting groups. `Node` sets their timeouts."""

from __future__ import annotations

import contextlib
import logging
from collections.abc import Awaitable, Callable

from msgspec.structs import replace

from rafter_core import Membership
from rafter_core.log_event import LogEvent
from rafter_storage.errors import SnapshotRefused
from rafter_storage.quarantine import PastRepair, Quarantine
from rafter_storage.snapshot_directory import group_directory
from rafterd.library.api.admission import DELETED, listed, other_members
from rafterd.library.api.calls import ByteBudget, Call, value_of
from rafterd.library.api.errors import GroupFailed, NotExecuted, OutcomeUnknown
from rafterd.library.api.members import NOTHING, by_node, is_as_wanted, unpack_members
from rafterd.library.api.replicas import Opening
from rafterd.library.api.runtime import Runtime
from rafterd.library.api.session_machine import ROLE
from rafterd.library.catalog.conflicts import best_to_join
from rafterd.library.catalog.records import GroupIdentity, GroupRecord, founded_record

logger = logging.getLogger(f"rafter.{__name__}")

Begin = Callable[[GroupRecord | None], Awaitable[GroupRecord]]
"""Returns the record of a group that is new here. It gets that of a deleted one, if any."""


class Operations:
    """The operations on one group. Use it on the node's loop."""

    def __init__(self, runtime: Runtime, group: int) -> None:
        self._runtime = runtime
        self._group = group
        self._node = runtime.config.node_id
        self._gossip = runtime.gossip
        self._replicas = runtime.replicas

    # Opening ----------------------------------------------------------------------------------

    async def open(self, opening: Opening, begin: Begin) -> bool:
        """Open the stored replica, or else a new one; return whether the group is new here."""
        group, runtime, replicas = self._group, self._runtime, self._replicas
        if group in runtime.host.engine.replicas or (
            replicas.is_changing(group) and group in replicas.openings
        ):
            raise ValueError(f"group {group} is open already, or about to be")
        async with replicas.changing(group):
            replicas.openings[group] = opening
            known = self._gossip.catalog.groups.get(group)
            if known is None or known.is_deleted:
                record = replace(await begin(known), is_discarding=known is not None)
            else:
                record = self._stored(known, opening.members)
            try:
                await replicas.start(group, record)
            finally:
                runtime.check_open()
        runtime.review([group])
        return known is None or known.is_deleted or not known.is_started

    def _stored(self, record: GroupRecord, given: tuple[int, ...] | None) -> GroupRecord:
        found = record.identity.members
        if not found or (record.replica == self._node and not record.is_started):
            return replace(record, identity=GroupIdentity(self._members()))
        if given not in (None, found):
            raise GroupFailed(f"group {self._group}: {other_members(found, given or ())}")
        return record

    def _members(self) -> tuple[int, ...]:
        given = self._replicas.openings[self._group].members
        return given or tuple(sorted(self._runtime.config.peers))

    def _now_ms(self) -> int:
        return int(1000 * self._runtime.environment.wall_seconds())

    async def bootstrap(self, deleted: GroupRecord | None) -> GroupRecord:
        """Begin a group on all initial members alike."""
        if deleted is not None:
            del self._replicas.openings[self._group]
            raise GroupFailed(f"group {self._group}: {DELETED}")
        return GroupRecord(GroupIdentity(self._members()), self._node, self._now_ms(), is_new=True)

    async def create(self, deleted: GroupRecord | None) -> GroupRecord:
        """Begin a group on this node."""
        random_bits = self._runtime.environment.random_bits
        return founded_record(self._node, self._members(), deleted, self._now_ms(), random_bits)

    async def join(self, deleted: GroupRecord | None) -> GroupRecord:
        """Wait until a peer has the group."""
        while True:
            records = [each.record for each in self._gossip.reports(self._group).values()]
            if best := best_to_join(records if deleted is None else [*records, deleted]):
                return self._replicas.successor(best)
            await self._runtime.next_look()

    async def wait_created(self) -> None:
        """Wait until the initial members vote. A node that has lost its disk needs an operator.

        A group of a later epoch may have been recovered without its other members, so there this
        node waits only for its own vote.
        """
        catalog = self._gossip.catalog
        epoch = catalog.groups[self._group].identity.epoch
        for node in self._members():
            await self._role_of(node)
            is_awaited = node == self._node or catalog.groups[self._group].identity.epoch == epoch
            if is_awaited and not self._gossip.has_other_disk(self._node):
                await self.wait_for_role(node, is_replica_checked=False)

    # Repairs ----------------------------------------------------------------------------------

    async def prepare_rebuild(self) -> GroupRecord:
        """Close the replica, and return its successor once the group has answered without it."""
        group, host = self._group, self._runtime.host
        if damage := host.store.shard_damage:
            raise GroupFailed(
                f"the log of all groups is damaged ({damage}): move the data directory away, "
                f"start the node and call replace_node({self._node})"
            )
        successor = replace(await self.join(None), is_discarding=True)
        was_open = group in self._gossip.open_groups
        try:
            await self._replicas.stop(group)
            reports = self._gossip.reports(group).items()
            peers = tuple(n for n, each in reports if each.record.identity == successor.identity)
            host.router.add_group(group, peers)
            host.router.set_members(group, peers)
            host.router.forget_leader(group)
            await self._role_of(self._node)
        except BaseException:
            if was_open and not self._runtime.is_closed:
                await self._replicas.start(group, self._gossip.catalog.groups[group])
                host.router.set_members(group, self._replicas.find(group).members)
                self._runtime.review([group])
            raise
        return successor

    async def rebuild(self, successor: GroupRecord) -> None:
        """Quarantine the snapshots of the closed replica, and open an empty one."""
        group, runtime = self._group, self._runtime
        former = self._gossip.catalog.groups.get(group, successor)
        self._gossip.put(group, successor)
        await self._gossip.save()
        directory = runtime.storage.directory
        try:
            runtime.host.snapshot_store.open([group])
            await runtime.loop.run_in_executor(
                None,
                Quarantine(directory.path, 0, directory.files).keep_replica,
                PastRepair(self._now_ms() // 1000, group, former.replica),
                self._replicas.failures.get(group, "rebuilt on request"),
                group_directory(directory.snapshots_directory, group),
                None,
            )
        except (OSError, SnapshotRefused) as error:
            logger.warning(LogEvent("damaged files not kept", error=error))
        await self._replicas.start(group, successor)
        runtime.review([group])

    async def wait_for_role(self, node: int, *, is_replica_checked: bool = True) -> None:
        """Wait until a node has its role. If asked, that must be the replica that it runs now."""
        while True:
            if is_replica_checked:
                self._gossip.trust(node)
            role, members = await self._role_of(node)
            if is_replica_checked:
                is_done = is_as_wanted(members, self._running_on(node), role)
            else:
                is_done = is_as_wanted(by_node(members), node, role)
            if is_done or role == NOTHING:
                return
            await self._runtime.next_look()

    def _running_on(self, node: int) -> int:
        if self._group not in self._runtime.host.engine.replicas:
            self._replicas.find(self._group)
            return 0
        return self._runtime.admission.running_replicas(self._group).get(node, 0)

    async def role_of(self, node: int) -> str:
        """Return a node's desired role."""
        return (await self._role_of(node))[0]

    async def _role_of(self, node: int) -> tuple[str, Membership]:
        """Ask the leader, whatever the state of the local replica."""
        runtime = self._runtime
        while True:
            if older := [*filter(self._gossip.is_up, self._gossip.older_nodes())]:
                raise NotExecuted(f"nodes {listed(older)} run an older version: upgrade them first")
            call = Call(runtime.loop.create_future(), 0, ByteBudget(0))
            runtime.check_open()
            runtime.submit(self._group, [ROLE, b"%d" % node], False, call)
            with contextlib.suppress(NotExecuted, OutcomeUnknown):
                role, members = value_of(await call.future)
                return role, unpack_members(members)
            await runtime.next_look()

    async def delete(self) -> None:
        """Delete the group here, and wait until the connected nodes have recorded that."""
        group, gossip = self._group, self._gossip
        async with self._replicas.changing(group):
            record = gossip.catalog.groups.get(group)
            if record is None or not record.identity.members:
                raise NotExecuted(f"group {group} is not known on this node: open it first")
            await self._runtime.admission.delete(group)
        while any(
            gossip.is_up(node) and each.record.identity == record.identity
            for node, each in gossip.reports(group).items()
            if each.record.is_discarding or not each.record.is_deleted
        ):
            await self._runtime.next_look()
