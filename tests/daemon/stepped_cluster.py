"""A fixture for scripted tests: real routers, services and Raft on a fake engine and network."""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from typing import Any, NamedTuple

from rafter_core import Config, Membership, MemoryStorage, Message, RawNode, Ready
from rafter_core.features import FEATURE_LEVEL
from rafter_core.message_wire import messages_from_wire, messages_to_wire
from rafter_core.slices import Slices, Work
from rafter_kv.data.machine.batch_rules import KV_RULES
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.transactions.coordinator import Coordinator
from rafter_kv.slots import owned_slots
from rafter_transport.payload import Channel
from rafterd.kv_service.in_doubt import InDoubtTransactions
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.leader.script_service import ScriptService
from rafterd.kv_service.router.kv_router import KvRouter
from rafterd.kv_service.router.lanes import RouterLanes
from rafterd.kv_service.router_errors import REPLIES
from rafterd.multiraft.engine.interfaces import RoundScheduler
from rafterd.multiraft.engine.replica import Replica
from rafterd.multiraft.placement import shard_of_group
from rafterd.multiraft.routing.clock import Clock
from rafterd.multiraft.routing.reply_sender import ReplySender
from rafterd.multiraft.routing.requests import (
    ReplyStatus,
    decode_reply,
    decode_request,
    not_executed,
)
from rafterd.multiraft.shared import SharedState
from tests.daemon.fakes import Fabric, ShardAddress, reraise, script_environment

STEP_SECONDS = 0.01
STEPS_PER_TICK = 2
STEPS_PER_LOOK = 20
"""The interval of the checks for in-doubt transactions."""
ELECTION_TIMEOUT_TICKS = 6
REQUEST_TIMEOUT_STEPS = 60
ROUNDS_PER_STEP_MAX = 40
EPOCH_SECONDS = 1_000_000.0


class Stored(NamedTuple):
    """A Ready on its way to storage."""

    replica: Replica
    ready: Ready


