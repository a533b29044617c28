"""Keys live as long as they were given, while clocks leap on any node and leaders change."""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator

import pytest

from rafterd.testing.determinism import determined_by
from rafterd.testing.world import NANOSECONDS, Clock, World
from tests.linear.history import Operation, Outcome
from tests.sim.intents import Intent
from tests.sim.plans import make_plan
from tests.sim.simulation import Cluster
from tests.support.scale import scaled

SEEDS = range(1, 1 + scaled(1, 3))
RUN_SECONDS = 60.0
STEP_SECONDS = 0.25
LIVES_SECONDS = (0.5, 2.0, 10.0)
TOLERANCE = 0.01
"""By how much of its life a key may be early or late."""
SLACK_SECONDS = 1.5
"""The clocks of two nodes may differ by a second without being wrong, and reads take time."""
WRONG_SECONDS_MAX = 7200.0
TURMOIL = ("leader transfer", "pause", "partition")
CRASHES = ("node crash", "shard crash", "power loss")


def make_cluster(world: World, nodes: int, kinds: tuple[str, ...]) -> Cluster:
    plan = dataclasses.replace(
        make_plan(world.draw, kinds), nodes=nodes, replication=nodes, groups=3,
        fault_kinds=kinds, fault_interval_seconds=1.0, has_moves=False,
    )  # fmt: skip
    cluster = Cluster(world, plan)
    for node in cluster.nodes.values():
        node.start()
    world.run_until(5.0)
    cluster.faults.start()
    return cluster


def wrong_lives(cluster: Cluster) -> list[str]:
    """Set new keys all the time, read them until they must be gone, and return what was wrong."""
    world = cluster.world
    writer, reader = cluster._make_idle_client(), cluster._make_idle_client()
    tags = [probe.command[1][: -len(b"probe")] for probe in cluster.workload.probes()]
    lives: dict[str, float] = {}
    to_read: dict[str, tuple[float, Intent]] = {}
    for number in range(int(RUN_SECONDS / STEP_SECONDS)):
        for client in (writer, reader):
            if not client.is_idle:
                client.move_on()
        world.run_until(world.now + STEP_SECONDS / 2)
        key, name = str(number), tags[number % len(tags)] + b"%d" % number
        lives[key] = life = world.draw.choice(LIVES_SECONDS)
        command = (b"SET", name, b"v", b"PX", b"%d" % (1000 * life))
        writer.ask([Intent(key, "write", (b"v",), command)])
        until = world.now + 2 * life + 5.0
        to_read[key] = until, Intent(key, "read", (), (b"GET", name))
        reader.ask([intent for until, intent in to_read.values() if world.now < until])
        world.run_until(world.now + STEP_SECONDS / 2)
    writes = {write.key: write for write in writer.history.operations if is_done(write)}
    assert len(writes) > 20
    return [
        complaint
        for read in reader.history.operations
        if is_done(read) and read.key in writes
        for complaint in complaints(writes[read.key], read, lives[read.key])
    ]


def is_done(operation: Operation) -> bool:
    return operation.outcome is Outcome.OK


def complaints(write: Operation, read: Operation, life: float) -> Iterator[str]:
    assert write.completed is not None
    assert read.completed is not None
    age_min = (read.invoked - write.completed) / NANOSECONDS
    age_max = (read.completed - write.invoked) / NANOSECONDS
    if read.result is None and age_min > 0 and age_max < life * (1 - TOLERANCE) - SLACK_SECONDS:
        yield f"key {write.key} was gone after {age_max:.2f} s of {life}"
    if read.result is not None and age_min > life * (1 + TOLERANCE) + SLACK_SECONDS:
        yield f"key {write.key} was there after {age_min:.2f} s of {life}"


@pytest.mark.parametrize("seed", SEEDS)
def test_keys_live_as_long_as_they_were_given_while_all_clocks_leap(seed: int) -> None:
    world = World(seed)
    with determined_by(world):
        assert wrong_lives(make_cluster(world, 3, ("clock jump", *TURMOIL))) == []


@pytest.mark.parametrize("seed", SEEDS)
def test_ttls_hold_while_all_clocks_are_stepped_and_leaders_change(seed: int) -> None:
    world = World(seed)
    with determined_by(world):
        cluster = make_cluster(world, 3, ("clock step", *TURMOIL))
        cluster.faults.clock_step()
        assert wrong_lives(cluster) == []


@pytest.mark.parametrize("seed", SEEDS)
def test_ttls_hold_when_a_node_starts_with_a_wrong_clock(seed: int) -> None:
    world = World(seed)

    def set_wrong() -> None:
        clock = world.draw.choice(list(cluster.nodes.values())).clock
        seconds = world.draw.uniform(-WRONG_SECONDS_MAX, WRONG_SECONDS_MAX)
        clock.jump(seconds)
        world.after(world.draw.uniform(0.2, 8.0), set_right, clock, seconds)

    def set_right(clock: Clock, seconds: float) -> None:
        clock.jump(-seconds)
        world.after(world.draw.uniform(0.1, 3.0), set_wrong)

    with determined_by(world):
        cluster = make_cluster(world, 3, (*TURMOIL, *CRASHES))
        set_wrong()
        assert wrong_lives(cluster) == []


def test_ttls_hold_on_a_single_node_whose_clock_jumps() -> None:
    world = World(1)
    with determined_by(world):
        assert wrong_lives(make_cluster(world, 1, ("clock jump", "pause"))) == []
