"""The consumer groups of a stream, with their pending entries.

Groups and consumers are changed in place. `generation` distinguishes those that a clone has copied
from those that it shares; `own_group` and `own_consumer` copy on the first write.
"""

from __future__ import annotations

from collections.abc import Generator, Sized
from typing import Final, TypeAlias

from rafter_kv.values.id_table import IdTable
from rafter_kv.values.table import Table

NEVER: Final = -1
UNKNOWN: Final = -1

GROUP_BYTES: Final = 1500
CONSUMER_BYTES: Final = 700
PENDING_BYTES: Final = 160
"""The memory overhead of a group, a consumer and a pending entry."""

Pending: TypeAlias = tuple[bytes, int, int]
"""An entry that was delivered and not acknowledged: (consumer, time of delivery in ms, how many
times it was delivered)."""


class Consumer:
    """A consumer of a group. `pending` has the IDs of its entries, each with True."""

    __slots__ = ("active_ms", "generation", "pending", "seen_ms")

    def __init__(self, generation: int, seen_ms: int, active_ms: int, pending: IdTable) -> None:
        self.generation = generation
        self.seen_ms = seen_ms
        """When it asked last."""
        self.active_ms = active_ms
        """When it was given an entry last, or NEVER."""
        self.pending = pending


class ConsumerGroup:
    """A consumer group. `pending` has a `Pending` by ID, `consumers` a `Consumer` by name."""

    __slots__ = (
        "_name_bytes",
        "consumers",
        "counted_bytes",
        "generation",
        "last_id",
        "pending",
        "read_count",
    )

    def __init__(self, generation: int, last_id: int, read_count: int) -> None:
        self.generation = generation
        self.last_id = last_id
        """The last entry that was delivered."""
        self.read_count = read_count
        """How many entries were ever added up to `last_id`, or UNKNOWN."""
        self.pending = IdTable(generation)
        self.consumers = Table()
        self.counted_bytes = 0
        self._name_bytes = 0

    @property
    def size_bytes(self) -> int:
        """Its approximate memory use."""
        consumers_bytes = self._name_bytes + CONSUMER_BYTES * len(self.consumers)
        return GROUP_BYTES + consumers_bytes + PENDING_BYTES * len(self.pending)

    def fork(self, generation: int) -> ConsumerGroup:
        """Return a group with the same content, to be changed instead of this one."""
        other = ConsumerGroup(generation, self.last_id, self.read_count)
        other.pending = self.pending.fork(generation)
        other.consumers = self.consumers.fork()
        other.counted_bytes = self.counted_bytes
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
        consumer = Consumer(generation, consumer.seen_ms, consumer.active_ms, pending)
        self.consumers.put(name, consumer)
        return consumer

    def add_consumer(self, name: bytes, now_ms: int) -> Consumer:
        """Add a new consumer."""
        consumer = Consumer(self.generation, now_ms, NEVER, IdTable(self.generation))
        self.consumers.put(name, consumer)
        self._name_bytes += len(name)
        return consumer

    def restore_consumer(self, name: bytes, seen_ms: int, active_ms: int) -> None:
        """Append a consumer, as `Table.restore` does."""
        consumer = Consumer(self.generation, seen_ms, active_ms, IdTable(self.generation))
        self.consumers.restore(name, consumer)
        self._name_bytes += len(name)

    def meet(self, name: bytes, now_ms: int) -> Consumer:
        """Return the consumer that is asking for entries, a new one if needed."""
        consumer = self.own_consumer(name)
        if consumer is None:
            return self.add_consumer(name, now_ms)
        consumer.seen_ms = now_ms
        return consumer

    def remove_consumer(self, name: bytes) -> Generator[int, None, list[Sized]]:
        """Remove an existing consumer and its pending entries, incrementally.

        Returns their large allocations, to be freed incrementally.
        """
        consumer: Consumer = self.consumers.pop(name)
        self._name_bytes -= len(name)
        parts = [*consumer.pending.allocations()]
        if len(consumer.pending) == len(self.pending):
            parts += self.pending.allocations()
            self.pending = IdTable(self.generation)
            return parts
        for chunk in consumer.pending.chunks:
            self.pending.remove_all(chunk.ids)
            yield len(chunk.ids)
        return parts

    def deliver(self, entry_id: int, name: bytes, time_ms: int, deliveries: int) -> None:
        """Assign a pending entry to an existing consumer, replacing any earlier owner."""
        old: Pending | None = self.pending.get(entry_id)
        self.pending.put(entry_id, (name, time_ms, deliveries))
        if old is not None:
            if old[0] == name:
                return
            self._take_away(entry_id, old[0])
        consumer = self.own_consumer(name)
        assert consumer is not None, "a pending entry needs a consumer"
        consumer.pending.put(entry_id, True)

    def release(self, entry_id: int) -> bool:
        """Forget a pending entry; return whether it was pending."""
        old: Pending | None = self.pending.pop(entry_id)
        if old is None:
            return False
        self._take_away(entry_id, old[0])
        return True

    def allocations(self) -> list[Sized]:
        """Return its large parts, so that they can be freed one by one."""
        allocations = [*self.pending.allocations()]
        for consumer in self.consumers.values():
            allocations += consumer.pending.allocations()
        # Last, and so freed first: until then the consumers hold their chunks.
        return allocations + self.consumers.allocations()

    def _take_away(self, entry_id: int, name: bytes) -> None:
        consumer = self.own_consumer(name)
        assert consumer is not None, "a pending entry belongs to a consumer"
        consumer.pending.pop(entry_id)
