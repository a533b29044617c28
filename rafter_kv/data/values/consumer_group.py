"""The consumer groups of a stream, with their pending entries.

Groups and consumers are changed in place. `generation` distinguishes those that a clone has copied
from those that it shares; `own_group` and `own_consumer` copy on the first write.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import Any, Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST
from rafter_kv.data.values.id_table import ID_MAX, SEQUENCE_BITS, IdTable
from rafter_kv.data.values.relocation import Relocation, Replaced, relocated_number
from rafter_kv.data.values.table import Table

NEVER: Final = -1
UNKNOWN: Final = -1

GROUP_BYTES: Final = 1500
CONSUMER_BYTES: Final = 700
PENDING_BYTES: Final = 160
"""The memory overhead of a group, a consumer and a pending entry."""

_RELEASED_BYTES: Final = 50
QUEUED_BYTES: Final = 80

Pending: TypeAlias = tuple[bytes | None, int, int]
"""An entry that was delivered and not acknowledged: (consumer, time of delivery in ms, how many
times it was delivered). One that XNACK has *released* has no consumer, and instead of the time its
number in the order of release."""

_ID_BITS: Final = 2 * SEQUENCE_BITS
_DELIVERED: Final = 1 << 65
"""Added to times in the queue, so that released entries come first."""


class Consumer:
    """A consumer of a group. `pending` has its part of the group's pending entries."""

    __slots__ = ("active_ms", "generation", "name", "pending", "seen_ms")

    def __init__(
        self, generation: int, name: bytes, seen_ms: int, active_ms: int, pending: IdTable
    ) -> None:
        self.generation = generation
        self.name = name
        self.seen_ms = seen_ms
        """When it asked last."""
        self.active_ms = active_ms
        """When it was given an entry last, or NEVER."""
        self.pending = pending


