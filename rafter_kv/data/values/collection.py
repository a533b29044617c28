"""The interface of collections, as the keyspace and snapshots use it.

A collection is changed in place. During a snapshot, the keyspace clones it before its first change,
and the snapshot keeps the old object.
"""

from __future__ import annotations

from collections.abc import Iterator, Sized
from typing import Any, Final, TypeAlias

from rafter_kv.data.values.relocation import Relocation

PART_BYTES: Final = 256 << 10
PART_ITEMS: Final = 1280
"""A snapshot chunk ends after the member that reaches one of these limits. The event loop waits
while a chunk is built. A packed collection must fit in one."""
PACKED_MEMBERS_MAX: Final = 512
"""The most members of a packed collection."""
_PACKED_NOMINAL_BYTES_MAX: Final = 64 << 10
LISTPACK_MEMBERS_MAX: Final = 128
LISTPACK_MEMBER_BYTES_MAX: Final = 64
"""Up to these Redis keeps a set or a sorted set in its compact form, by default."""


class Collection:
    """A value with members. An empty one is in no key space, unless it `is_to_stay`.

    The order of members is replicated state, and survives snapshots. The keyspace owns `epoch`,
    `counted_bytes`, `is_dropped` (no key refers to it) and `is_used` (recently accessed). While
    `readers` stream a long reply from it, the next change goes to a clone.
    """

    __slots__ = ("counted_bytes", "epoch", "is_dropped", "is_used", "readers")

    def __init__(self) -> None:
        self.epoch = 0
        self.counted_bytes = 0
        self.is_dropped = False
        self.is_used = False
        self.readers = 0

    def __len__(self) -> int:
        """Return the number of members."""
        raise NotImplementedError

    @property
    def is_to_stay(self) -> bool:
        """Whether its key survives a change: while it has members, unless it may be empty."""
        return len(self) > 0

    @property
    def size_bytes(self) -> int:
        """The nominal size, which replicated limits count. Takes constant time.

        It is part of the state machine: `StoreBudget` needs the same value on
        all replicas and in all versions.
        """
        raise NotImplementedError

    @property
    def memory_bytes(self) -> int:
        """An estimate of the memory in use, which may differ between replicas. Constant time."""
        return self.size_bytes

    @property
    def is_packable(self) -> bool:
        """Whether it is small enough to be a `PackedCollection` while it is idle."""
        return len(self) <= PACKED_MEMBERS_MAX and self.size_bytes <= _PACKED_NOMINAL_BYTES_MAX

    def as_array(self) -> bytes | None:
        """Return the only one of `image_parts` as a `packed_array`, if there is a shortcut."""
        return None

    def take_array(self, data: bytes) -> bool:  # noqa: ARG002 - overridden
        """Make an empty collection use packed data in place; return False if it cannot."""
        return False

    @property
    def is_in_place(self) -> bool:
        """Whether it uses packed data that it has not decoded."""
        return False

    def compact(self) -> None:
        """Store an idle collection that is not packable in less memory. Readers may continue."""

    @property
    def needs_rest(self) -> bool:
        """Whether packing or `compact` may save memory, now or after the next command."""
        return False

    def first_deadline_ms(self) -> int:
        """Return the earliest deadline of a member, 0 if none has one."""
        return 0

    def is_expired(self, now_ms: int) -> bool:  # noqa: ARG002 - overridden
        """Return whether all members are past their deadlines. Not for packed collections."""
        return False

    def has_news(self, seen: bytes) -> bool:
        """Return whether it has a later entry than the id `seen`: for streams alone."""
        raise NotImplementedError

    def fork(self) -> Collection:
        """Return a copy-on-write clone, which receives all further changes.

        The original may still be read by its `readers`, and by `image_parts` on any thread. It
        costs one pointer per thousand members.
        """
        raise NotImplementedError

    def image_parts(self) -> Iterator[list[Any]]:
        """Yield all that it consists of, as lists for msgpack of some PART_BYTES each.

        Collections with the same history of changes yield the same lists.
        """
        raise NotImplementedError

    def take_part(self, part: list[Any]) -> None:
        """Load the next list of `image_parts` into an initially empty collection.

        Any one of the lists can also be loaded alone, as a restore does, except for a stream or
        a Bloom filter. Raises ValueError or TypeError for a malformed part.
        """
        raise NotImplementedError

    def packed_parts(self) -> Iterator[list[Any]]:
        """Like `image_parts`, but with chunks as they are stored.

        Equal collections may yield different parts.
        """
        return self.image_parts()

    def take_packed_part(self, part: list[Any]) -> None:
        """Like `take_part`, for the lists of `packed_parts`."""
        self.take_part(part)

    def relocating(self) -> Relocation:
        """Move the strings of a large collection in memory. Forks are not disturbed."""
        return iter(())

    def allocations(self) -> list[Sized]:
        """Return its components, so that a large one can be freed incrementally.

        If it `is_dropped`, other threads may call this.
        """
        raise NotImplementedError


def packed_memory(payload_bytes: int, overhead_bytes: int) -> int:
    """Estimate the memory of members in columns, which grow in steps and have gaps."""
    total = payload_bytes + overhead_bytes
    return total + (total >> 3)


def is_packed_part(part: list[Any]) -> bool:
    """Return whether one of `packed_parts` differs from those of `image_parts`."""
    return len(part) > 0 and isinstance(part[0], str)


Value: TypeAlias = bytes | Collection
"""The value of a key."""
