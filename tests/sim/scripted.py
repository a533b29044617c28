"""A small simulated cluster without faults, for tests that send single commands."""

from __future__ import annotations

import asyncio
import contextlib
import dataclasses
from collections.abc import Callable, Iterator, Mapping

import pytest

from rafterd.testing.determinism import determined_by
from rafterd.testing.world import World
from tests.nemesis.clients import Connection, LostError
from tests.sim.gateways import SimGateway
from tests.sim.nodes import SimNode
from tests.sim.plans import CLIENT_PORT, make_plan
from tests.sim.simulation import Cluster

LOST = "no connection"


@contextlib.contextmanager
def scripted(
    nodes: int = 3,
    shards: int = 1,
    replication: int = 0,
    seed: int = 1,
    groups: int = 1,
    *,
    gateways: int = 0,
    moves_connections: bool = False,
    settings: Mapping[str, int] | None = None,
) -> Iterator[Cluster]:
    """Run nodes and gateways until they take all commands.

    Gateways have the numbers from `GATEWAY` on, which the functions below take like those of nodes.
    """
    world = World(seed)
    with determined_by(world):
        plan = dataclasses.replace(
            make_plan(world.draw, ()), nodes=nodes, replication=replication or nodes,
            groups=groups, shards=shards, gateways=gateways, moves_connections=moves_connections,
            starts_old=False, has_moves=False, buggify_chance=0.0, delay_seconds=(1e-4, 1e-3),
            sync_seconds=(1e-4, 1e-3),
            settings={"storage.segment_bytes": 64 << 10, **(settings or {})},
        )  # fmt: skip
        cluster = Cluster(world, plan)
        for node in cluster.entrances.values():
            node.start()
        cluster._await_start()
        world.run_until(world.now + 1.0)
        yield cluster
        cluster.check_garbage()
        world.raise_violation()


def hold_at(monkeypatch: pytest.MonkeyPatch, level: int) -> None:
    """Have new clusters with `cluster.hold_upgrade` stay at a level, whichever is the newest."""
    monkeypatch.setattr("rafterd.shard.startup.FEATURE_LEVEL", level + 1)
    monkeypatch.setattr("tests.sim.simulation.FEATURE_LEVEL", level)


def send(
    cluster: Cluster, node: int, *lines: str, port: int = CLIENT_PORT, gap_seconds: float = 0.0
) -> Callable[[], list[str]]:
    """Send a pipeline on a new connection. The result waits for the replies, and returns them."""
    replies: list[str] = []

    async def talk() -> None:
        try:
            address = cluster.entrances[node].host, port
            with contextlib.closing(await Connection.open(address)) as connection:
                commands = [tuple(line.encode().split()) for line in lines]
                while gap_seconds and len(commands) > 1:
                    connection.send([commands.pop(0)])
                    await asyncio.sleep(gap_seconds)
                connection.send(commands)
                for _ in lines:
                    reply = await connection.receive(20.0)
                    replies.append(reply.decode() if isinstance(reply, bytes) else str(reply))
        except LostError:
            replies.append(LOST)

    task = cluster._make_loop("of a test").create_task(talk())

    def wait() -> list[str]:
        cluster.world.wait(60.0, task.done)
        task.result()
        return replies

    return wait


def ask(cluster: Cluster, node: int, *lines: str, port: int = CLIENT_PORT) -> list[str]:
    """Return the replies to a pipeline; LOST stands for all that are missing."""
    return send(cluster, node, *lines, port=port)()


def repeat(cluster: Cluster, node: int, seconds: float, *lines: str) -> Callable[[], list[str]]:
    """Keep sending a pipeline for some time. The result waits for the end, and returns errors."""
    errors: list[str] = []
    end_seconds = cluster.world.now + seconds

    async def talk() -> None:
        address = cluster.entrances[node].host, CLIENT_PORT
        with contextlib.closing(await Connection.open(address)) as connection:
            while cluster.world.now < end_seconds:
                connection.send([tuple(line.encode().split()) for line in lines])
                replies = [await connection.receive(20.0) for _ in lines]
                errors.extend(str(each) for each in replies if isinstance(each, Exception))

    task = cluster._make_loop("of a test").create_task(talk())

    def wait() -> list[str]:
        cluster.world.wait(60.0, task.done)
        task.result()
        return errors

    return wait


def let_pass(cluster: Cluster, seconds: float) -> None:
    cluster.world.run_until(cluster.world.now + seconds)


def bring_back(node: SimNode | SimGateway) -> None:
    node.is_kept_down = False
    node.start()
