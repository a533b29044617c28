"""One shard process in the simulation: the real services of a shard, on a simulated loop."""

from __future__ import annotations

import asyncio
import functools
from collections.abc import Callable, Container, Generator
from typing import Any, Generic, TypeVar

from rafter_core import Membership, Message, StateMachine
from rafter_core.features import FEATURE_LEVEL_MIN
from rafter_core.state_machine import Update
from rafter_kv.data.machine.machine import BatchOutcome, KeyValueMachine
from rafter_kv.slot_table import MOVED
from rafter_storage.errors import CorruptionError
from rafterd.boot import ShardBoot
from rafterd.counters import Counter, ShardState
from rafterd.kv_service.kv_host import KvHost
from rafterd.kv_service.kv_rounds import KvRounds
from rafterd.multiraft.engine.engine import Engine
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.host.groups import Groups
from rafterd.multiraft.host.interfaces import Surroundings
from rafterd.multiraft.host.replica_making import RecoveredReplica
from rafterd.shard.client_services import ClientServices
from rafterd.shard.services import ShardServices
from rafterd.testing.disks import ProcessFiles
from rafterd.testing.loops import SimLoop
from rafterd.testing.world import World
from tests.sim.backups import SimImages
from tests.sim.checks import Checks
from tests.sim.message_faults import MessageFaults

Machine = TypeVar("Machine", bound=StateMachine)
Services = TypeVar("Services", bound=ClientServices[Any])

HEARTBEAT_TICKS = 3
SLOW_TICKS = 10


class SimEngine(Engine):
    """The real engine; messages of raft pass the faults and the checks on their way in."""

    faults: MessageFaults
    checks: Checks
    node: int

    def step(self, replica: Replica, message: Message, shard: int) -> None:
        self.checks.saw_message(replica.group, message)
        for delay_seconds in self.faults.fates(replica.group, message):
            if delay_seconds:
                # Copied: what is stepped belongs to the core.
                life = self.checks.lives[message.sender]
                self._loop.call_later(delay_seconds, self._step_late, replica, message, shard, life)
            else:
                self._step_now(replica, message, shard)

    def _condemn(self, replica: Replica, error: CorruptionError) -> None:
        self.checks.saw_damage(self.node, replica.group, error)
        super()._condemn(replica, error)

    def release_sleeping(self, late: Container[int] = ()) -> list[Replica]:
        resting = super().release_sleeping(late)
        self.checks.saw_sleep(len(resting))
        return resting

    def _step_late(self, replica: Replica, message: Message, shard: int, life: int) -> None:
        # A message is no later than its link lasts, and no link outlasts a change of incarnation.
        is_of_now = life == self.checks.lives[message.sender]
        if is_of_now and self.replicas.get(replica.group) is replica and not self._is_stopped:
            self._step_now(replica, message, shard)

    def _step_now(self, replica: Replica, message: Message, shard: int) -> None:
        super().step(replica, message, shard)
        self.checks.saw_replica(replica)


LIVE_BYTES_MAX = 4096
"""What collections take that are not packed: little, so that they are packed and unpacked all the
time."""


class WatchedMachine(KeyValueMachine):
    """The real state machine; what is applied is compared with what others have applied."""

    def __init__(self, checks: Checks, node: int, group: int) -> None:
        super().__init__()
        self._checks = checks
        self._node = node
        self._group = group

    def _count_rerouted(self, update: Update, outcomes: Any) -> None:
        if self.epoch and update.context is not None:  # at the leader
            self._checks.saw_rerouted(sum(each.results.count(MOVED) for each in outcomes))

    def update(self, updates: list[Update]) -> list[object]:
        for keyspace in self._databases.used():
            keyspace.live_bytes_max = LIVE_BYTES_MAX
        results = super().update(updates)
        for update, outcomes in zip(updates, results, strict=False):
            self._count_rerouted(update, outcomes)
        if len(results) == len(updates):
            self._checks.applied(self._node, self._group, updates, self)
        elif results:
            self._checks.same_entries(self._node, self._group, updates[: len(results)])
        return results

    def update_incrementally(self, update: Update) -> Generator[int, None, list[BatchOutcome]]:
        outcomes = yield from super().update_incrementally(update)
        self._count_rerouted(update, outcomes)
        self._checks.applied(self._node, self._group, [update], self)
        return outcomes


class SimGroups(Groups):
    """The real groups of a host, with the machines above."""

    checks: Checks
    node: int

    def recover(
        self,
        group: int,
        make_machine: Callable[[], Machine],
        founding: Membership,
        own_id: int = 0,
    ) -> RecoveredReplica[Machine]:
        make: Any = make_machine
        if make_machine is KeyValueMachine:
            make = functools.partial(WatchedMachine, self.checks, self.node, group)
        recovered = super().recover(group, make, founding, own_id)
        self.checks.restarted(self.node, recovered.replica)
        return recovered


class SimRounds(KvRounds):
    """Tells the checks of follower reads."""

    checks: Checks
    counters: memoryview

    def end_round(self) -> None:
        before = self.counters[Counter.FOLLOWER_READS_TOTAL]
        super().end_round()
        if count := self.counters[Counter.FOLLOWER_READS_TOTAL] - before:
            self.checks.saw_follower_reads(count)


