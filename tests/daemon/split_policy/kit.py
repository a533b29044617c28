"""Nodes of one shard with real meters, surveys and advisors, in virtual time."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.connection.sampled_commands import sample_transaction
from rafter_kv.server.front_end.monitoring.client_statistics import ClientStatistics
from rafter_kv.slot_table import initial_table
from rafter_transport.payload import Channel, pack_item, unpack
from rafterd.config.schema import Config, NodeSection, ShardingSection
from rafterd.multiraft.engine.environment import Environment
from rafterd.multiraft.engine.resources import Resources
from rafterd.multiraft.shared import SharedState
from rafterd.shard.sharding import ShardSharding
from rafterd.split_policy.moves import Move
from tests.daemon.admin_kit import receive

MIB = 1 << 20
Fake: Any = SimpleNamespace


def members(_group: int) -> tuple[int, ...]:
    return 1, 2


class Node:
    def __init__(self, number: int, world: World) -> None:
        self.number, self.world = number, world
        self.shared = SharedState(1, 2)
        self.shared.set_route(0, 1, 1)
        self.statistics = ClientStatistics()
        self.machine = KeyValueMachine()
        self.cpu_seconds = 0.0
        self.is_up = True
        self.front = Fake(table=world.table, clients=Fake(statistics=self.statistics, pause=None))
        self.replicas = {1: Fake(machine=self.machine, is_leader=number == 1)}
        config = Config(
            node=NodeSection(id=number, shards=1, maxmemory=100 * MIB),
            sharding=ShardingSection(split_seconds=6, merge_seconds=30),
        )
        host = Fake(
            registry=Fake(nodes=lambda: [1, 2, 3], shard_count={3 - number: 1}.get),
            engine=Fake(replicas=self.replicas, schedule=lambda: None, call_later=None),
            exchanger=self,
        )
        environment = Environment(
            files=Fake(free_bytes=lambda _: 900 * MIB),
            elapsed_seconds=lambda: world.seconds,
            resources=lambda: Resources(self.cpu_seconds, 4, {"idle": 2 * world.seconds}),
        )
        boot = Fake(config=config, shard=0, shared=self.shared, mailboxes=None)
        built = ShardSharding(boot, host, self.front, environment, lambda: world.seconds)
        self.survey, self.advisor = built.survey, built.advisor

    def post(self, node: int, _shard: int, _channel: Channel, item: object) -> bool:
        peer = self.world.nodes[node]
        if peer.is_up:
            self.world.sent += 1
            receive(peer.survey, self.number, 0, [unpack(pack_item(item))])
        return peer.is_up

    def serve(self, name: bytes = b"GET", *more: bytes) -> None:
        """Spend a second of CPU time on 100 commands."""
        self.cpu_seconds += 1
        for number in range(100):
            command = [name, b"%d:%d" % (self.world.seconds, number), *more]
            sample_transaction(self.statistics.sampler, [command], ())


class World:
    def __init__(self) -> None:
        self.seconds = 0.0
        self.sent = 0
        self.table = initial_table(1)
        self.nodes = {number: Node(number, self) for number in (1, 2)}

    def run(self, seconds: int, *command: bytes, leader: int = 1) -> list[Move]:
        """Let time pass in automatic mode, while node 1 serves a command, if one is given."""
        moves = []
        for _ in range(seconds):
            self.seconds += 1
            if command:
                self.nodes[1].serve(*command)
            for node in self.nodes.values():
                node.survey.housekeep()
            moves.append(
                self.nodes[leader].advisor.next_automatic(self.table, members, {1: "", 2: ""})
            )
        return [move for move in moves if move is not None]
