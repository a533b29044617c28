"""A node that runs many groups in the application's event loop."""

from __future__ import annotations

import asyncio
import contextlib
import os
from collections.abc import Callable, Collection, Coroutine, Iterable, Iterator, Mapping
from functools import partial
from pathlib import Path
from typing import Any, Self

from rafter_storage.file_system import REAL_FILE_SYSTEM
from rafter_storage.snapshot_transfer import export_snapshot
from rafterd.library.api.calls import in_time
from rafterd.library.api.certificate_watch import CertificateWatch
from rafterd.library.api.config import NodeConfig, check_group, check_node_id, initial_members
from rafterd.library.api.errors import (
    GroupError,
    GroupFailed,
    NodeClosed,
    NotExecuted,
    OutcomeUnknown,
)
from rafterd.library.api.events import EventStream, Notices
from rafterd.library.api.group import Group
from rafterd.library.api.machine import MakeMachine
from rafterd.library.api.operations import Operations
from rafterd.library.api.pending import ByteBudget, Call
from rafterd.library.api.repairs import Repairs
from rafterd.library.api.replicas import Opening
from rafterd.library.api.runtime import Runtime
from rafterd.library.api.session_machine import SessionMachine
from rafterd.library.api.socket_server import SocketServer
from rafterd.library.api.status import GroupStatus, StoredGroup
from rafterd.library.api.storage import open_storage
from rafterd.library.api.targets import Lives
from rafterd.library.catalog.records import GroupRecord
from rafterd.multiraft.counters import Counter
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.component_configs import peer_tls
from rafterd.multiraft.reconciler import LEARNER

_descriptor_owners: set[Callable[[], Iterable[int]]] = set()
"""Each returns descriptors that a forked child has to give up."""


