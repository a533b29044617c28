"""Gives a shard the replicas that the cluster's map wants here, at its start and while it runs.

A replica that is not wanted any more is closed, and its files are removed. That is safe, since the
map lets go of a replica only when its group has: see `rafterd.cluster_map.placing`. The marks of
`rafter_storage.replica_marks` hold for good which replica the files belong to, and which is gone.
So a crash between any two steps leaves nothing behind that the next start cannot finish.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable
from typing import Any

from rafter_core.log_event import LogEvent
from rafter_storage.errors import SnapshotRefused, StorageError
from rafter_storage.replica_marks import ReplicaMark, ReplicaMarks
from rafterd.cluster_map.places import Places
from rafterd.engine.replica import Replica
from rafterd.host.group_host import GroupHost
from rafterd.host.replica_making import Unservable
from rafterd.placement import generation_of

logger = logging.getLogger(f"rafter.{__name__}")

RETRY_SECONDS = 1.0

Run = Callable[..., Awaitable[Any]]
"""Calls a function on another thread, with these arguments."""


class GroupKeeper:
    """Opens and closes the data groups of one shard. On its event loop.

    `groups` are those that this shard has if they exist and its node has them, ascending.
    `open_now(group, own_id)` opens one while the shard starts, `open_beside` while others are
    served. `forget` is told of a replica that was closed.
    """

    def __init__(
        self,
        *,
        node: int,
        places: Places,
        groups: Collection[int],
        host: GroupHost,
        marks: ReplicaMarks,
        open_now: Callable[[int, int], None],
        open_beside: Callable[[int, int], Awaitable[None]],
        forget: Callable[[Replica], None],
        run: Run,
        on_fatal: Callable[[BaseException], None],
    ) -> None:
        self._node = node
        self._places = places
        self._groups = groups
        self._host = host
        self._marks = marks
        self._open_now = open_now
        self._open_beside = open_beside
        self._forget = forget
        self._run = run
        self._on_fatal = on_fatal
        self._due: set[int] = set()
        self._task: asyncio.Task[None] | None = None

    def open_present(self) -> None:
        """Open the groups whose files belong to the replica that this node has to have.

        Raises DataDirectoryError for a damaged mark.
        """
        stored = {*self._host.store.groups()}
        for group in self._groups:
            if group > self._places.count:
                break
            mark = self._marks.find(group)
            wanted = self._wanted(group, mark)
            if wanted and wanted == _held(mark, self._node):
                self._open_now(group, wanted)
            elif wanted or mark is not None or group in stored:
                self._due.add(group)

    def _wanted(self, group: int, mark: ReplicaMark | None) -> int:
        """Return the replica that this node has to have, 0 for none.

        A replica that is newer than the map stays: this node has not caught up with the map yet, or
        the log of the map is damaged here.
        """
        held = _held(mark, self._node)
        return (
            held if generation_of(held) > self._places.version else self._places.own_replica(group)
        )

    def places_changed(self, groups: Iterable[int]) -> None:
        """Look at these groups soon: their replicas are to be elsewhere than before."""
        self._due.update(group for group in groups if group in self._groups)

    def look(self) -> None:
        """Go on with the groups that are due, one after the other. Some times a second."""
        if self._due and self._task is None:
            self._task = asyncio.get_running_loop().create_task(self._settle_all())
            self._task.add_done_callback(self._settled)

    def _settled(self, task: asyncio.Task[None]) -> None:
        self._task = None
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._on_fatal(error)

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
            except (StorageError, SnapshotRefused) as error:
                self._due.add(group)
                logger.warning(LogEvent("replica not changed", group=group, error=error))
                await asyncio.sleep(RETRY_SECONDS)
            except Unservable:
                continue  # the owner of the host was told

    async def _settle(self, group: int) -> None:
        """Close, remove and open what one group needs."""
        host = self._host
        mark: ReplicaMark | None = await self._run(self._marks.find, group)
        wanted = self._wanted(group, mark)
        replica = host.engine.replicas.get(group)
        if replica is not None:
            if replica.node.node_id == wanted:
                return
            await host.groups.close(group)
            self._forget(replica)
        newest, is_gone = mark or (self._node, False)
        if wanted and (wanted < newest or (wanted == newest and is_gone)):
            return  # the map is outdated, and the next one comes soon
        if wanted != newest or is_gone:
            if host.store.damage_of(group) is not None:
                return  # nothing can be written about this group any more
            if not is_gone:
                await self._run(self._marks.store, group, ReplicaMark(newest, is_gone=True))
            await self._remove_files(group)
        if wanted:
            if wanted != newest:
                await self._run(self._marks.store, group, ReplicaMark(wanted, is_gone=False))
            logger.info(LogEvent("replica begins", group=group))
            await self._open_beside(group, wanted)

    async def _remove_files(self, group: int) -> None:
        """Remove log and snapshots of a group that is closed; durable on return."""
        host = self._host
        if group in host.store.groups():
            removed = asyncio.get_running_loop().create_future()
            host.engine.remove_log(group, removed.set_result)
            await removed
        host.snapshot_store.open([group])
        await self._run(host.snapshot_store.remove_group(group).run)
        logger.info(LogEvent("replica removed", group=group))


def _held(mark: ReplicaMark | None, node: int) -> int:
    """Return the replica that the files of a group belong to, 0 if that one is gone."""
    if mark is None:
        return node
    return 0 if mark.is_gone else mark.replica
