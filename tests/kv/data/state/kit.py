"""Helpers for tests that examine a keyspace."""

from functools import cache
from itertools import count, islice

from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import BUCKET_COUNT, bucket_of
from rafter_kv.data.values.collection import Value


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