class Node:
    """A member of the cluster within this program: `async with Node(config) as node: …`.

    It runs on the event loop that starts it, with a few threads for the disk. It starts no
    processes, handles no signals, and never exits the program. All methods are called on that loop.
    """

    def __init__(self, config: NodeConfig, *, environment: Environment | None = None) -> None:
        """Nothing is opened before `start`."""
        self.config = config
        self.room = ByteBudget(config.pending_bytes)
        self.lives = Lives()
        self.creations: dict[int, asyncio.Task[None]] = {}
        """By group: the wait for its members that `create_group` has left running."""
        self._environment = environment or Environment()
        self._notices = Notices(self.check_loop)
        self._runtime: Runtime | None = None
        self._server = SocketServer(self)
        self._resources: contextlib.AsyncExitStack | None = None

    # Start and end ----------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()

    async def start(self) -> None:
        """Lock the data directory, listen for other nodes and start connecting to them.

        Raises `rafter_storage.errors.StorageError` if the directory cannot be used, OSError if the
        port or socket cannot be had, `rafter_transport.tls.TlsError` for certificates. After an
        error or a cancellation, nothing stays open.
        """
        resources = contextlib.AsyncExitStack()
        try:
            await self._start(resources)
        except BaseException:
            await _uninterrupted(resources.aclose())
            raise
        self._resources = resources

    async def _start(self, resources: contextlib.AsyncExitStack) -> None:
        loop, config = asyncio.get_running_loop(), self.config.host_config()
        opening = loop.run_in_executor(None, open_storage, config, self._environment.files)

        async def close_storage() -> None:
            await asyncio.wait([opening])
            if opening.exception() is None:
                opening.result().close()

        resources.push_async_callback(close_storage)
        storage = await asyncio.shield(opening)
        tls = await loop.run_in_executor(None, peer_tls, config)
        self._certificates = CertificateWatch(self._environment.wall_seconds)
        resources.callback(self._certificates.close)
        await self._certificates.load(self.config.tls)
        self._runtime = Runtime(
            self.config, storage, tls, self._environment, self._notices, self.lives
        )
        resources.push_async_callback(self._server.close)
        resources.push_async_callback(self._runtime.close)
        repairs = Repairs(self, self.rebuild_group)
        resources.push_async_callback(repairs.close)
        self._runtime.on_poll = repairs.poll
        if self._environment.files is REAL_FILE_SYSTEM:
            _descriptor_owners.add(self._descriptors)
            resources.callback(_descriptor_owners.discard, self._descriptors)
        await self._runtime.start()
        if self.config.socket is not None:
            await self._server.start(Path(self.config.socket))

    async def close(self) -> None:
        """Transfer this node's leaderships, and close connections and files. Idempotent.

        Calls that still wait raise OutcomeUnknown or NotExecuted. A cancellation skips only the
        handover, and the snapshots of replicated classes.
        """
        self.check_loop()
        resources, self._resources = self._resources, None
        if resources is not None and self._runtime is not None:
            try:
                await self._runtime.hand_over()
                await self._runtime.save(self._runtime.host.engine.replicas)
            finally:
                for number in [*self.creations]:
                    self._end_creation(number)
                self._notices.close()
                await _uninterrupted(resources.aclose())

    def _descriptors(self) -> Iterator[int]:
        assert self._runtime is not None, "it is started"
        yield self._runtime.storage.directory.lock_descriptor
        yield from self._runtime.host.exchanger.listening_descriptors()
        yield from self._server.descriptors()

    # Groups -----------------------------------------------------------------------------------

    async def open_group(
        self,
        number: int,
        make: MakeMachine,
        *,
        members: Collection[int] | None = None,
        threaded: bool = False,
    ) -> Group:
        """Open a group, and return it once the machine has applied the locally committed log.

        `make` returns a new machine; if `threaded`, that runs on a thread of its own. A new group
        begins once all `members` have opened it, by default all `NodeConfig.peers`. Until then,
        its calls wait within their timeouts. Other nodes can send commands, and are ready for
        `Group.add`.

        Raises GroupFailed if the replica is damaged, or the group has other initial members.
        """
        steps = self._operations(number)
        await steps.open(Opening(make, initial_members(number, members), threaded), steps.bootstrap)
        return Group(self, number)

    async def create_group(
        self,
        number: int,
        make: MakeMachine,
        *,
        members: Collection[int] | None = None,
        threaded: bool = False,
        timeout: float = 60.0,
        wait: bool = True,
    ) -> Group:
        """Create a group with a random identity, or open it if it exists; see `open_group`.

        Creation waits until all `members` have opened the group, by this call or `join_group`.
        After OutcomeUnknown the replica is closed, and the next call continues.

        Without `wait`, it returns once the replica is open, and the creation continues. Until all
        members vote, the group's calls wait within their timeouts, so none is stored only once.
        """
        steps, given = self._operations(number), initial_members(number, members)
        if given is not None and self.config.node_id not in given:
            raise ValueError(f"node {self.config.node_id} is not a member: use join_group")
        await self._learn_fate(steps, timeout)
        is_new = await steps.open(Opening(make, given, threaded), steps.create)
        if is_new and not wait:
            self._end_creation(number)
            self.creations[number] = asyncio.create_task(self._finish_creation(number, steps))
        elif is_new:
            late = OutcomeUnknown(f"group {number}: not all members have opened it in time")
            try:
                async with in_time(timeout, late):
                    await steps.wait_created()
            except BaseException:
                await self.close_group(number)
                raise
        return Group(self, number)

    async def _finish_creation(self, number: int, steps: Operations) -> None:
        with contextlib.suppress(GroupError):  # the group's calls get it too
            await steps.wait_created()
        del self.creations[number]

    def _end_creation(self, number: int) -> None:
        if creation := self.creations.pop(number, None):
            creation.cancel()

    async def join_group(
        self, number: int, make: MakeMachine, *, threaded: bool = False, timeout: float = 60.0
    ) -> Group:
        """Open a group that exists here or on a peer; see `open_group`. It never bootstraps one.

        Raises NotExecuted if no peer offers the group in time.
        """
        steps = self._operations(number)
        late = NotExecuted(f"no node offers group {number}: create it, or call Group.add there")

        async def join(deleted: GroupRecord | None) -> GroupRecord:
            async with in_time(timeout, late):
                return await steps.join(deleted)

        await self._learn_fate(steps, timeout)
        await steps.open(Opening(make, None, threaded), join)
        return Group(self, number)

    async def _learn_fate(self, steps: Operations, timeout: float) -> None:
        """Let the peers tell whether a stored group was deleted while this node was down."""
        if steps.record is not None:
            with contextlib.suppress(TimeoutError):
                async with asyncio.timeout(timeout):
                    await steps.hear_peers()

    async def find_group(self, number: int, *, timeout: float = 60.0) -> Group:
        """Return a handle of a running group, and open no replica. Its calls go to the members.

        Raises NotExecuted if no node has the group in time.
        """
        steps = self._operations(number)
        async with in_time(timeout, NotExecuted(f"no reachable node has group {number}")):
            await steps.find()
        return Group(self, number)

    async def close_group(self, number: int) -> None:
        """Stop taking part in a group. Its data stays, and it can be opened again.

        Meanwhile the group has one member fewer available.
        """
        self.check_loop()
        if self._runtime is not None and not self._runtime.is_closed:
            replicas, upkeep = self._runtime.replicas, self._runtime.upkeep
            async with replicas.changing(number):
                try:
                    await self._runtime.save([number])
                finally:
                    upkeep.closing.discard(number)
                    self._end_creation(number)
                    replicas.withdraw(number)
                    replicas.openings.pop(number, None)
                    await replicas.stop(number)

    async def delete_group(self, number: int, *, timeout: float = 60.0) -> None:
        """Delete the logs and snapshots of a group on all nodes. Absent ones follow on return.

        Returns once the connected nodes have deleted it, and the others cannot form a quorum.
        Raises NotExecuted if the number belongs to another group there than on this node.
        """
        async with in_time(timeout, OutcomeUnknown(f"group {number} is not deleted everywhere")):
            await self._operations(number).delete()

    async def drop_replica(self, number: int, *, timeout: float = 60.0) -> None:
        """Remove this node's replica of a group, with its log and snapshots. The group continues.

        A member first leaves the group, which needs a quorum. The last voter gets NotExecuted.
        """
        async with in_time(timeout, OutcomeUnknown(f"group {number} has not let this node go yet")):
            await self._operations(number).drop()

    async def rebuild_group(self, number: int, *, timeout: float = 60.0) -> Group:
        """Replace this node's replica with a copy from the leader, and wait until it has its role.

        Raises NotExecuted, and discards nothing, unless the others have a quorum without it.
        """
        steps, replicas = self._operations(number), self.runtime.replicas
        end_seconds = self.runtime.loop.time() + timeout
        async with replicas.changing(number):
            if number not in replicas.openings:
                raise GroupFailed(f"group {number}: open it first, even if that fails")
            alone = NotExecuted(f"group {number} has no quorum without this replica, which is kept")
            async with in_time(timeout, alone):
                successor = await steps.prepare_rebuild()
            await steps.rebuild(successor)
        late = OutcomeUnknown(f"group {number}: the new replica is still catching up")
        async with in_time(end_seconds - self.runtime.loop.time(), late):
            await steps.wait_for_role(self.config.node_id)
        return Group(self, number)

    async def replace_node(
        self, node: int, *, by: int | None = None, address: str = "", timeout: float = 60.0
    ) -> None:
        """Give up the data of a node, and wait until the groups that are open here have recovered.

        Without `by`, the node runs again with an empty directory, and rejoins all its groups.
        Otherwise the node `by`, at `address`, takes its role in the groups that are open here.
        """
        check_node_id(node)
        self.check_loop()

        async def replace(number: int) -> None:
            steps, group = self._operations(number), Group(self, number)
            if by is None or by == node:
                await steps.wait_for_role(node)
            elif role := await steps.role_of(node):
                await group.add(by, address, learner=role == LEARNER, timeout=timeout)
                await group.remove(node, timeout=timeout)

        if node not in self.runtime.host.registry.nodes():
            raise ValueError(f"node {node} is not known in this cluster")
        self.runtime.gossip.trust(node)
        replicas = self.runtime.replicas
        numbers = sorted(replicas.openings.keys() - replicas.failures.keys())
        late = OutcomeUnknown(f"node {by or node} has not opened and caught up with all groups")
        async with in_time(timeout, late):
            for error in await asyncio.gather(*map(replace, numbers), return_exceptions=True):
                if error is not None:
                    raise error

    async def reload_certificates(self) -> None:
        """Reload the TLS files for new connections. On TlsError the old ones stay in use.

        If an authority was removed, all links to other nodes end, and are made again.
        """
        self.check_loop()
        tls = self.runtime.tls
        if tls is None:
            raise NotExecuted("this node does not use TLS")
        tls.use(await self.runtime.loop.run_in_executor(None, tls.read))
        await self._certificates.load(self.config.tls)

    def _operations(self, number: int) -> Operations:
        self.check_loop()
        check_group(number)
        return Operations(self.runtime, number)

    # For groups -------------------------------------------------------------------------------

    @property
    def runtime(self) -> Runtime:
        """The internals of the running node. Raises NodeClosed."""
        if self._runtime is None:
            raise NodeClosed("the node is not started, or closed")
        self._runtime.check_open()
        return self._runtime

    def check_loop(self) -> None:
        """Raise RuntimeError if the calling coroutine is not on the running node's event loop."""
        runtime = self._runtime
        if runtime and not runtime.is_closed and asyncio.get_running_loop() is not runtime.loop:
            raise RuntimeError(
                f"node {self.config.node_id} was called from another thread or event loop than "
                "the one that started it: use rafterd.SyncNode, or pass the call to the node's "
                "loop with asyncio.run_coroutine_threadsafe"
            )

    def submit(self, number: int, command: list[bytes], is_write: bool, call: Call) -> None:
        runtime = self.runtime
        runtime.replicas.check_usable(number)
        runtime.submit(number, command, is_write, call)

    def replica_of(self, number: int) -> Replica:
        return self.runtime.replicas.find(number)

    def machine_of(self, number: int) -> SessionMachine:
        machine = self.replica_of(number).machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        return machine

    def leader_of(self, number: int) -> int | None:
        return (self._runtime or self.runtime).leader_of(number)

    def ask_to_lead(self, node: int, number: int) -> bool:
        return self.runtime.host.leadership.request_takeover(node, number)

    def ask_snapshot(self, number: int) -> None:
        self.runtime.host.snapshots.request(number)

    async def export(self, number: int, path: Path) -> None:
        store = self.runtime.host.snapshot_store
        info = store.newest(number)
        if info is None:
            raise NotExecuted(f"group {number} has no state on this node yet")
        with store.read(info):  # so that it is not removed meanwhile
            copy = partial(export_snapshot, info, path, files=self._environment.files)
            await self.runtime.loop.run_in_executor(None, copy)

    async def next_look(self) -> None:
        await self.runtime.next_look()

    # Monitoring -------------------------------------------------------------------------------

    def events(self) -> EventStream:
        """Return the events from now until the node is closed: `async for event in …`."""
        return self._notices.stream()

    def status(self) -> list[GroupStatus]:
        """Return the status of each group that was opened, also if it has failed."""
        return [*map(self.runtime.status, sorted(self.runtime.replicas.openings))]

    def stored_groups(self) -> list[StoredGroup]:
        """Return the replicas in the data directory, open or not."""
        return self.runtime.stored_groups()

    def metrics(self) -> Mapping[str, float]:
        """Return this node's metrics. Names that end in `_total` are counters."""
        runtime = self._runtime or self.runtime
        words = runtime.shared.counter_words(0)
        found: dict[str, float] = {at.library: words[at] for at in Counter.ALL if at.library}
        replicas = runtime.host.engine.replicas.values()
        found["groups"] = len(replicas)
        found["groups_led"] = sum(replica.is_leader for replica in replicas)
        found["calls_waiting"] = len(runtime.calls.awaited_groups())
        found["undeclared_exceptions_total"] = runtime.errors_total
        found["upgrade_held"] = int(self.config.hold_upgrade)
        if expiry := self._certificates.expiry:
            found["certificate_expiry_timestamp_seconds"] = min(expiry.values())
        return found


async def _uninterrupted(work: Coroutine[Any, Any, None]) -> None:
    """Finish the work even if the caller is cancelled, and raise the cancellation afterwards."""
    task, cancellation = asyncio.ensure_future(work), None
    while not task.done():
        try:
            await asyncio.wait([task])
        except asyncio.CancelledError as error:
            cancellation = error
    task.result()
    if cancellation is not None:
        raise cancellation


def _give_up_descriptors() -> None:
    """Keep a forked child from holding the lock and the ports of its parent's nodes."""
    if not _descriptor_owners:
        return
    # They are replaced rather than closed, since inherited objects still have their numbers.
    null = os.open(os.devnull, os.O_RDWR)
    while _descriptor_owners:
        for descriptor in _descriptor_owners.pop()():
            if descriptor >= 0:
                os.dup2(null, descriptor, inheritable=False)
    os.close(null)


os.register_at_fork(after_in_child=_give_up_descriptors)
