"""What a stream remembers for XADD IDMP: the entry that each request of a producer has added.

A *record* expires `duration_seconds` after the time in its entry's ID. Expired records are ignored
at once, and removed by later writes.
"""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.data.values.id_table import SEQUENCE_BITS, IdTable
from rafter_kv.data.values.relocation import Relocation, Replaced
from rafter_kv.data.values.table import Table

DURATION_DEFAULT: Final = 100
DURATION_MAX: Final = 86_400
"""In seconds."""
COUNT_DEFAULT: Final = 100
COUNT_MAX: Final = 10_000
"""Records for each producer."""

_EMPTY_BYTES: Final = 700
_PRODUCER_BYTES: Final = 1100
_RECORD_BYTES: Final = 240
_TIE_BITS: Final = 32
"""Records are ordered by a *rank*: the entry's ID, and a number among those with that ID."""
_RANK_BYTES: Final = 20
_EXPIRED_PER_WRITE: Final = 4


class _Producer:
    """The records of one producer. Only the `Producers` of its `generation` change it."""

    __slots__ = ("generation", "name", "ranks", "requests")

    def __init__(self, generation: int, name: bytes, ranks: Table, requests: IdTable) -> None:
        self.generation = generation
        self.name = name
        self.ranks = ranks
        """By request, as bytes."""
        self.requests = requests
        """By rank."""


class Producers:
    """The settings of XCFGSET, the counters of XINFO, and the records."""

    __slots__ = (
        "_by_name",
        "_generation",
        "_names",
        "added_count",
        "count_max",
        "duplicate_count",
        "duration_seconds",
        "size_bytes",
    )

    def __init__(self, generation: int) -> None:
        self.duration_seconds = DURATION_DEFAULT
        self.count_max = COUNT_DEFAULT
        self.added_count = 0
        self.duplicate_count = 0
        self.size_bytes = _EMPTY_BYTES
        self._generation = generation
        self._by_name = Table()
        self._names = IdTable(generation)  # the producer of each rank

    def fork(self, generation: int) -> Producers:
        """Return a copy-on-write clone, which replaces this one for writes."""
        other = Producers(generation)
        other.duration_seconds, other.count_max = self.duration_seconds, self.count_max
        other.added_count, other.duplicate_count = self.added_count, self.duplicate_count
        other.size_bytes = self.size_bytes
        other._by_name, other._names = self._by_name.fork(), self._names.fork(generation)
        return other

    def find(self, name: bytes, request: bytes, now_ms: int) -> int:
        """Return the ID of the entry that a request has added, 0 if there is no such record."""
        rank = self._rank_of(name, request)
        return rank >> _TIE_BITS if rank >= self._first_live(now_ms) else 0

    def remember(self, name: bytes, request: bytes, entry_id: int) -> None:
        """Add or replace a record. A producer that has too many loses its oldest."""
        earlier = self._rank_of(name, request)
        if earlier >= 0:
            self._forget(earlier)
        producer = self._own(name)
        rank = max(entry_id << _TIE_BITS, self._names.last_below((entry_id + 1) << _TIE_BITS) + 1)
        producer.ranks.put(request, rank.to_bytes(_RANK_BYTES, "big"))
        producer.requests.put(rank, request)
        self._names.put(rank, producer.name)
        self.size_bytes += _RECORD_BYTES + len(request)
        if len(producer.requests) > self.count_max:
            self._forget(producer.requests.first_id)

    def remove_expired(self, now_ms: int) -> None:
        """Remove a few expired records: more than a write adds."""
        first_live = self._first_live(now_ms)
        for _ in range(_EXPIRED_PER_WRITE):
            if not len(self._names) or self._names.first_id >= first_live:
                return
            self._forget(self._names.first_id)

    def clear(self) -> list[Sized]:
        """Remove all records, and return their parts for lazy freeing."""
        parts = self.allocations()
        self._by_name, self._names = Table(), IdTable(self._generation)
        self.size_bytes = _EMPTY_BYTES
        return parts

    def count_live(self, now_ms: int) -> Incremental[tuple[int, int]]:
        """Count the producers and the records that have not expired."""
        producers, records = len(self._by_name), len(self._names)
        first_live = self._first_live(now_ms)
        for rank, name in self._names.items():
            if rank >= first_live:
                break
            producer: _Producer = self._by_name.get(name)
            producers -= producer.requests.last_id == rank
            records -= 1
            yield 1
        return producers, records

    def records(self) -> Iterator[tuple[bytes, bytes, int]]:
        """Yield producer, request and entry ID of each record, oldest first."""
        for rank, name in self._names.items():
            producer: _Producer = self._by_name.get(name)
            yield name, producer.requests.get(rank), rank >> _TIE_BITS

    def allocations(self) -> list[Sized]:
        """Return its large parts, so that they can be freed one by one."""
        parts = self._names.allocations()
        producer: _Producer
        for producer in self._by_name.values():
            parts += producer.requests.allocations() + producer.ranks.allocations()
        return parts + self._by_name.allocations()

    def relocating(self, replaced: Replaced) -> Relocation:
        """Move the parts of a new fork in memory."""
        self._by_name = self._by_name.relocated()
        for name in self._by_name.scanning():
            for request in self._relocate_producer(name, replaced):
                rank = self._rank_of(name, request)
                if rank >= 0:
                    producer = self._own(name)
                    producer.ranks.put(request, rank.to_bytes(_RANK_BYTES, "big"))
                    producer.requests.share(rank, request, replaced)
                    self._names.share(rank, producer.name, replaced)
                yield None
            yield None

    def _relocate_producer(self, name: bytes, replaced: Replaced) -> Iterator[bytes]:
        """Move a producer if it still exists, and return its requests."""
        old: _Producer | None = self._by_name.get(name)
        if old is None:
            return iter(())
        if len(old.requests.chunks) <= 1:
            replaced.add(old)
        producer = self._own(name)
        producer.name, producer.ranks = name, producer.ranks.relocated()
        return producer.ranks.scanning()

    def _first_live(self, now_ms: int) -> int:
        return max(0, now_ms - 1000 * self.duration_seconds + 1) << (SEQUENCE_BITS + _TIE_BITS)

    def _rank_of(self, name: bytes, request: bytes) -> int:
        producer: _Producer | None = self._by_name.get(name)
        rank: bytes | None = None if producer is None else producer.ranks.get(request)
        return -1 if rank is None else int.from_bytes(rank, "big")

    def _own(self, name: bytes) -> _Producer:
        """Return a producer that may be changed, a new one if needed."""
        producer: _Producer | None = self._by_name.get(name)
        generation = self._generation
        if producer is None:
            producer = _Producer(generation, name, Table(), IdTable(generation))
            self.size_bytes += _PRODUCER_BYTES + len(name)
        elif producer.generation != generation:
            ranks, requests = producer.ranks.fork(), producer.requests.fork(generation)
            producer = _Producer(generation, producer.name, ranks, requests)
        else:
            return producer
        self._by_name.put(name, producer)
        return producer

    def _forget(self, rank: int) -> None:
        producer = self._own(self._names.pop(rank))
        request: bytes = producer.requests.pop(rank)
        producer.ranks.pop(request)
        self.size_bytes -= _RECORD_BYTES + len(request)
        if not len(producer.requests):
            self._by_name.pop(producer.name)
            self.size_bytes -= _PRODUCER_BYTES + len(producer.name)
