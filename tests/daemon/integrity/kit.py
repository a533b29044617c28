"""Three simulated nodes with one data group, whose replicas a test can make differ."""

import dataclasses
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from rafterd.multiraft.counters import CounterId
from rafterd.shard.services import ShardServices
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.plans import make_plan
from tests.sim.simulation import Cluster


class Trio:
    def __init__(self, world: World, interval_seconds: int) -> None:
        settings: dict[str, int | float | str] = {
            "storage.check_interval_seconds": interval_seconds,
            "storage.segment_bytes": 64 << 10,
            "raft.heartbeat_ticks": 2,
            "raft.quiesce_after_ticks": 1,
        }
        plan = dataclasses.replace(
            make_plan(world.draw, ()), nodes=3, replication=3, groups=1, shards=1,
            tick_milliseconds=50, election_timeout_ticks=12, delay_seconds=(50e-6, 500e-6),
            sync_seconds=(100e-6, 3e-3), settings=settings, buggify_chance=0.0, has_moves=False,
            starts_old=False,
        )  # fmt: skip
        self.world, self.cluster = world, Cluster(world, plan)
        for node in self.cluster.nodes.values():
            node.start()
        self.pass_time(5)

    def pass_time(self, seconds: float) -> None:
        self.world.run_until(self.world.now + seconds)

    def services(self, node: int) -> ShardServices:
        return self.cluster.nodes[node].shards[0].services

    def counts(self, counter: CounterId) -> list[int]:
        return [each.shards[0].boot.shared.total(counter) for each in self.cluster.nodes.values()]

    def roles(self, group: int = 1) -> list[int]:
        """Return the nodes with a replica in service, the leader first."""
        replicas = self.cluster.live_replicas(group)
        return sorted(replicas, key=lambda node: not replicas[node].is_leader)

    def machine(self, node: int, group: int = 1) -> Any:
        return self.cluster.live_replicas(group)[node].machine

    def plant(self, node: int, key: bytes = b"planted") -> None:
        self.cluster.checks.diverged.add(1)
        self.machine(node).databases.first.put(key, b"x")

    def check(self, group: int = 1) -> tuple[str, int]:
        """Check a group as RAFTER.CHECK does; return the state and the node to rebuild."""
        shard = self.cluster.nodes[self.roles(group)[0]].shards[0]
        replies: list[Any] = []
        for number in range(400):
            answer = shard.services.checker.answer
            shard.loop.call_soon(answer, group, [int(not number)], replies.append)
            self.pass_time(0.05)
            if replies[-1][0] != b"running":
                break
        return replies[-1][0].decode(), replies[-1][2]


@contextmanager
def running(interval_seconds: int = 0) -> Iterator[Trio]:
    world = World(1)
    with determined_by(world):
        yield Trio(world, interval_seconds)
        world.raise_violation()
