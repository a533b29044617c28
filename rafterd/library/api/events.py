"""The events of a node: `async for event in node.events()`."""

from __future__ import annotations

import asyncio
import weakref
from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass
from typing import TypeAlias

from rafterd.multiraft.host.events import GroupEvent

QUEUED_MAX = 1024
"""The queue length per reader. Beyond it, the oldest events are dropped."""


@dataclass(frozen=True, slots=True)
class PeerUp:
    """Another node can be reached."""

    node: int


@dataclass(frozen=True, slots=True)
class PeerDown:
    """The connection to another node is lost."""

    node: int


@dataclass(frozen=True, slots=True)
class EventsLost:
    """The reader was too slow, and has missed this many events."""

    count: int


@dataclass(frozen=True, slots=True)
class ReplicasDiffer:
    """The replicas of a group have different digests at a log index."""

    group: int
    index: int
    detail: str


Event: TypeAlias = GroupEvent | ReplicasDiffer | PeerUp | PeerDown | EventsLost


class EventStream(AsyncIterator[Event]):
    """An async iterator of the events since its creation. It ends when the node is closed."""

    def __init__(self, check_loop: Callable[[], None] = lambda: None) -> None:
        self._check_loop = check_loop
        self._queue: asyncio.Queue[Event | None] = asyncio.Queue()
        self._lost = 0

    def put(self, event: Event | None) -> None:
        """Add an event. None ends the stream after the queued events."""
        if self._queue.qsize() >= QUEUED_MAX:
            self._queue.get_nowait()
            self._lost += 1
        self._queue.put_nowait(event)

    def remaining(self) -> list[Event]:
        """Take the events that are left after the node was closed."""
        return [*filter(None, [self._queue.get_nowait() for _ in range(self._queue.qsize())])]

    async def __anext__(self) -> Event:
        """Return the next event, or how many are missing before it."""
        self._check_loop()
        if self._lost:
            lost, self._lost = self._lost, 0
            return EventsLost(lost)
        event = await self._queue.get()
        if event is None:
            self._queue.put_nowait(None)
            raise StopAsyncIteration
        return event


class Notices:
    """Delivers events to all streams that are still referenced. On the node's loop."""

    def __init__(self, check_loop: Callable[[], None] = lambda: None) -> None:
        self._check_loop = check_loop
        self._streams: weakref.WeakSet[EventStream] = weakref.WeakSet()
        self._is_closed = False

    def stream(self) -> EventStream:
        """Return the events from now on."""
        stream = EventStream(self._check_loop)
        if self._is_closed:
            stream.put(None)
        self._streams.add(stream)
        return stream

    def tell(self, event: Event) -> None:
        """Deliver an event to every reader."""
        for stream in self._streams:
            stream.put(event)

    def close(self) -> None:
        """End all streams after their queued events."""
        self._is_closed = True
        for stream in self._streams:
            stream.put(None)
