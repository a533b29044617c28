"""A replicated queue whose messages return unless they are acknowledged."""

from __future__ import annotations

import bisect
from dataclasses import dataclass
from typing import Final, Generic, NamedTuple, TypeVar

import rafterd.objects.deadlines as deadlines
from rafterd.library.api.group import Group
from rafterd.objects.deadlines import Seconds
from rafterd.objects.errors import QueueFull
from rafterd.objects.link import Blocking, Link, finish
from rafterd.objects.log_time import now
from rafterd.objects.machine import replicated
from rafterd.objects.methods import command, query, timer
from rafterd.objects.shapes import Value, Values

V = TypeVar("V")

CAPACITY: Final = 100_000


class QueueSize(NamedTuple):
    """The messages that wait for a consumer, and those that wait for an acknowledgement."""

    waiting: int
    delivered: int


class QueueState:
    """The replicated class behind `Queue`. Its values are bytes."""

    values: dict[int, bytes] = {}
    last_put: int = 0
    last_taken: int = 0
    attempts: dict[int, int] = {}
    returned: list[int] = []
    delivered: dict[int, float] = {}
    expiring: list[tuple[float, int]] = []

    @command(raises=QueueFull, rollback=False)
    def put(self, value: Value, capacity: int = CAPACITY) -> int:
        """Append a value, and return its ID."""
        if len(self.values) >= capacity:
            raise QueueFull(
                f"the queue has {len(self.values)} messages; its capacity is {capacity}"
            )
        self.last_put += 1
        self.values[self.last_put] = value
        return self.last_put

    @command
    def take(self, ack_within: Seconds) -> tuple[int, int, bytes] | None:
        """Deliver the oldest waiting message: its ID, attempt and value."""
        if self.returned:
            number = self.returned.pop(0)
        elif self.last_taken < self.last_put:
            number = self.last_taken = self.last_taken + 1
        else:
            return None
        self.attempts[number] = self.attempts.get(number, 0) + 1
        self._deliver(number, ack_within)
        return number, self.attempts[number], self.values[number]

    @command
    def ack(self, number: int, attempt: int) -> bool:
        if is_current := self._end_delivery(number, attempt):
            del self.values[number], self.attempts[number]
        return is_current

    @command
    def nack(self, number: int, attempt: int) -> bool:
        if is_current := self._end_delivery(number, attempt):
            bisect.insort(self.returned, number)
        return is_current

    @command
    def extend(self, number: int, attempt: int, ack_within: Seconds) -> bool:
        if is_current := self._end_delivery(number, attempt):
            self._deliver(number, ack_within)
        return is_current

    @query
    def size(self) -> QueueSize:
        delivered = len(self.delivered) - deadlines.count_due(self.expiring)
        return QueueSize(len(self.values) - delivered, delivered)

    @query
    def has_waiting(self) -> bool:
        return len(self.values) > len(self.delivered)

    def digest(self) -> tuple[int, ...]:
        """Return counters, since hashing a long queue would pause the node."""
        return self.last_put, self.last_taken, len(self.values), len(self.delivered)

    @timer
    def _expire(self) -> None:
        for number in deadlines.take_due(self.expiring):
            del self.delivered[number]
            bisect.insort(self.returned, number)

    def _deliver(self, number: int, seconds: float) -> None:
        self.delivered[number] = now() + seconds
        deadlines.add(self.expiring, self.delivered[number], number)

    def _end_delivery(self, number: int, attempt: int) -> bool:
        if self.attempts.get(number) != attempt or self.delivered.get(number, 0.0) <= now():
            return False
        deadlines.discard(self.expiring, (self.delivered.pop(number), number))
        return True


@dataclass(frozen=True)
class Message(Generic[V]):
    """One delivery of a value. `id` is the same for all its deliveries; `attempt` counts from 1."""

    id: int
    attempt: int
    value: V


async def _get(
    link: Link, values: Values[V], ack_within: float, timeout: float | None
) -> Message[V]:
    waiting = QueueState.has_waiting
    taken = await link.retry(
        lambda: link.call(QueueState.take, ack_within), waiting, waiting.encode(), timeout
    )
    if taken is None:
        raise TimeoutError(f"no message within {timeout} s")
    number, attempt, packed = taken
    return Message(number, attempt, values.unpack(packed, f"message {number}"))


class Queue(Generic[V]):
    """A first-in, first-out queue of `values`, in a group that was opened with `Queue.machine`.

    A message is with one consumer at a time, and is delivered until one acknowledges it.
    """

    machine = staticmethod(replicated(QueueState))

    def __init__(
        self, group: Group, values: type[V], *, capacity: int = CAPACITY, timeout: float = 5.0
    ) -> None:
        self._link = Link(group, timeout, must_block=False)
        self._values = Values(values)
        self._capacity = capacity

    async def put(self, value: V) -> int:
        """Append a value, and return its message ID. Raises QueueFull at `capacity` messages."""
        return await self._link.call(QueueState.put, self._values.pack(value), self._capacity)

    async def get(self, *, ack_within: float = 30.0, timeout: float | None = None) -> Message[V]:
        """Wait for the oldest message. Raises TimeoutError; 0 tries once.

        Unless it is acknowledged within `ack_within` seconds, it returns to its place.
        """
        return await _get(self._link, self._values, ack_within, timeout)

    async def ack(self, message: Message[V]) -> bool:
        """Remove a message. Returns False, and does nothing, if this delivery has ended."""
        return await self._link.call(QueueState.ack, message.id, message.attempt)

    async def nack(self, message: Message[V]) -> bool:
        """Return a message to its place now. The result is as for `ack`."""
        return await self._link.call(QueueState.nack, message.id, message.attempt)

    async def extend(self, message: Message[V], ack_within: float) -> bool:
        """Restart the deadline of a delivery. The result is as for `ack`."""
        return await self._link.call(QueueState.extend, message.id, message.attempt, ack_within)

    async def size(self) -> QueueSize:
        """Count the messages."""
        return await self._link.call(QueueState.size)


class SyncQueue(Generic[V]):
    """A `Queue` for the groups of `SyncNode` and `NodeClient`. Its calls block."""

    machine = staticmethod(replicated(QueueState))

    def __init__(
        self, group: Blocking, values: type[V], *, capacity: int = CAPACITY, timeout: float = 5.0
    ) -> None:
        self._link = Link(group, timeout, must_block=True)
        self._values = Values(values)
        self._capacity = capacity

    def put(self, value: V) -> int:
        return finish(self._link.call(QueueState.put, self._values.pack(value), self._capacity))

    def get(self, *, ack_within: float = 30.0, timeout: float | None = None) -> Message[V]:
        return finish(_get(self._link, self._values, ack_within, timeout))

    def ack(self, message: Message[V]) -> bool:
        return finish(self._link.call(QueueState.ack, message.id, message.attempt))

    def nack(self, message: Message[V]) -> bool:
        return finish(self._link.call(QueueState.nack, message.id, message.attempt))

    def extend(self, message: Message[V], ack_within: float) -> bool:
        return finish(self._link.call(QueueState.extend, message.id, message.attempt, ack_within))

    def size(self) -> QueueSize:
        return finish(self._link.call(QueueState.size))