class Shard(RoundScheduler):
    """One shard process: what the engine and the services of a shard do, without their loop."""

    def __init__(self, cluster: Cluster, place: ShardAddress, shared: SharedState) -> None:
        self.cluster = cluster
        self.node, self.shard = place
        self.endpoint = cluster.fabric.attach(place)
        self.endpoint.handlers = {
            Channel.RAFT: self._on_raft,
            Channel.REQUEST: self._on_requests,
            Channel.REPLY: self._on_replies,
        }
        self.endpoint.on_link_state = self._on_link_state
        self.shared = shared
        self.replicas: dict[int, Replica] = {}
        self.machines: dict[int, KeyValueMachine] = {}
        self.services: dict[int, KvService] = {}
        self.is_scheduled = False
        self._dirty: list[Replica] = []
        self._waiting: list[Stored] = []
        self._must_sync = False
        self._timers: list[Callable[[], object]] = []
        self._job: list[Stored] = []
        self._job_due = 0
        self.router = KvRouter(
            node=self.node,
            shard=self.shard,
            routes=cluster.members,
            services=self.services,
            links=self.endpoint,
            shard_counts=self.endpoint,
            shared=shared,
            request_timeout_seconds=cluster.timeout_steps * STEP_SECONDS,
            now_seconds=cluster.now_seconds,
            scheduler=self,
        )
        self.router.errors = REPLIES
        self.lanes = RouterLanes(
            self.router,
            cluster.clocks[self.node],
            random.Random(cluster.generator.random()).getrandbits,
            1 << 20,
        )
        self.slices = Slices(lambda turn: self.call_later(0.0, turn), reraise, cluster.now_seconds)
        self.coordinator = Coordinator(
            script_environment(
                self.lanes, self.slices, cluster.now_seconds, len(cluster.members), self.router
            ),
            cluster.timeout_steps * STEP_SECONDS,
        )
        self.coordinator.environment.buggify = lambda _name: cluster.generator.random() < 0.4
        self.unfinished = InDoubtTransactions(self.lanes, self.services)
        self.answers = ReplySender(self.endpoint, self.router, self)
        self.replies = self.answers
        shards = cluster.fabric.shards[self.node]
        for group, members in cluster.members.items():
            if self.node in members and shard_of_group(group, shards) == self.shard:
                self._add_group(group, members)

    def _add_group(self, group: int, members: tuple[int, ...]) -> None:
        cluster = self.cluster
        storage = cluster.storages[self.node, group]
        hard_state, _ = storage.initial_state()
        node = RawNode(
            Config(
                node_id=self.node,
                election_timeout_ticks=ELECTION_TIMEOUT_TICKS,
                eager_commit=False,
            ),
            storage,
            random.Random(cluster.generator.random()),
        )
        machine = KeyValueMachine()
        words = self.shared.group_words(group)
        replica = Replica(group, node, machine, hard_state, words, self.shared.set_route)
        service = KvService(
            replica,
            machine,
            cluster.clocks[self.node],
            self.shared.counter_words(self.shard),
            self,
            self.replies,
        )
        owns_slot = owned_slots(group, len(cluster.members))
        service.scripts = ScriptService(
            service, replica, self.coordinator.environment, owns_slot, self, self.slices
        )
        replica.listener = service
        self.replicas[group] = replica
        self.machines[group] = machine
        self.services[group] = service
        self.mark(replica)

    # The engine's part.

    def schedule(self) -> None:
        self.is_scheduled = True

    @property
    def is_disk_full(self) -> bool:
        return False

    def read_slowly(self, replica: Replica, reading: Work) -> None:
        replica.add_slow_read(reading)
        self.slices.begin_soon(replica.continue_work())

    def mark(self, replica: Replica) -> None:
        if not replica.is_dirty:
            replica.is_dirty = True
            self._dirty.append(replica)
        self.is_scheduled = True

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Callable[[], object]:
        self._timers.append(callback)
        return lambda: self._timers.remove(callback) if callback in self._timers else None

    def tick(self) -> None:
        for replica in self.replicas.values():
            replica.node.tick()
            if replica.node.has_ready():
                self.mark(replica)
        self.lanes.tick()
        self.unfinished.tick()
        self.router.tick()
        for service in self.services.values():
            service.keep_time()
        if self.cluster.fabric.now % STEPS_PER_LOOK == 0:
            self.unfinished.poll()
            self.coordinator.tick()

    def run(self) -> None:
        """Do what is due, then run rounds until there is nothing to do."""
        timers, self._timers = self._timers, []
        for callback in timers:
            callback()
        if self._job and self._job_due <= self.cluster.fabric.now:
            job, self._job = self._job, []
            for replica, ready in job:
                replica.readies_in_storage -= 1
                self._stored(replica, ready)
                self.mark(replica)
        rounds = 0
        while self.is_scheduled:
            rounds += 1
            assert rounds < ROUNDS_PER_STEP_MAX, "rounds without end: something is busy with itself"
            self.is_scheduled = False
            self.router.form_batches()
            dirty, self._dirty = self._dirty, []
            for replica in dirty:
                replica.is_dirty = False
                self._advance(replica)
            self._begin_write()
            while self.answers.send_waiting():
                pass

    def _advance(self, replica: Replica) -> None:
        replica.advance()
        if not replica.node.has_ready():
            replica.publish_route()
            return
        ready = replica.take_ready()
        if replica.is_busy:
            deque(replica.continue_work(), maxlen=0)
        self._send(replica.group, ready.messages)
        if ready.must_sync or replica.readies_in_storage:
            self._must_sync = self._must_sync or ready.must_sync
            self._waiting.append(Stored(replica, ready))
            replica.readies_in_storage += 1
        else:
            self._stored(replica, ready)
        replica.publish()
        if replica.node.has_ready() or ready.committed:
            self.mark(replica)

    def _begin_write(self) -> None:
        if self._job or not self._waiting:
            return
        self._job, self._waiting = self._waiting, []
        steps = self.cluster.generator.randint(1, 3) if self._must_sync else 1
        self._job_due = self.cluster.fabric.now + steps
        self._must_sync = False

    def _stored(self, replica: Replica, ready: Ready) -> None:
        self.cluster.storages[self.node, replica.group].store(ready)
        self._send(replica.group, ready.messages_after_sync)
        replica.node.storage_done(ready)

    def _send(self, group: int, messages: list[Message]) -> None:
        for message in messages:
            shard = shard_of_group(group, self.cluster.fabric.shards[message.to])
            wire = messages_to_wire([(group, message)])
            self.endpoint.post(message.to, shard, Channel.RAFT, wire)

    # Between shards.

    def _on_raft(self, _node: int, _shard: int, items: list[Any]) -> None:
        for item in items:
            for group, message in messages_from_wire(item):
                self.replicas[group].node.step(message)
                self.mark(self.replicas[group])

    def _on_requests(self, node: int, shard: int, items: list[Any]) -> None:
        for item in items:
            request = decode_request(item, (node, shard), KV_RULES)
            service = self.services.get(request.batch.group)
            if service is None:
                self.replies.write(request, not_executed(request, ReplyStatus.NOT_LEADER, 0, 0))
            else:
                service.submit(request)

    def _on_replies(self, _node: int, _shard: int, items: list[Any]) -> None:
        for item in items:
            self.router.receive_reply(decode_reply(item))

    def _on_link_state(self, node: int, shard: int, is_up: bool) -> None:
        if not is_up and node != self.node:
            for replica in self.replicas.values():
                if node in replica.members:
                    replica.node.report_unreachable(node)
                    self.mark(replica)
        self.answers.link_changed(node, shard, is_up)
        self.router.link_changed(node, shard, is_up)


