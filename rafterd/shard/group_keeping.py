"""Keeps a shard's replicas in line with the cluster map.

A replica that is not wanted any more is closed, and its files are removed. That is safe, since the
map releases a replica only when its group has: see `rafterd.cluster_map.placing`. The marks of
`rafter_storage.replica_marks` record durably which replica owns the files, and which was removed.
So a crash between any two steps leaves nothing behind that the next start cannot finish.

A damaged replica is rebuilt the same way. A log that is damaged as a whole is discarded when all
replicas that may have written to it are gone.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable
from dataclasses import dataclass
from typing import Any

from rafter_core.log_event import LogEvent
from rafter_storage.errors import SnapshotRefused, StorageError
from rafter_storage.replica_marks import ReplicaMark, ReplicaMarks
from rafterd.cluster_map.places import Places
from rafterd.kv_service.kv_host import KvHost
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.replica_making import Unservable
from rafterd.multiraft.placement import SYSTEM_GROUP, generation_of
from rafterd.shard.repairs import Repairs

logger = logging.getLogger(f"rafter.{__name__}")

RETRY_SECONDS = 1.0

Run = Callable[..., Awaitable[Any]]
"""Calls a function on another thread, with these arguments."""


@dataclass(eq=False, repr=False, kw_only=True)
class GroupKeeper:
    """Opens and closes the groups of one shard. On its event loop.

    `groups` are the data groups that this shard has if they exist and its node has them, ascending.
    `founded` are the groups of the configuration that began with a replica here: only these
    replicas have no mark.
    `open_now(group, own_id)` opens one while the shard starts, `open_beside` while others are
    served. `forget` is told of a replica that was closed.
    """

    node: int
    places: Places
    groups: Collection[int]
    founded: Collection[int]
    repairs: Repairs
    host: KvHost
    marks: ReplicaMarks
    open_now: Callable[[int, int], None]
    open_beside: Callable[[int, int], Awaitable[None]]
    forget: Callable[[Replica], None]
    run: Run
    on_fatal: Callable[[BaseException], None]

    def __post_init__(self) -> None:
        self._due: set[int] = set()
        self._awaiting_log: set[int] = set()
        self._task: asyncio.Task[None] | None = None

    def open_system_group(self) -> bool:
        """Open the system group by its mark alone; return False if its replica is gone."""
        held = _held(self.marks.find(SYSTEM_GROUP), self.node)
        if held:
            self.repairs.opening(SYSTEM_GROUP, held)
            self.open_now(SYSTEM_GROUP, held)
        return bool(held)

    def open_present(self) -> None:
        """Open the groups whose files belong to the replica assigned to this node.

        Raises DataDirectoryError for a damaged mark.
        """
        stored = {*self.host.store.groups()}
        if self.host.store.shard_damage is not None:
            stored.update(self.founded)
        for group in self.groups:
            if group > self.places.count:
                break
            mark = self.marks.find(group)
            wanted = self._wanted(group, mark)
            if wanted and wanted == _held(mark, self.node):
                if mark is None and group not in self.founded:
                    self.marks.store(group, ReplicaMark(wanted, is_gone=False))
                self.repairs.opening(group, wanted)
                self.open_now(group, wanted)
            elif wanted or mark is not None or group in stored:
                self._due.add(group)

    def _wanted(self, group: int, mark: ReplicaMark | None) -> int:
        """Return the replica assigned to this node, or 0.

        A replica that is newer than the map stays: this node has not caught up with the map yet, or
        the log of the map is damaged here.
        """
        held, placed = _held(mark, self.node), self.places.own_replica(group)
        return held if generation_of(held) > self.places.version or held > placed > 0 else placed

    def places_changed(self, groups: Iterable[int]) -> None:
        """Schedule a check of these groups, whose placement has changed."""
        self._due.update(group for group in groups if group in self.groups or group in self.founded)

    def poll(self) -> None:
        """Continue with the groups that are due, one at a time. Call it several times a second."""
        if self._due and self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._settle_all())
            self._task.add_done_callback(self._settled)

    def _settled(self, task: asyncio.Task[None]) -> None:
        self._task = None
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.on_fatal(error)

    async def close(self) -> None:
        """Stop between two steps. The next start finishes what is left."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.wait((self._task,))

    async def _settle_all(self) -> None:
        while self._due:
            group = min(self._due)
            self._due.discard(group)
            try:
                await self._settle(group)
                is_discarded = await self._discard_unused_log()
            except (StorageError, SnapshotRefused) as error:
                self._due.add(group)
                logger.warning(LogEvent("replica not changed", group=group, error=error))
                await asyncio.sleep(RETRY_SECONDS)
            except Unservable:
                continue  # the owner of the host was told
            else:
                if is_discarded:
                    self.host.store.reopen()  # a failure restarts the shard
                    self._due |= self._awaiting_log
                    self._awaiting_log.clear()

    async def _discard_unused_log(self) -> bool:
        """Discard a log that is damaged as a whole, if no replica needs it; return whether."""
        if self._due or not self._awaiting_log or await self.run(self._has_replicas):
            return False
        await self.repairs.discard_log()
        return True

    def _has_replicas(self) -> bool:
        """Whether any local replica remains, by the marker files: the map may lack groups."""
        for group in (*self.founded, *self.groups):
            mark = self.marks.find(group)
            if group in self.founded if mark is None else not mark.is_gone:
                return True
        return False

    async def _settle(self, group: int) -> None:
        """Close, remove or open a group's replica, as its placement requires."""
        host = self.host
        mark: ReplicaMark | None = await self.run(self.marks.find, group)
        wanted = self._wanted(group, mark)
        replica = host.engine.replicas.get(group)
        if replica is not None:
            if replica.node.node_id == wanted:
                return
            await host.groups.close(group)
            self.forget(replica)
        newest, is_gone = mark or (self.node, False)
        if wanted and (wanted < newest or (wanted == newest and is_gone)):
            return  # the map is outdated, and the next one comes soon
        if wanted != newest or is_gone:
            await self.repairs.set_aside(group)
            if not is_gone:
                await self.run(self.marks.store, group, ReplicaMark(newest, is_gone=True))
            if host.store.shard_damage is not None:
                self._awaiting_log.add(group)
                return
            await host.groups.remove_files(group)
        if wanted and not self.repairs.is_damaged(group):
            if wanted != newest or (mark is None and group not in self.founded):
                await self.run(self.marks.store, group, ReplicaMark(wanted, is_gone=False))
            logger.info(LogEvent("replica begins", group=group))
            self.repairs.opening(group, wanted)
            if group == SYSTEM_GROUP:
                host.snapshot_store.open([group])
                self.open_now(group, wanted)  # it is empty
            else:
                await self.open_beside(group, wanted)


def _held(mark: ReplicaMark | None, node: int) -> int:
    """Return the replica that the files of a group belong to, 0 if that one is gone."""
    if mark is None:
        return node
    return 0 if mark.is_gone else mark.replica
