"""Starts the servers of some rows, runs their loads, and returns a profile of each."""

from __future__ import annotations

import compileall
import socket
import sys
from collections.abc import Iterator, Sequence
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from functools import partial
from pathlib import Path

from bench.compare.rafter_members import ONE_LEADER
from bench.costs.servers import packed
from bench.instructions.profiles import Profile, read_profile
from bench.instructions.rows import KEYS, ROWS, VALUE, Draws, Row, Setup, key
from bench.instructions.scripts import ADD_JOB, FINISH_JOB, LIMITER, Command
from bench.instructions.world import CountFailed, World, new_world
from compiling.finder import PACKAGES
from compiling.toolchain import parallel_jobs
from tests.cluster.kit import Cluster
from tests.support.ports import HOST, free_ports

_HERE = Path(__file__).parent
_CLUSTERS = (Setup.THREE_NODES, Setup.SCRIPTS)
_ONLY_RAFTER = (*_CLUSTERS, Setup.LIBRARY)
CONFIG = {"storage": 'sync = "inline"\nsegment_bytes = 16777216'}
FIRST_BATCHES = 280
"""Writes, and reads, before the first row: numbers up to 256 are cheaper in Python."""


def count_rafter(build: Path, names: Sequence[str]) -> dict[str, Profile]:
    """Return the profiles of some rows with a build. A row of three nodes has two."""
    for package in PACKAGES:  # under callgrind this would take minutes
        compileall.compile_dir(build / package, quiet=1)
    setups = dict.fromkeys(ROWS[name].setup for name in names)
    with ProcessPoolExecutor(parallel_jobs()) as pool:
        parts = pool.map(partial(_count_setup, build, names), setups)
        return {name: profile for part in parts for name, profile in part.items()}


def _count_setup(build: Path, names: Sequence[str], setup: Setup) -> dict[str, Profile]:
    chosen = [name for name in names if ROWS[name].setup is setup]
    roles = [": leader", ": follower"] if setup in _CLUSTERS else [""]
    with new_world() as world:
        return dict(_count(world, _start_rafter(world, build, setup), chosen, roles))


def count_redis(program: str, names: Sequence[str]) -> dict[str, Profile]:
    """Return the profiles of the rows that need one server, for a Redis that syncs each write."""
    chosen = [name for name in names if ROWS[name].setup not in _ONLY_RAFTER]
    if not chosen:
        return {}
    with new_world() as world:
        port = free_ports()
        settings = ["--bind", HOST, "--port", str(port), "--save", "", "--appendonly", "yes"]
        world.start([program, *settings, "--appendfsync", "always"], "epoll_wait")
        _fill(world, port)
        return dict(_count(world, [port], chosen, [""]))


def _start_rafter(world: World, build: Path, setup: Setup) -> list[int]:
    """Start and fill the servers, and return their ports. The first one leads."""
    python = [sys.executable, str(_HERE / "launcher.py"), str(build)]
    if setup is Setup.LIBRARY:
        port = free_ports(2)
        world.start([*python, str(_HERE / "proposer.py"), str(port), str(port + 1)], "epoll_wait")
        world.wait_for_port(port)
        with _connections(world, port, 1) as (client,):
            for _ in range(FIRST_BATCHES):
                world.exchange({client: packed([(b"PROPOSE",)])}, 1)
        return [port]
    nodes, groups = 3 if setup in _CLUSTERS else 1, 3 if setup is Setup.THREE_GROUPS else 1
    cluster = Cluster(world.directory, nodes, groups=groups, extra=CONFIG, extra_of_node=ONE_LEADER)
    for node in cluster:
        program = [str(build / "rafterd" / "__main__.py"), "--config", str(node.config_path)]
        world.start([*python, *program], "epoll_pwait", is_counted=node.node < 3)
    _fill(world, cluster[1].client_port)
    if setup is Setup.SCRIPTS:
        loads = [(b"SCRIPT", b"LOAD", source) for source in (ADD_JOB, FINISH_JOB, LIMITER)]
        with _connections(world, cluster[1].client_port, 1) as (client,):
            world.exchange({client: packed(loads)}, len(loads))
    return [node.client_port for node in cluster]


def _fill(world: World, port: int) -> None:
    """Create the keys, once the servers have nothing left to do about their start."""
    world.wait_for_port(port)
    for _ in range(100):  # an election, and the newest feature level
        world.advance(50)
    with _connections(world, port, 1) as (client,):
        for first in range(FIRST_BATCHES):
            pairs = (word for at in range(first, KEYS, FIRST_BATCHES) for word in (key(at), VALUE))
            world.exchange({client: packed([(b"MSET", *pairs)])}, 1)
        world.advance(200)  # the next tick is then a whole one away
        # A shard samples commands for the split policy, and more of the first ones.
        for _ in range(FIRST_BATCHES):
            world.exchange({client: packed([(b"GET", b"none")] * 140)}, 140)


def _count(
    world: World, ports: Sequence[int], names: Sequence[str], roles: Sequence[str]
) -> Iterator[tuple[str, Profile]]:
    counted = dict(zip(roles, world.servers, strict=False))
    for name in names:
        row, rng = ROWS[name], Draws(1)
        port = ports[row.node - 1]
        with (
            _connections(world, port, row.clients) as clients,
            _connections(world, port, row.clients if row.blocking else 0) as waiters,
        ):
            _run(world, clients, waiters, row, rng)
            for server in counted.values():
                server.start_counting()
            world.waited_ms = 0
            _run(world, clients, waiters, row, rng)
            for role, server in counted.items():
                yield name + role, read_profile(server.dump(), row.operations)
            if world.waited_ms:
                raise CountFailed(f"{name} waited for a timer or a thread, so it would not repeat")


def _run(
    world: World,
    clients: Sequence[socket.socket],
    waiters: Sequence[socket.socket],
    row: Row,
    rng: Draws,
) -> None:
    for _ in range(row.rounds):
        if waiters:
            world.send(dict.fromkeys(waiters, packed([row.blocking])))
        requests = {}
        commands: list[Command] = []
        for client in clients:
            commands = []
            for _ in range(row.depth):
                commands += row.operation(rng)
                rng.number += 1
            requests[client] = packed(commands)
        world.exchange(requests, len(commands))
        world.replies(waiters, 1)
        if row.round_ms:
            world.advance(row.round_ms)


@contextmanager
def _connections(world: World, port: int, count: int) -> Iterator[list[socket.socket]]:
    with ExitStack() as stack:
        clients = [
            stack.enter_context(socket.create_connection((HOST, port))) for _ in range(count)
        ]
        world.exchange(dict.fromkeys(clients, packed([(b"PING",)])), 1)
        yield clients
