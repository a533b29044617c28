"""A node whose system group is damaged still knows its peers and users."""

import dataclasses

from rafterd.shard.startup import own_directory
from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.sim.damage import flip_header, missing_redundancy
from tests.sim.intents import Intent
from tests.sim.plans import PEER_PORT, host_of, make_plan, small
from tests.sim.simulation import Cluster


def ask(cluster: Cluster, *words: bytes) -> None:
    intent = Intent("", None, (), (b"RAFTER.NODE", *words))
    cluster._ask_all(cluster._make_idle_client(), 0, [intent])


def test_the_only_founder_of_a_grown_cluster_is_repaired() -> None:
    world = World(1)
    with determined_by(world):
        plan = dataclasses.replace(
            small(make_plan(world.draw, ())), nodes=1, replication=1, groups=1, shards=1,
            starts_old=False, has_moves=False, has_migrations=False, buggify_chance=0.0,
        )  # fmt: skip
        cluster = Cluster(world, plan)
        founder = cluster.nodes[1]
        founder.start()
        world.run_until(3.0)
        for number in (2, 3):
            ask(cluster, b"ADD", f"{host_of(number)}:{PEER_PORT}".encode())
        for number in (2, 3):
            node = cluster.nodes[number] = cluster._make_node(number)
            node.join(founder)
            node.start()
        ask(cluster, b"REPLICATION", b"3")
        world.wait(
            30.0,
            lambda: len(cluster.live_replicas(1)) == 3 and not missing_redundancy(cluster.nodes),
        )
        world.run_until(world.now + 2.0)
        before = founder.shards[0].services._map.publication()
        assert len(before.nodes) == 3
        assert before.settings.version
        founder.lose_power()
        flip_header(founder, 0)
        founder.power_up()
        shard = founder.shards[0]
        assert shard.services._map.publication().settings == before.settings
        world.wait(30.0, lambda: not missing_redundancy(cluster.nodes))
        assert not missing_redundancy(cluster.nodes)
        founder.disk.files.flip_bit(own_directory(shard.boot) / "map", 0, 0)
        assert shard.services._map._spare.load() is None
        world.raise_violation()
