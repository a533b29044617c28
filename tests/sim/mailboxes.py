"""Passes simulated connections between the shards of a node."""

from __future__ import annotations

import asyncio
import functools
import socket
from collections import deque
from collections.abc import Callable
from typing import Any

from rafterd.mailboxes import Mailboxes
from rafterd.testing.network import PairEnd, SimTransport
from rafterd.testing.world import World

PASSED = "connections moved"


class SimMailboxes(Mailboxes):
    """A descriptor is the number of a transport. It is queued once its sender has closed it."""

    def __init__(self, world: World, shards: int) -> None:
        super().__init__(shards)
        self._world = world
        self._queues: list[deque[tuple[SimTransport, bytes]]] = [deque() for _ in range(shards)]
        self._wake: dict[int, Callable[[], object]] = {}

    def _make_pairs(self, _shards: int) -> list[tuple[socket.socket, socket.socket]]:
        return []

    def watch(
        self, shard: int, loop: asyncio.AbstractEventLoop, receive: Callable[[], None] | None
    ) -> None:
        self._wake.pop(shard, None)
        if receive is not None:
            self._wake[shard] = functools.partial(loop.call_soon, receive)
            for _ in self._queues[shard]:
                self._wake[shard]()

    def send(self, shard: int, descriptor: int, state: bytes) -> bool:
        loop: Any = asyncio.get_running_loop()
        transport = loop.transports.get(descriptor)
        if transport is None:
            return False

        def close_descriptor() -> None:
            del transport.abort
            transport.pause_reading()
            transport.loop = None
            loop.call_soon(hand_over)

        def hand_over() -> None:
            transport.protocol.connection_lost(None)
            transport.pause_reading()
            del loop.transports[descriptor]
            self._queues[shard].append((transport, state))
            self._wake.get(shard, bool)()

        transport.abort = close_descriptor
        return True

    def receive(self, shard: int) -> tuple[socket.socket, bytes] | None:
        if not self._queues[shard]:
            return None
        transport, state = self._queues[shard].popleft()
        self._world.tally[PASSED] += 1
        loop: Any = asyncio.get_running_loop()
        loop.transports[transport.number] = transport
        transport.resume_reading()
        return PairEnd(transport), state

    def close(self) -> None:
        """Reset the connections that wait, as the end of the supervisor does."""
        for queue in self._queues:
            while queue:
                queue.popleft()[0].abort()