class SimHost(KvHost):
    """The real host of groups, with the engine, the groups and the rounds above."""

    rounds: SimRounds
    rounds_type = SimRounds

    def __init__(
        self,
        checks: Checks,
        faults: MessageFaults,
        is_old: bool,
        surroundings: Surroundings,
        *rest: Any,
        **more: Any,
    ) -> None:
        self._checks = checks
        self._faults = faults
        self._node = surroundings.config.node.id
        if is_old:
            hello = surroundings.hello._replace(feature_level=FEATURE_LEVEL_MIN)
            surroundings = surroundings._replace(hello=hello)
        super().__init__(surroundings, *rest, **more)
        self.rounds.checks, self.rounds.counters = checks, self._counters
        self.rerouter.listeners.append(functools.partial(checks.ownership.routes_by, self._node))

    def _receive_replies(self, node: int, shard: int, items: list[Any]) -> None:
        if node == self._node or not self._faults.loses_reply():
            super()._receive_replies(node, shard, items)

    def _make_engine(self, engine_type: type[Engine] = SimEngine) -> Engine:
        engine = super()._make_engine(engine_type)
        assert isinstance(engine, SimEngine)
        engine.checks = self._checks
        engine.faults = self._faults
        engine.node = self._node
        return engine

    def _make_groups(self, groups_type: type[Groups] = SimGroups) -> Groups:
        groups = super()._make_groups(groups_type)
        assert isinstance(groups, SimGroups)
        groups.checks = self._checks
        groups.node = self._node
        return groups


class SimMain(Generic[Services]):
    """The life of one shard process, as `rafterd.shard.main.ShardMain` leads it."""

    def __init__(
        self,
        world: World,
        boot: ShardBoot,
        loop: SimLoop,
        environment: Environment,
        checks: Checks,
        faults: MessageFaults,
        on_fatal: Callable[[Any, BaseException], None],
    ) -> None:
        self.boot = boot
        self.loop = loop
        self._world = world
        self._environment = environment
        self._checks = checks
        self._faults = faults
        self._on_fatal = on_fatal
        self._tick_seconds = boot.config.raft.tick_milliseconds / 1000
        self._ticks = 0
        self._next_tick_seconds = 0.0
        self._is_started = False
        self.is_serving = False
        self.services: Services

    @property
    def name(self) -> str:
        return f"{self.boot.config.node.id}.{self.boot.shard}"

    def start(self) -> None:
        """Begin; raises StorageError and OSError, as the real one does."""
        self.services = self._make_services()
        starting = self.loop.create_task(self.services.start())
        starting.add_done_callback(self._started)
        self._next_tick_seconds = self.loop.time()
        self._on_tick()

    def _make_services(self) -> Services:
        raise NotImplementedError

    def _fatal(self, error: BaseException) -> None:
        if not self.loop.is_dead:
            self._on_fatal(self, error)

    def _started(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self._fatal(error)
            return
        self._is_started = True

    def _on_tick(self) -> None:
        if self.loop.is_dead:
            return
        try:
            self._tick()
        except Exception as error:  # noqa: BLE001 - as in the real one
            self._fatal(error)
            return
        now_seconds = self.loop.time()
        self._next_tick_seconds += self._tick_seconds
        if now_seconds - self._next_tick_seconds > 2 * self._tick_seconds:
            self._next_tick_seconds = now_seconds
        self.loop.call_at(self._next_tick_seconds, self._on_tick)

    def _tick(self) -> None:
        services = self.services
        self._ticks += 1
        if self._is_started:
            services.tick()
        if self._ticks % HEARTBEAT_TICKS == 0:
            services.keep_time()
            services.advance_members()
            services.publish()
        if self._ticks % SLOW_TICKS == 0:
            services.housekeep()
        if self._is_started and not self.is_serving and services.is_replayed():
            self.is_serving = True
            services.publish()
            opening = self.loop.create_task(services.open_client_listeners())
            opening.add_done_callback(self._listeners_opened)

    def _listeners_opened(self, task: asyncio.Task[None]) -> None:
        if task.cancelled():
            return
        if (error := task.exception()) is not None:
            self._fatal(error)
            return
        self.boot.shared.set_counter(self.boot.shard, Counter.STATE, ShardState.SERVING)
        self._world.note(f"shard {self.name} serves")


class SimShard(SimMain[ShardServices]):
    """A shard process of a node."""

    files: ProcessFiles

    def __init__(self, *arguments: Any, is_old: bool) -> None:
        super().__init__(*arguments)
        self._is_old = is_old

    def _make_services(self) -> ShardServices:
        make_host = functools.partial(SimHost, self._checks, self._faults, self._is_old)
        services = ShardServices(self.boot, self.loop, self._fatal, self._environment, make_host)
        images: Any = SimImages(self.loop, services.host.snapshots, self._checks.images)
        services._data_groups.images = images
        checker: Any = services.checker
        checker._conclude = functools.partial(self._conclude_check, checker._conclude)
        return services

    def _conclude_check(
        self, conclude: Callable[..., None], replica: Replica, state: str, detail: str, faulty: int
    ) -> None:
        if replica.is_leader:
            self._checks.saw_verdict(replica.group, state, detail)
        conclude(replica, state, detail, faulty)
