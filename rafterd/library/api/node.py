"""A node: many groups in the event loop of the program that makes it."""

from __future__ import annotations

import asyncio
import functools
import logging
from collections.abc import Callable, Collection, Mapping
from pathlib import Path
from typing import Any, Self

from rafter_core import Membership
from rafter_core.log_event import LogEvent
from rafter_core.sessions.batch import CommandRules
from rafter_storage.snapshot_transfer import export_snapshot
from rafter_transport.handshake import VERSION_MAX, Hello
from rafter_transport.registry import NodeInfo
from rafterd.library.address import Address
from rafterd.library.api.calls import ByteBudget, Call
from rafterd.library.api.config import NodeConfig
from rafterd.library.api.errors import GroupFailed, NodeClosed
from rafterd.library.api.events import EventStream, Notices
from rafterd.library.api.group import Group
from rafterd.library.api.host_owner import LibraryOwner
from rafterd.library.api.machine import DurableMachine, Machine
from rafterd.library.api.members import MemberKeeper
from rafterd.library.api.metrics import METRICS
from rafterd.library.api.session_machine import SessionMachine, Wanted, check_commands
from rafterd.library.api.settling import Settler
from rafterd.library.api.storage import OpenedStorage, open_storage
from rafterd.library.engine.environment import Environment
from rafterd.library.engine.replica import Replica
from rafterd.library.host.group_host import GroupHost
from rafterd.library.host.interfaces import Surroundings
from rafterd.library.host.replica_making import Unservable
from rafterd.library.host.settings import peer_tls
from rafterd.library.shared import SharedState

logger = logging.getLogger(f"rafter.{__name__}")

GROUPS_MAX = 65_535
LOOK_TICKS = 2
"""After so many ticks it is seen what has changed."""
HOUSEKEEP_SECONDS = 1.0
TICKS_BEHIND_MAX = 2
"""After a longer pause time goes on from now, instead of catching up."""
HANDOVER_SECONDS = 2.0
"""How long a node that is closed waits for others to take over what it leads."""
ITEMS_VERSION = 4


