"""Values as plain Python data, as read from and written to Redis's formats.

A string is `bytes`; each other type has a class here. The order of members is that of the data
they were read from, so that equal payloads give equal values on all replicas.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass, field, replace
from typing import Final, NamedTuple, Protocol, TypeAlias

StreamId: TypeAlias = tuple[int, int]
"""Milliseconds and sequence, both of 64 bits."""

ID_ZERO: StreamId = (0, 0)


@dataclass
class ListData:
    """A list, from left to right."""

    elements: list[bytes]


@dataclass
class SetData:
    """A set: members that are all different."""

    members: list[bytes]


@dataclass
class HashData:
    """A hash: field -> value."""

    fields: dict[bytes, bytes]
    deadlines: dict[bytes, int] = field(default_factory=dict)
    """The expiration times of the fields with a TTL, in Unix milliseconds. They may be past."""


@dataclass
class SortedSetData:
    """A sorted set: member -> score, which is never NaN. In any order."""

    scores: dict[bytes, float]


@dataclass
class JsonData:
    """The text of a JSON document. Its parts are cut anywhere, so only all together are JSON."""

    text: bytes


@dataclass
class BloomData:
    """The bytes of a Bloom filter from an offset on. Every part has the `Shape.header`."""

    header: bytes
    offset: int
    bits: bytes


class StreamEntry(NamedTuple):
    """An entry of a stream; `fields` alternates between names, which may repeat, and values."""

    id: StreamId
    fields: list[bytes]


class PendingEntry(NamedTuple):
    """An entry that a consumer was given and has not acknowledged. Its entry may be deleted."""

    id: StreamId
    consumer: bytes
    delivered_ms: int
    """When it was last given, as Unix time."""
    deliveries: int


class PendingEntries(Protocol):
    """Pending entries: a list, or a lazy iterable."""

    def __len__(self) -> int:
        """Return their number."""

    def __iter__(self) -> Iterator[PendingEntry]:
        """Iterate over them in the order of the IDs."""


class Consumer(NamedTuple):
    """A consumer of a group."""

    name: bytes
    seen_ms: int
    """When it last asked, as Unix time."""
    active_ms: int
    """When it was last given something, as Unix time; -1 for never."""


NOBODY: Final = Consumer(b"", 0, -1)
"""The consumer of released entries, unless a real one has the empty name."""


@dataclass
class ConsumerGroup:
    """A consumer group of a stream."""

    name: bytes
    last_id: StreamId
    """The last entry that was given to a consumer."""
    entries_read: int | None
    """How many entries were read up to `last_id`; None if unknown."""
    consumers: list[Consumer] = field(default_factory=list)
    pending: PendingEntries = field(default_factory=list)
    """In the order of the IDs."""
    released: list[StreamId] = field(default_factory=list)
    """The pending entries that XNACK has released, in that order. See NOBODY."""


class Request(NamedTuple):
    """What a stream remembers of an XADD IDMP."""

    producer: bytes
    name: bytes
    id: StreamId


@dataclass
class ProducerData:
    """The state of XADD IDMP in a stream. The defaults are those of Redis."""

    duration_seconds: int = 100
    count_max: int = 100
    added_count: int = 0
    duplicate_count: int = 0
    requests: list[Request] = field(default_factory=list)
    """Those of one producer are in their order."""


@dataclass
class StreamData:
    """A stream, which may be empty."""

    entries: list[StreamEntry]
    """In the order of the IDs."""
    last_id: StreamId = ID_ZERO
    """The last ID that was ever added."""
    max_deleted_id: StreamId = ID_ZERO
    entries_added: int = 0
    """How many entries were ever added."""
    groups: list[ConsumerGroup] = field(default_factory=list)
    producers: ProducerData = field(default_factory=ProducerData)


Value: TypeAlias = (
    bytes | ListData | SetData | HashData | SortedSetData | StreamData | JsonData | BloomData
)


def before_redis_8(value: Value) -> Value:
    """Return a value without the state of XADD IDMP and XNACK; the same object if it has none.

    Released entries then belong to the consumer with the empty name.
    """
    if not isinstance(value, StreamData) or (
        value.producers == ProducerData() and not any(group.released for group in value.groups)
    ):
        return value
    groups = [replace(group, released=[]) for group in value.groups]
    return replace(value, groups=groups, producers=ProducerData())


def entries_read_until(
    stream: StreamData, count: int, first_id: StreamId, position: StreamId
) -> int | None:
    """Return the number of entries ever added up to `position`, or None if unknown.

    Redis uses this for a consumer group whose payload lacks `entries_read`. The stream has `count`
    entries from `first_id`; the entries in `stream` are ignored.
    """
    added = stream.entries_added
    if not added:
        return 0
    if position == stream.last_id or (not count and position < stream.last_id):
        return added
    if position > first_id or stream.max_deleted_id >= first_id:
        return None
    return added - count + (position == first_id)