class Cluster:
    timeout_steps = REQUEST_TIMEOUT_STEPS

    def __init__(self, seed: int, shards: dict[int, int], members: dict[int, tuple[int, ...]]):
        self.generator = random.Random(seed)
        self.members = members
        self.fabric = Fabric(shards, self.generator)
        self.fabric.delay_steps_max = self.generator.choice((1, 2, 4))
        self.storages = {
            (node, group): MemoryStorage(Membership(tuple(sorted(nodes))))
            for group, nodes in members.items()
            for node in nodes
        }
        self.clocks = {node: Clock(self._clock_of(node), self.now_seconds) for node in shards}
        self.shards: dict[ShardAddress, Shard] = {}
        for node in shards:
            self.start(node)

    def _clock_of(self, node: int) -> Any:
        return lambda: EPOCH_SECONDS + self.now_seconds() + 0.03 * node

    def now_seconds(self) -> float:
        return self.fabric.now * STEP_SECONDS

    def start(self, node: int) -> None:
        count = self.fabric.shards[node]
        shared = SharedState(count, len(self.members))
        shared.set_feature_level(FEATURE_LEVEL)
        for shard in range(count):
            self.shards[node, shard] = Shard(self, (node, shard), shared)

    def kill(self, node: int) -> None:
        """End all processes of a node; what its storage has not confirmed is gone."""
        for place in [place for place in self.shards if place[0] == node]:
            del self.shards[place]
            self.fabric.detach(place)

    def step(self) -> None:
        self.fabric.step()
        is_tick = self.fabric.now % STEPS_PER_TICK == 0
        for process in list(self.shards.values()):
            if is_tick:
                process.tick()
            process.run()

    # What must hold at the end.

    def replicas_of(self, group: int) -> list[tuple[Replica, KeyValueMachine]]:
        return [
            (process.replicas[group], process.machines[group])
            for process in self.shards.values()
            if group in process.replicas
        ]

    def check_replicas(self) -> None:
        """Replicas that applied the same index hold the same."""
        for group in self.members:
            hashes: dict[int, int] = {}
            for replica, machine in self.replicas_of(group):
                applied = replica.node.applied
                digest = hashes.setdefault(applied, machine.hash())
                assert digest == machine.hash(), f"group {group} diverged at {applied}"

    def check_idle(self) -> None:
        """Check that no state of past requests remains."""
        for process in self.shards.values():
            assert process.router.is_idle
            assert not process.router._tickets
            for route in (*process.router._routes.values(), *process.router._lanes.values()):
                assert not route.outstanding
            for service in process.services.values():
                assert not service._queue
                assert not service._read_rounds
                assert not service.in_flight
                assert not service._queued_writes
                assert not service.locked_keys.waiting_count
