"""Helpers for tests that examine a keyspace."""

from __future__ import annotations

from collections.abc import Iterator, Sized
from functools import cache
from itertools import count, islice

from rafter_kv.data.commands.table import OPERATIONS
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.key_walk import keys_in
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.removed import RemovedBuckets
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, bucket_of
from rafter_kv.data.values.collection import Value
from rafter_kv.results import LongCommand, Result


def keys_of(
    keyspace: KeySpace, now_ms: int, first: int = 0, end: int = BUCKET_COUNT
) -> Iterator[bytes]:
    """Iterate over the keys at `now_ms` in a range of buckets. The key space must not change."""
    for number in range(first, end):
        if keyspace.table.count_in(number):
            yield from keys_in(keyspace, number, now_ms)


def stored_values(keyspace: KeySpace) -> dict[bytes, Value]:
    """Return all keys as they are stored, including expired and hidden ones."""
    table = keyspace.table
    keys = [key for at in filter(table.count_in, range(BUCKET_COUNT)) for key in table.keys_in(at)]
    return {key: value for key in keys if (value := table.get(key)) is not None}


@cache
def keys_in_first_buckets(buckets: int, total: int) -> list[bytes]:
    """Return keys that fill a few buckets, as a much larger data set would."""
    names = (b"key:%d" % number for number in count())
    return [*islice((key for key in names if bucket_of(key) < buckets), total)]


def limited_to(string_bytes_max: int) -> KeySpace:
    """Return a key space as the commands of an entry with this limit find it."""
    databases = Databases()
    databases.string_bytes_max = string_bytes_max
    return databases.first


def run(keyspace: KeySpace, line: bytes, now_ms: int = 0) -> Result:
    arguments = line.split(b" ")
    result = OPERATIONS[arguments[0]](keyspace, arguments, now_ms)
    return result.whole() if isinstance(result, LongCommand) else result


def filled(count: int) -> KeySpace:
    keyspace = KeySpace()
    for number in range(count):
        keyspace.put(b"key:%d" % number, b"%d" % number)
    return keyspace


def contents(keyspace: KeySpace) -> dict[bytes, tuple[Value, int | None]]:
    return {
        key: (value, keyspace.deadline_ms(key)) for key, value in stored_values(keyspace).items()
    }


def buckets_in(parts: list[Sized]) -> list[Sized]:
    """Return the buckets with keys that a flush has handed over."""
    removed = [part for part in parts if isinstance(part, RemovedBuckets)]
    return [bucket for part in removed for bucket in part._buckets if bucket]
