"""Nodes that join a running cluster and leave it for good, while other faults strike.

An operator does it as docs/guides/membership.md says, and asks again until the cluster has done its
part.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Sequence
from typing import Any

import redis

from tests.cluster.kit import HOST, PORTS_PER_NODE, Node
from tests.cluster.status import is_in_its_place, status
from tests.cluster.workload import connect
from tests.faults.cluster import PROXY_HOST
from tests.nemesis.cluster import CONFIG, Ground, others_of, restart_if_ended
from tests.nemesis.losing import until
from tests.support.ports import free_ports

Stop = Callable[[Node], None]
"""Ends the processes of a node in order."""


@contextlib.contextmanager
def joining(ground: Ground, stop: Stop) -> Iterator[Node]:
    """Have one node more; on leaving, it has given its replicas away and is gone."""
    place = next(ground.further_places)
    node = _admit(ground, place)
    try:
        yield node
    finally:
        _remove(ground, node)
        ground.put(place, None)
        stop(node)


@contextlib.contextmanager
def replacing(ground: Ground, place: int, stop: Stop, *, is_lost: bool) -> Iterator[None]:
    """Have a new node in the place of another one, which is drained and removed.

    `is_lost`: the old one has ended before, and never comes back.
    """
    old = ground.cluster[place]
    with ground.one_lost if is_lost else contextlib.nullcontext():
        if is_lost:
            old.kill()
        yield
        try:
            _admit(ground, place)
            _remove(ground, old)
        finally:
            stop(old)


def _admit(ground: Ground, place: int) -> Node:
    """Have a new node join, and wait until all others know it."""
    port = free_ports(PORTS_PER_NODE)
    peer_port = port + PORTS_PER_NODE // 2
    address = f"{PROXY_HOST}:{peer_port}"
    number, token, members = until(
        lambda: ask_any(ground, "RAFTER.NODE", "ADD", address), "a node may join"
    )
    ground.open_way(number, peer_port)
    join = ", ".join(f'"{member.decode()}"' for member in members)
    sections = {
        "node": f'data_dir = "{ground.directory / f"n{number}"}"\nshards = {ground.shape.shards}',
        "client": f'listen = "{HOST}:{port}"',
        "peer": f'listen = "{HOST}:{peer_port}"\nidle_seconds = 3',
        "http": f'listen = "{HOST}:{port + PORTS_PER_NODE - 1}"',
        "cluster": f'join = [{join}]\ntoken = "{token.decode()}"',
    }
    for section, lines in CONFIG.items():
        sections[section] = sections.get(section, "") + "\n" + lines
    config = "\n".join(f"[{section}]\n{lines}" for section, lines in sections.items())
    node = Node(number, ground.directory, port, config)
    node.start()
    ground.put(place, node)
    _await_place(ground, node)
    return node


def _await_place(ground: Ground, node: Node) -> None:
    def is_there() -> bool:
        restart_if_ended(node)
        return all(is_in_its_place(other, node) for other in others_of(ground, node))

    until(is_there, f"node {node.node} has joined")


def _remove(ground: Ground, node: Node) -> None:
    """Have a node removed, and wait until another one knows that it is gone."""
    until(
        lambda: ask_any(ground, "RAFTER.NODE", "REMOVE", str(node.node), "FORCE", but=node),
        f"node {node.node} may leave",
    )
    until(lambda: _is_gone(others_of(ground, node), node), f"node {node.node} has left")


def ask_any(ground: Ground, *command: str, but: Node | None = None) -> Any:
    """Ask one node after the other; return the first answer that is no error."""
    for node in others_of(ground, but):
        client = connect(node.client_port)
        with contextlib.closing(client), contextlib.suppress(redis.RedisError):
            return client.execute_command(*command)
    return None


def _is_gone(others: Sequence[Node], node: Node) -> bool:
    for other in others:
        with contextlib.suppress(redis.RedisError):
            if known := status(other):
                return node.node not in known
    return False
