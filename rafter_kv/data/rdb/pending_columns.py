"""The pending entries of a consumer group while they are read.

They are stored in arrays: a million objects would be slow to index and to free.
"""

from __future__ import annotations

from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Iterable, Iterator

from rafter_kv.data.rdb.errors import RdbError
from rafter_kv.data.rdb.values import PendingEntry, StreamId


class PendingColumns:
    """Implements `PendingEntries` once each entry `is_assigned`. Equals a list of the same."""

    __slots__ = ("_assigned", "_consumers", "_delivered_ms", "_deliveries", "_ms", "_sequences")
    # As a list has none. The types of `object` do not allow for that.
    __hash__ = None  # type: ignore[assignment]

    def __init__(self) -> None:
        self._ms, self._sequences = array("Q"), array("Q")
        self._delivered_ms, self._deliveries = array("q"), array("Q")
        self._consumers: list[bytes | None] = []
        self._assigned = 0

    def __len__(self) -> int:
        return len(self._ms)

    def __iter__(self) -> Iterator[PendingEntry]:
        for at, consumer in enumerate(self._consumers):
            assert consumer is not None, "all are assigned"
            entry_id = self._ms[at], self._sequences[at]
            yield PendingEntry(entry_id, consumer, self._delivered_ms[at], self._deliveries[at])

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Iterable) and [*self] == [*other]

    @property
    def is_assigned(self) -> bool:
        """Whether each entry has a consumer."""
        return self._assigned == len(self)

    def append(self, entry_id: StreamId, delivered_ms: int, deliveries: int) -> None:
        """Add an entry without a consumer. Raises RdbError unless it is above all others."""
        if self._ms and entry_id <= (self._ms[-1], self._sequences[-1]):
            raise RdbError("the pending entries of a group are not in order")
        self._ms.append(entry_id[0])
        self._sequences.append(entry_id[1])
        self._delivered_ms.append(delivered_ms)
        self._deliveries.append(deliveries)
        self._consumers.append(None)

    def assign(self, entry_id: StreamId, consumer: bytes) -> None:
        """Assign an entry to a consumer. Raises RdbError if it is missing or already assigned."""
        ms, sequence = entry_id
        end = bisect_right(self._ms, ms)
        at = bisect_left(self._sequences, sequence, bisect_left(self._ms, ms), end)
        if at == end or self._sequences[at] != sequence or self._consumers[at] is not None:
            raise RdbError("a consumer has an entry that its group did not give it")
        self._consumers[at] = consumer
        self._assigned += 1
