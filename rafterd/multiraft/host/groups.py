"""The groups that have a replica in this process: how each is opened, watched and closed.

A shard of the server opens its groups here, and `rafterd.Node` those of another program. They
differ in the state machines, and in who bootstrapped a group.
"""

import asyncio
import logging
import random
from collections.abc import Callable
from dataclasses import KW_ONLY, dataclass
from functools import partial
from typing import Any

from rafter_core import Membership
from rafter_core.log_event import LogEvent
from rafter_core.sessions.served_machine import ServedMachine
from rafter_storage.errors import CorruptionError, StorageError
from rafter_storage.snapshot_store import SnapshotStore
from rafterd.multiraft.counters import Counter, GroupCounter, GroupState
from rafterd.multiraft.engine.discarding import discard, discard_machine_of
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.replica import Replica, ReplicaListener
from rafterd.multiraft.host.events import (
    GroupStopped,
    LeaderChanged,
    MembershipChanged,
    SnapshotTaken,
)
from rafterd.multiraft.host.interfaces import HostOwner, Surroundings
from rafterd.multiraft.host.replica_making import (
    Machine,
    RecoveredReplica,
    Unservable,
    make_replica,
)
from rafterd.multiraft.leaders.leadership import Leadership
from rafterd.multiraft.leaders.peer_watch import PeerWatch
from rafterd.multiraft.placement import nodes_of
from rafterd.multiraft.routing.group_service import GroupService
from rafterd.multiraft.routing.router import Router

logger = logging.getLogger(f"rafter.{__name__}")

WRITE_SECONDS = 0.001
"""The polling interval while a group waits for a write to end."""
REPLAY_SECONDS_MAX = 0.05
"""The longest pause between two checks whether a group has replayed its log."""

MakeListener = Callable[[RecoveredReplica[Machine]], ReplicaListener]
"""Returns the listener for a replica's entries and reads."""


