"""A bucket whose members' hashes collide, which clients can arrange: xxh3 has no secret.

The bucket of a member is replicated state. Within the bucket, this form finds members by Python's
own hash, whose key is random. Every operation takes logarithmic time, and a copy shares its parts.
"""

from __future__ import annotations

from collections.abc import Sized
from typing import Any, Final

from rafter_kv.data.values.bucket import NO_DIGEST, Bucket, Stored, place_of
from rafter_kv.data.values.entry_order import EntryOrder

MEMBER_BYTES: Final = 250
"""The additional memory of a member."""
_SHARDS: Final = 128


class CrowdedBucket(Bucket):
    """Members are numbered in insertion order."""

    __slots__ = ("_by_number", "_by_place", "_next", "_shards", "_shared")

    def __init__(self, members: list[bytes], values: list[Any]) -> None:
        super().__init__(len(members))
        self._shards: list[dict[bytes, Any]] = [{} for _ in range(_SHARDS)]  # (number, value)
        self._shared = [False] * _SHARDS
        for number, member in enumerate(members):
            self._shards[hash(member) % _SHARDS][member] = (number, values[number])
        self._next = len(members)
        self._by_number = EntryOrder(enumerate(members))
        self._by_place = EntryOrder([(place_of(member), member) for member in members])
        self._by_number.compact()
        self._by_place.compact()

    def get(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        entry = self._shards[hash(member) % _SHARDS].get(member)
        return None if entry is None else entry[1]

    def exchange(self, member: bytes, digest: int, value: Stored) -> Stored:  # noqa: ARG002
        shard = self._own(member)
        entry = shard.get(member)
        if entry is not None:
            shard[member] = (entry[0], value)
            return entry[1]
        shard[member] = (self._next, value)
        self._by_number.add((self._next, member))
        self._by_place.add((place_of(member), member))
        self._next += 1
        self.count += 1
        return None

    def pop(self, member: bytes, digest: int) -> Stored:  # noqa: ARG002
        entry = self._own(member).pop(member, None)
        if entry is None:
            return None
        self._by_number.remove((entry[0], member))
        self._by_place.remove((place_of(member), member))
        self.count -= 1
        return entry[1]

    def keys(self) -> list[bytes]:
        return [entry[1] for entry in self._by_number]

    def values(self) -> list[Any]:
        return [self.get(member, NO_DIGEST) for member in self.keys()]

    def member_at(self, index: int) -> bytes:
        member: bytes = self._by_number.at(index)[1]
        return member

    def listed(self) -> list[bytes] | None:
        return None

    def placed(self, first: int, depth: int, count: int) -> list[tuple[int, bytes]]:  # noqa: ARG002
        order = self._by_place
        begin = order.position((first, b""))
        end = begin + count
        if end < self.count:
            end = order.position((order.at(end - 1)[0] + 1, b"")) + 1
        return [(int(entry[0]), entry[1]) for entry in order.between(begin, end)]

    def copy(self) -> CrowdedBucket:
        other = CrowdedBucket([], [])
        other.count, other._next = self.count, self._next
        other._shards, other._shared = self._shards.copy(), [True] * _SHARDS
        other._by_number, other._by_place = self._by_number.fork(), self._by_place.fork()
        return other

    def allocations(self) -> list[Sized]:
        return [*self._shards, *self._by_number.allocations(), *self._by_place.allocations()]

    def _own(self, member: bytes) -> dict[bytes, Any]:
        number = hash(member) % _SHARDS
        if self._shared[number]:
            self._shards[number], self._shared[number] = self._shards[number].copy(), False
        return self._shards[number]