class Node:
    """A member of the cluster within this program: `async with Node(config) as node: …`.

    It runs on the event loop that starts it, with a few threads for the disk. It makes no other
    process, handles no signal, and does not end the program. All methods are called on that loop.
    """

    def __init__(self, config: NodeConfig, *, environment: Environment | None = None) -> None:
        """Take the configuration; nothing is opened before `start`."""
        self.config = config
        self.room = ByteBudget(config.pending_bytes)
        self._host_config = config.host_config()
        self._environment = environment or Environment()
        self._notices = Notices(self.check_loop)
        self._calls: set[Call] = set()
        self._failure: BaseException | None = None
        self._is_closing = False
        self._host: GroupHost
        self._settler: Settler
        self._storage: OpenedStorage | None = None
        self._loop: asyncio.AbstractEventLoop
        self._timer: asyncio.TimerHandle | None = None
        self._next_tick_seconds = 0.0
        self._next_housekeeping_seconds = 0.0
        self._ticks = 0

    # Start and end ----------------------------------------------------------------------------

    async def __aenter__(self) -> Self:
        """Start."""
        await self.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        """Close."""
        await self.close()

    async def start(self) -> None:
        """Take the data directory, listen for other nodes and begin to connect to them.

        Raises `rafter_storage.errors.StorageError` if the directory cannot be used, OSError if the
        port cannot be had, `rafter_transport.tls.TlsError` for certificates.
        """
        self._loop = loop = asyncio.get_running_loop()
        config = self._host_config
        storage = await loop.run_in_executor(None, open_storage, config, self._environment.files)
        try:
            tls = await loop.run_in_executor(None, peer_tls, config)
            peer_host, peer_port = Address.parse(self.config.peers[self.config.node_id])
            hello = Hello(
                version_min=ITEMS_VERSION,
                version_max=VERSION_MAX,
                cluster_id=storage.identity.cluster_id,
                node_id=config.node.id,
                incarnation=storage.identity.incarnation,
                shard=0,
                shards=1,
                client_host="",
                client_port=0,
                peer_host=peer_host,
                peer_port=peer_port,
            )
            self._shared = SharedState(1, GROUPS_MAX, self.config.peers)
            self._host = host = GroupHost(
                Surroundings(
                    config=config,
                    hello=hello,
                    shared=self._shared,
                    store=storage.log,
                    tls=tls,
                    loop=loop,
                    environment=self._environment,
                    on_fatal=self._fail,
                ),
                LibraryOwner(self._notices, self._voters_of),
                members={},
                neighbours={},
                rules=CommandRules(check_commands),
            )
            keeper = MemberKeeper(
                node=config.node.id,
                hand_over=host.leadership.hand_over_one,
            )
            self._settler = Settler(host.engine.replicas, keeper, self._submit_own)
            await host.start(config.peer.host, config.peer.port)
        except BaseException:
            storage.close()
            raise
        self._storage = storage
        self._next_tick_seconds = loop.time()
        self._tick()

    async def close(self) -> None:
        """Hand over what this node leads, close connections and files. May be called again.

        Calls that still wait raise OutcomeUnknown or NotExecuted.
        """
        self.check_loop()
        storage = self._storage
        if storage is None or self._is_closing:
            return
        self._is_closing = True
        if self._failure is None:
            await self._leave()
        self._storage = None
        if self._timer is not None:
            self._timer.cancel()
        self._notices.close()
        self._end_calls()
        await self._host.close()
        storage.directory.release()

    async def _leave(self) -> None:
        """Let other nodes lead, as far as they can, so that nobody has to notice the silence."""
        leadership = self._host.leadership
        leadership.begin_stop()
        deadline_seconds = self._loop.time() + HANDOVER_SECONDS
        while (
            self._failure is None
            and leadership.has_successors()
            and self._loop.time() < deadline_seconds
        ):
            leadership.hand_over()
            await self._host.groups.next_look()

    def _fail(self, error: BaseException) -> None:
        """Stop at once: what this node has in memory cannot be trusted any more."""
        if self._failure is not None:
            return
        self._failure = error
        logger.critical(LogEvent("node failed", error=repr(error)), exc_info=error)
        if self._timer is not None:
            self._timer.cancel()
        self._end_calls()
        self._notices.close()
        self._host.groups.end()

    def _end_calls(self) -> None:
        error = "-TIMEOUT the node was closed"
        for call in list(self._calls):
            if not call.future.done():
                call.future.set_result(error)
        self._calls.clear()

    # Groups -----------------------------------------------------------------------------------

    async def open_group(
        self,
        number: int,
        make: Callable[[], Machine | DurableMachine],
        *,
        members: Collection[int] | None = None,
    ) -> Group:
        """Take part in a group, and return it once the machine has what this node knows of it.

        `make` returns a new machine. `members` are the nodes that the group was bootstrapped on,
        all of `NodeConfig.peers` by default: the same on every node and at every start, whoever has
        come or gone since. A node that is not among them may open the group too: it can send
        commands, and is ready for `Group.add`.

        Raises GroupFailed if the log or the snapshots of the group are damaged here.
        """
        self.check_loop()
        self._check_open()
        if not 1 <= number <= GROUPS_MAX:
            raise ValueError(f"group {number}: must be from 1 to {GROUPS_MAX}")
        initial_members = tuple(sorted(self.config.peers if members is None else members))
        if not initial_members:
            raise ValueError(f"group {number} has no members")
        groups = self._host.groups

        def make_machine() -> SessionMachine:
            machine = SessionMachine(
                number, make(), initial_members, functools.partial(self._hear_wanted, number)
            )
            machine.read_members = lambda: [*map(list, groups.find(number).node.membership[:4])]
            return machine

        try:
            await groups.open_beside(number, make_machine, Membership(initial_members))
        except Unservable as error:
            self._check_open()
            raise GroupFailed(f"group {number}: {error}") from error
        self._check_open()
        self._settler.add(number)
        return Group(self, number)

    async def close_group(self, number: int) -> None:
        """Take no further part in a group; its data stay, and it can be opened again.

        The other members have to do without this one meanwhile.
        """
        self.check_loop()
        if self._storage is not None:
            await self._host.groups.close(number)

    # For groups -------------------------------------------------------------------------------

    def check_loop(self) -> None:
        """Raise RuntimeError if the calling coroutine is not on the running node's event loop."""
        if self._storage is not None and asyncio.get_running_loop() is not self._loop:
            raise RuntimeError(
                f"node {self.config.node_id} was called from another thread or event loop than "
                "the one that started it: use rafterd.SyncNode, or pass the call to the node's "
                "loop with asyncio.run_coroutine_threadsafe"
            )

    def submit(self, number: int, command: list[bytes], is_write: bool, call: Call) -> None:
        """Send a command to the leader of a group. Raises NodeClosed."""
        self._check_open()
        self._calls.add(call)
        call.future.add_done_callback(lambda _: self._calls.discard(call))
        self._host.router.submit(number, command, is_write, call, 0)

    def _submit_own(self, number: int, command: list[bytes]) -> asyncio.Future[Any]:
        """Send a command that no caller waits for."""
        outcome = self._loop.create_future()
        self.submit(number, command, True, Call(outcome, 0, self.room))
        return outcome

    def replica_of(self, number: int) -> Replica:
        """Return this node's replica of a group. Raises GroupFailed."""
        self._check_open()
        try:
            return self._host.groups.find(number)
        except Unservable as error:
            raise GroupFailed(f"group {number}: {error}") from error

    def machine_of(self, number: int) -> SessionMachine:
        """Return the machine of this node's replica of a group. Raises GroupFailed."""
        machine = self.replica_of(number).machine
        assert isinstance(machine, SessionMachine), "a node has no others"
        return machine

    def leader_of(self, number: int) -> int | None:
        """Return the node that leads a group, None while that is not known."""
        return self._shared.route(number)[0] or None

    def ask_to_lead(self, node: int, number: int) -> bool:
        """Ask a node to take a group over; False if it cannot be reached."""
        self._check_open()
        return self._host.leadership.request_takeover(node, number)

    def ask_snapshot(self, number: int) -> None:
        """Have a snapshot of a group taken soon."""
        self._check_open()
        self._host.snapshots.request(number)

    async def export(self, number: int, path: Path) -> None:
        """Copy the newest snapshot of a group to a directory. Raises StorageError."""
        self._check_open()
        store = self._host.snapshot_store
        info = store.newest(number)
        assert info is not None, "one was taken right before"
        with store.read(info):  # so that it is not removed meanwhile
            await self._loop.run_in_executor(None, export_snapshot, info, path)

    async def next_look(self) -> None:
        """Wait until this node has looked again at what has changed. Raises NodeClosed."""
        self._check_open()
        await self._host.groups.next_look()
        self._check_open()

    def _check_open(self) -> None:
        if self._failure is not None:
            raise NodeClosed(f"the node has failed: {self._failure!r}") from self._failure
        if self._storage is None:
            raise NodeClosed("the node is not started, or closed")

    def _hear_wanted(self, number: int, node: int, wanted: Wanted) -> None:
        """Learn from the log of a group what a node is to be. Perhaps on another thread."""
        self._loop.call_soon_threadsafe(self._take_wanted, number, node, wanted)

    def _take_wanted(self, number: int, node: int, wanted: Wanted) -> None:
        if wanted.address:
            host, port = Address.parse(wanted.address)
            self._host.exchanger.take_map([NodeInfo(node, host, port)])
        self._settler.add(number)

    def _voters_of(self, number: int) -> tuple[int, ...]:
        replica = self._host.engine.replicas.get(number)
        return () if replica is None else replica.node.membership.voters

    # Seeing inside ----------------------------------------------------------------------------

    def events(self) -> EventStream:
        """Return what happens from now on, until the node is closed: `async for event in …`."""
        return self._notices.stream()

    def metrics(self) -> Mapping[str, float]:
        """Return what this node has counted; names that end in `_total` only grow."""
        words = self._shared.counter_words(0)
        found: dict[str, float] = {name: words[counter] for name, counter in METRICS.items()}
        replicas = self._host.engine.replicas.values()
        found["groups"] = len(replicas)
        found["groups_led"] = sum(replica.is_leader for replica in replicas)
        found["calls_waiting"] = len(self._calls)
        return found

    # Time -------------------------------------------------------------------------------------

    def _tick(self) -> None:
        now_seconds = self._loop.time()
        try:
            self._host.tick()
            self._ticks += 1
            if self._ticks % LOOK_TICKS == 0:
                self._look_around()
            if now_seconds >= self._next_housekeeping_seconds:
                self._next_housekeeping_seconds = now_seconds + HOUSEKEEP_SECONDS
                self._host.housekeep()
        except Exception as error:  # noqa: BLE001 - a broken invariant stops the node
            self._fail(error)
            return
        tick_seconds = self.config.tick_seconds
        if now_seconds - self._next_tick_seconds > TICKS_BEHIND_MAX * tick_seconds:
            self._next_tick_seconds = now_seconds
        self._next_tick_seconds += tick_seconds
        self._timer = self._loop.call_at(self._next_tick_seconds, self._tick)

    def _look_around(self) -> None:
        """See what has changed, and tell of it."""
        host = self._host
        host.look_at_clock()
        host.publish()
        self._settler.poll()
        if host.groups.is_replayed():
            host.engine.release_sleeping()
        host.engine.schedule()