class ConsumerGroup:
    """A consumer group. `pending` has a `Pending` by ID, `consumers` a `Consumer` by name.

    The *queue* has the pending entries in the order in which XREADGROUP CLAIM takes them. It is
    built when that is first used, and is not replicated: no result depends on whether it exists.
    """

    __slots__ = (
        "_last",
        "_name_bytes",
        "_queue",
        "consumers",
        "counted_bytes",
        "counted_queue_bytes",
        "generation",
        "last_id",
        "pending",
        "read_count",
        "released",
    )

    def __init__(self, generation: int, last_id: int, read_count: int) -> None:
        self.generation = generation
        self.last_id = last_id
        """The last entry that was delivered."""
        self.read_count = read_count
        """How many entries were ever added up to `last_id`, or UNKNOWN."""
        self.pending = IdTable(generation)
        self.consumers = Table()
        self.released: IdTable | None = None
        """The ID of each released entry, by its number. None if there are none."""
        self.counted_bytes = self.counted_queue_bytes = 0
        self._name_bytes = 0
        self._queue: IdTable | None = None
        self._last: Any = None  # the last `Pending`, which equal ones share

    @property
    def size_bytes(self) -> int:
        """Its approximate memory use."""
        consumers_bytes = self._name_bytes + CONSUMER_BYTES * len(self.consumers)
        released_bytes = 0 if self.released is None else _RELEASED_BYTES * len(self.released)
        return GROUP_BYTES + consumers_bytes + PENDING_BYTES * len(self.pending) + released_bytes

    @property
    def mean_name_bytes(self) -> int:
        """The mean length of the consumers' names."""
        return self._name_bytes // max(1, len(self.consumers))

    @property
    def queue_bytes(self) -> int:
        """The memory of the queue, which `size_bytes` leaves out."""
        return 0 if self._queue is None else QUEUED_BYTES * len(self._queue)

    def fork(self, generation: int) -> ConsumerGroup:
        """Return a group with the same content, to be changed instead of this one."""
        other = ConsumerGroup(generation, self.last_id, self.read_count)
        other.pending = self.pending.fork(generation)
        other.consumers = self.consumers.fork()
        other.released = None if self.released is None else self.released.fork(generation)
        other._queue = None if self._queue is None else self._queue.fork(generation)
        other.counted_bytes = self.counted_bytes
        other.counted_queue_bytes = self.counted_queue_bytes
        other._name_bytes = self._name_bytes
        return other

    def consumer(self, name: bytes) -> Consumer | None:
        """Return a consumer, for reading alone."""
        consumer: Consumer | None = self.consumers.get(name)
        return consumer

    def own_consumer(self, name: bytes) -> Consumer | None:
        """Return a consumer that may be changed."""
        consumer = self.consumer(name)
        if consumer is None or consumer.generation == self.generation:
            return consumer
        generation = self.generation
        pending = consumer.pending.fork(generation)
        consumer = Consumer(generation, name, consumer.seen_ms, consumer.active_ms, pending)
        self.consumers.put(name, consumer)
        return consumer

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Add a new consumer."""
        consumer = Consumer(self.generation, name, now_ms, NEVER, IdTable(self.generation))
        self.consumers.put(name, consumer)
        self._name_bytes += len(name)
        return consumer

    def restore_consumer(self, name: bytes, seen_ms: int, active_ms: int) -> None:
        """Append a consumer, as `Table.restore` does."""
        consumer = Consumer(self.generation, name, seen_ms, active_ms, IdTable(self.generation))
        self.consumers.restore(name, consumer)
        self._name_bytes += len(name)

    def meet(self, name: bytes, now_ms: int) -> Consumer:
        """Return the consumer that is asking for entries, a new one if needed."""
        consumer = self.own_consumer(name)
        if consumer is None:
            return self.add_consumer(name, now_ms)
        consumer.seen_ms = now_ms
        return consumer

    def remove_consumer(self, name: bytes) -> Incremental[list[Sized]]:
        """Remove an existing consumer and its pending entries, incrementally.

        Returns their large allocations, to be freed incrementally.
        """
        consumer: Consumer = self.consumers.pop(name)
        self._name_bytes -= len(name)
        parts = [*consumer.pending.allocations()]
        if len(consumer.pending) == len(self.pending):
            parts += self.pending.allocations() + self.drop_queue()
            self.pending = IdTable(self.generation)
            return parts
        for chunk in consumer.pending.chunks:
            for entry_id in chunk.ids:
                self._dequeue(entry_id, self.pending.pop(entry_id))
            yield CHANGE_COST * len(chunk.ids)
        return parts

    def deliver(self, entry_id: int, name: bytes, time_ms: int, deliveries: int) -> None:
        """Assign a pending entry to an existing consumer, replacing any earlier owner."""
        self.deliver_all([entry_id], name, time_ms, deliveries)

    def deliver_all(self, ids: list[int], name: bytes, time_ms: int, deliveries: int) -> None:
        """Like `deliver`, for several entries."""
        consumer = self.own_consumer(name)
        assert consumer is not None, "a pending entry needs a consumer"
        pending: Any = (consumer.name, time_ms, deliveries)
        if pending == self._last:
            pending = self._last
        self._last = pending
        for entry_id in ids:
            self._set(entry_id, pending)
            consumer.pending.put(entry_id, pending)

    def release(self, entry_id: int, deliveries: int, number: int = 0) -> None:
        """Make an entry pending without a consumer, by default after all such entries."""
        if not number:
            number = 1 if self.released is None else self.released.last_id + 1
        self._set(entry_id, (None, number, deliveries))
        if self.released is None:
            self.released = IdTable(self.generation)
        self.released.put(number, entry_id)

    def acknowledge(self, entry_id: int) -> bool:
        """Forget a pending entry; return whether it was pending."""
        old = self.pending.pop(entry_id)
        if old is None:
            return False
        self._dequeue(entry_id, old)
        self._take_away(entry_id, old)
        return True

    def allocations(self) -> list[Sized]:
        """Return its large parts, so that they can be freed one by one."""
        allocations = [*self.pending.allocations()]
        for table in (self.released, self._queue):
            if table is not None:
                allocations += table.allocations()
        for consumer in self.consumers.values():
            allocations += consumer.pending.allocations()
        # Last, and so freed first: until then the consumers hold their chunks.
        return allocations + self.consumers.allocations()

    def _set(self, entry_id: int, pending: Any) -> None:  # noqa: ANN401 - compiled code would copy
        old = self.pending.put(entry_id, pending)
        if old is not None:
            self._dequeue(entry_id, old)
            if old[0] is None or old[0] != pending[0]:
                self._take_away(entry_id, old)
        if self._queue is not None:
            self._queue.put(_turn(entry_id, pending), True)

    def _take_away(self, entry_id: int, old: Pending) -> None:
        name = old[0]
        if name is not None:
            consumer = self.own_consumer(name)
            assert consumer is not None, "a pending entry belongs to a consumer"
            consumer.pending.pop(entry_id)
            return
        assert self.released is not None, "the entry was released"
        self.released.pop(old[1])
        if not len(self.released):
            self.released = None

    # -- defragmentation

    def relocating(self, replaced: Replaced) -> Relocation:
        """Move the parts of a new fork in memory."""
        self.last_id, self._last = relocated_number(self.last_id), None
        self.read_count = relocated_number(self.read_count)
        self.consumers = self.consumers.relocated()
        for name in self.consumers.scanning():
            self._relocate_consumer(name, replaced)
            yield None
        for entry_id in self.pending.scanning():
            self._relocate_pending(relocated_number(entry_id), replaced)
            yield None

    def _relocate_consumer(self, name: bytes, replaced: Replaced) -> None:
        old, consumer = self.consumer(name), self.own_consumer(name)
        if consumer is not None:
            if len(consumer.pending.chunks) <= 1:
                replaced.add(old)
            consumer.seen_ms = relocated_number(consumer.seen_ms)
            consumer.active_ms = relocated_number(consumer.active_ms)

    def _relocate_pending(self, entry_id: int, replaced: Replaced) -> None:
        old = self.pending.get(entry_id)
        if old is None:
            return
        owner = None if old[0] is None else self.own_consumer(old[0])
        if old != self._last:
            self._last = (None if owner is None else owner.name, relocated_number(old[1]), old[2])
        pending = self._last
        self.pending.share(entry_id, pending, replaced)
        if owner is not None:
            owner.pending.share(entry_id, pending, replaced)
        elif self.released is not None:
            self.released.share(pending[1], entry_id, replaced)
        if self._queue is not None and self._queue.get(turn := _turn(entry_id, pending)):
            self._queue.share(turn, True, replaced)

    # -- the queue

    def build_queue(self) -> Incremental[None]:
        """Create the queue unless it exists."""
        if self._queue is None:
            queue = IdTable(self.generation)
            for chunk in self.pending.chunks:
                for at in range(len(chunk.ids)):
                    queue.put(_turn(chunk.ids[at], chunk.values[at]), True)
                yield CHANGE_COST * len(chunk.ids)
            self._queue = queue

    def drop_queue(self) -> list[Sized]:
        """Forget the queue, and return its parts for lazy freeing."""
        queue, self._queue = self._queue, None
        return [] if queue is None else queue.allocations()

    def take_queued(self, until_ms: int, count: int) -> list[int]:
        """Remove and return up to `count` IDs from the queue, delivered at `until_ms` or before.

        Released entries count as delivered at 0. An entry is queued again by its next delivery.
        """
        assert self._queue is not None, "see `build_queue`"
        turns = self._queue.between(0, _last_turn(until_ms), count)[0]
        for turn in turns:
            self._queue.pop(turn)
        return [turn & ID_MAX for turn in turns]

    def count_queued(self, until_ms: int, count_max: int) -> int:
        """Count what `take_queued` would return. Without a queue, 1 if it may be anything."""
        if self._queue is None:
            return min(1, len(self.pending))
        return len(self._queue.between(0, _last_turn(until_ms), count_max)[0])

    def next_queued_ms(self, after_ms: int) -> int | None:
        """Return the first time of delivery in the queue after a time, if there is one."""
        if self._queue is None or self._queue.last_id <= _last_turn(after_ms):
            return None
        turn = self._queue.between(_last_turn(after_ms) + 1, self._queue.last_id, 1)[0][0]
        return max(0, (turn >> _ID_BITS) - _DELIVERED)

    def _dequeue(self, entry_id: int, old: Pending) -> None:
        if self._queue is not None:
            self._queue.pop(_turn(entry_id, old))


def _turn(entry_id: int, pending: Pending) -> int:
    """Return the key of a pending entry in the queue."""
    return ((pending[1] if pending[0] is None else pending[1] + _DELIVERED) << _ID_BITS) | entry_id


def _last_turn(until_ms: int) -> int:
    return -1 if until_ms < 0 else ((until_ms + _DELIVERED) << _ID_BITS) | ID_MAX