@dataclass(eq=False, repr=False)
class Groups:
    """Opens, watches and closes the groups of one host. All methods are called on its loop.

    `serve` returns the service through which the routers of all nodes send commands to a group.
    `services` are those of the open groups, which this class keeps up to date.
    """

    surroundings: Surroundings
    owner: HostOwner
    _: KW_ONLY
    snapshot_store: SnapshotStore
    engine: Engine
    leadership: Leadership
    router: Router
    watch: PeerWatch
    services: dict[int, GroupService]
    serve: Callable[[Replica, ServedMachine], GroupService]

    def __post_init__(self) -> None:
        self._node = self.surroundings.config.node.id
        self._loop = self.surroundings.loop
        self._shared = self.surroundings.shared
        self._counters = self._shared.counter_words(self.surroundings.hello.shard)
        self._replay_targets: dict[int, int] = {}
        # By group: the members and the index of the snapshot that the owner knows of.
        self._told: dict[int, tuple[Membership, int]] = {}
        # By group: why its replica is out of service.
        self._reasons: dict[int, str] = {}
        # Groups without a running replica whose files are still in use.
        self._opening: dict[int, asyncio.Future[Any]] = {}
        self._closing: dict[int, asyncio.Task[None]] = {}
        self._poll: asyncio.Future[None] = self._loop.create_future()
        self._is_ended = False

    # Opening ----------------------------------------------------------------------------------

    def introduce(self, group: int, initial: Membership) -> None:
        """Prepare for `open` a group that the host was not built with. Raises StorageError."""
        self.snapshot_store.open([group])
        self.router.add_group(group, nodes_of(initial.nodes))
        self._watch_members(group, nodes_of(initial.nodes))

    def open(
        self,
        group: int,
        make_machine: Callable[[], Machine],
        initial: Membership,
        make_listener: MakeListener[Machine] | None = None,
        own_id: int = 0,
    ) -> RecoveredReplica[Machine]:
        """Recover a group's state machine, and start its replica.

        This blocks the loop, so use it only at startup. `initial` is the configuration until the
        log knows another. Without `make_listener` the routers of all nodes may send commands to the
        machine, which is a `ServedMachine` then. `own_id` is the id of this replica in raft, by
        default that of the node. Raises Unservable, which is also reported to the owner.
        """
        try:
            recovered = self.recover(group, make_machine, initial, own_id)
        except Unservable as error:
            self._stopped(group, str(error))
            raise
        self._begin(recovered, initial, make_listener)
        return recovered

    async def open_beside(
        self,
        group: int,
        make_machine: Callable[[], Machine],
        initial: Membership,
        own_id: int = 0,
        prepare: Callable[[Machine], None] | None = None,
    ) -> RecoveredReplica[Machine]:
        """Like `open`, but while other groups are already serving.

        The state machine is created and recovered on another thread, then passed to `prepare`
        before its first entry. Returns once it has applied the locally committed log. Raises
        ValueError if the group is open or opening. Raises Unservable as `open` does, or if the host
        closes meanwhile.
        """
        if group in self.engine.replicas or group in self._opening or group in self._closing:
            raise ValueError(f"group {group} is open already, or about to be")
        self.introduce(group, initial)
        store = self.surroundings.store
        if store.damage_of(group) is None:
            store.group_log(group, initial)  # here, since the loop iterates over the groups
        recovering = self._loop.run_in_executor(
            None, self.recover, group, make_machine, initial, own_id
        )
        self._opening[group] = recovering
        try:
            await asyncio.wait([recovering])
        except asyncio.CancelledError:
            if recovering.done():
                self._give_up(group, recovering)
            else:  # a thread cannot be cancelled
                recovering.add_done_callback(partial(self._give_up, group))
                await asyncio.wait([recovering])
            raise
        if self._is_ended:
            self._give_up(group, recovering)
            raise Unservable("the node was closed")
        del self._opening[group]
        try:
            recovered = recovering.result()
        except Unservable as error:
            self._stopped(group, str(error))
            raise
        finally:
            del recovering  # its exception refers to this frame
        if prepare is not None:
            prepare(recovered.machine)
        self._begin(recovered, initial)
        pause_seconds = 0.0
        try:
            while not (self._is_ended or self.is_group_replayed(group)):
                await asyncio.sleep(pause_seconds)
                pause_seconds = min(2 * pause_seconds + WRITE_SECONDS, REPLAY_SECONDS_MAX)
        except asyncio.CancelledError:
            await self.close(group)
            raise
        return recovered

    def recover(
        self,
        group: int,
        make_machine: Callable[[], Machine],
        initial: Membership,
        own_id: int = 0,
    ) -> RecoveredReplica[Machine]:
        """Recover a group's state machine, and return a replica that is not started yet.

        May run on another thread. Raises Unservable.
        """
        words = self._shared.group_words(group)
        words[GroupCounter.STATE] = GroupState.STARTING
        surroundings = self.surroundings
        unused: list[Machine] = []

        def make_candidate() -> Machine:
            unused.append(make_machine())
            return unused[-1]

        try:
            recovered = make_replica(
                surroundings.config,
                group,
                initial,
                own_id=own_id or self._node,
                store=surroundings.store,
                snapshot_store=self.snapshot_store,
                make_machine=make_candidate,
                words=words,
                on_leader=self._leader_changed,
                progress=self.owner.show_life,
                generator=random.Random(surroundings.environment.random_bits(128)),
            )
        except Unservable:
            words[GroupCounter.STATE] = GroupState.DAMAGED
            raise
        else:
            unused.pop()
            return recovered
        finally:
            for machine in unused:  # one for each snapshot that has failed
                discard(machine)

    def _begin(
        self,
        recovered: RecoveredReplica[Machine],
        initial: Membership,
        make_listener: MakeListener[Machine] | None = None,
    ) -> None:
        replica, machine, _ = recovered
        group = replica.group
        if make_listener is None:
            assert isinstance(machine, ServedMachine), "a router sends commands to these alone"
            replica.listener = self.services[group] = self.serve(replica, machine)
        else:
            replica.listener = make_listener(recovered)
        self._reasons.pop(group, None)
        members = replica.node.membership
        if members != initial:
            self._take_members(group, nodes_of(members.nodes))
        self._told[group] = members, replica.snapshot_index
        self._replay_targets[group] = replica.hard_state.commit
        self.engine.add(replica)

    def _give_up(self, group: int, recovering: asyncio.Future[RecoveredReplica[Machine]]) -> None:
        """Close the machine of a replica whose opening was cancelled."""
        del self._opening[group]
        if not recovering.cancelled() and recovering.exception() is None:
            _drop_machine(recovering.result().replica)

    # Watching ---------------------------------------------------------------------------------

    def find(self, group: int) -> Replica:
        """Return the replica of an open group. Raises Unservable, which says why there is none."""
        replica = self.engine.replicas.get(group)
        if replica is None:
            raise Unservable(self._reasons.get(group, "it is not open here"))
        return replica

    def is_group_replayed(self, group: int) -> bool:
        """Return whether a group has applied the entries that were committed at startup."""
        target = self._replay_targets.get(group)
        return target is None or self.engine.replicas[group].node.applied >= target

    def is_replayed(self) -> bool:
        """Return whether every group has applied the entries that were committed at startup."""
        replicas = self.engine.replicas
        targets = self._replay_targets
        for group in [g for g in targets if replicas[g].node.applied >= targets[g]]:
            del targets[group]
        return not targets

    def poll(self) -> None:
        """Publish the changes of awake groups. Called several times a second."""
        told = self._told
        is_replayed = self.is_replayed()
        for replica in self.engine.active:
            group = replica.group
            if is_replayed or self.is_group_replayed(group):
                replica.publish()
            members, snapshot_index = replica.node.membership, replica.snapshot_index
            known_members, known_index = told[group]
            if members is known_members and snapshot_index == known_index:
                continue
            told[group] = members, snapshot_index
            if members != known_members:
                self._take_members(group, nodes_of(members.nodes))
                self.owner.tell(MembershipChanged(group, members))
            if snapshot_index != known_index:
                self.owner.tell(SnapshotTaken(group, snapshot_index))
        self._end_poll()

    async def next_look(self) -> None:
        """Wait for the next poll, or until the host stops."""
        if not self._is_ended:
            await asyncio.shield(self._poll)

    def _end_poll(self) -> None:
        look, self._poll = self._poll, self._loop.create_future()
        look.set_result(None)

    def _take_members(self, group: int, nodes: tuple[int, ...]) -> None:
        if group in self.services:
            self.router.set_members(group, nodes)
        self._watch_members(group, nodes)

    def _watch_members(self, group: int, nodes: tuple[int, ...]) -> None:
        self.watch.add_group(group, [node for node in nodes if node != self._node])

    def _leader_changed(self, group: int, leader: int, term: int) -> None:
        if leader:
            self._counters[Counter.LEADER_CHANGES_TOTAL] += 1
            logger.info(LogEvent("leader changed", group=group, leader=leader, term=term))
        self._shared.set_route(group, leader, term)
        self.leadership.route_changed(group, leader)
        if leader:
            self.router.leader_changed(group)
        self.owner.tell(LeaderChanged(group, leader or None, term))

    def publish_leader(self, replica: Replica) -> None:
        """Tell the router a replica's leader again, after `Router.forget_leader`."""
        self._shared.set_route(replica.group, replica.leader, replica.node.term)

    def condemned(self, replica: Replica, error: CorruptionError) -> None:
        """Send no more commands to a replica that the engine has put out of service."""
        self._forget(replica.group)
        _drop_machine(replica)
        self._stopped(replica.group, str(error))

    def _stopped(self, group: int, reason: str) -> None:
        self._reasons[group] = reason
        self.owner.tell(GroupStopped(group, reason))

    def _forget(self, group: int) -> None:
        service = self.services.pop(group, None)
        if service is not None:
            service.close()
        self._replay_targets.pop(group, None)
        self._told.pop(group, None)

    # Closing ----------------------------------------------------------------------------------

    async def close(self, group: int) -> None:
        """Stop taking part in a group. Its data stays, and it can be opened again.

        Cancelling the caller does not stop the closing.
        """
        replica = self.engine.replicas.get(group)
        if replica is not None and group not in self._closing:
            self._closing[group] = self._loop.create_task(self._close(replica))
        if group in self._closing:
            await asyncio.shield(self._closing[group])

    async def _close(self, replica: Replica) -> None:
        group = replica.group
        try:
            if replica.is_leader and len(replica.voters) > 1:
                self.leadership.hand_over_one(replica, patience_seconds=0.0)
                await self.next_look()
            if replica.is_condemned:
                return
            self._forget(group)
            self.engine.release(replica)
            while self.engine.is_writing and not self._is_ended:  # noqa: ASYNC110 - rare
                await asyncio.sleep(WRITE_SECONDS)
            _drop_machine(replica)
        finally:
            del self._closing[group]

    async def remove_files(self, group: int) -> None:
        """Remove the log and snapshots of a closed group; durable on return.

        Raises StorageError, and SnapshotRefused while a snapshot is being written.
        """
        if group in self.surroundings.store.groups():
            removed: asyncio.Future[bool] = self._loop.create_future()
            self.engine.remove_log(group, removed.set_result)
            while not removed.done():
                if self._is_ended:
                    raise StorageError(f"group {group} is not removed yet: the node was closed")
                await asyncio.wait([removed], timeout=REPLAY_SECONDS_MAX)
        self.snapshot_store.open([group])
        await self._loop.run_in_executor(None, self.snapshot_store.remove_group(group).run)
        logger.info(LogEvent("replica removed", group=group))

    def end(self) -> None:
        """Wake all waiters, because the host is stopping."""
        if not self._is_ended:
            self._is_ended = True
            self._end_poll()

    async def close_machines(self) -> None:
        """Close all state machines, after the engine has stopped."""
        pending = [*self._opening.values(), *self._closing.values()]
        if pending:
            await asyncio.wait(pending)
        for replica in self.engine.replicas.values():
            _close_machine(replica)


def _drop_machine(replica: Replica) -> None:
    """Close and free the state machine of a replica that its process outlives."""
    _close_machine(replica)
    discard_machine_of(replica)


def _close_machine(replica: Replica) -> None:
    """Close a state machine, without letting its exceptions propagate."""
    try:
        replica.machine.close()
    except Exception:
        logger.exception(LogEvent("state machine not closed", group=replica.group))
