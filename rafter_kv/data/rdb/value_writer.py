"""Writes each value in the oldest RDB encoding that preserves it, for old servers."""

from __future__ import annotations

import struct
from collections.abc import Iterable

from rafter_kv.data.rdb.expiring_hashes import redis_fields, redis_head
from rafter_kv.data.rdb.primitives import write_length
from rafter_kv.data.rdb.stream_writer import write_stream
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, StreamData, Value
from rafter_kv.results import finish


def write_value(value: Value) -> tuple[int, list[bytes]]:
    """Return the number of the form, and the chunks of the value in it."""
    match value:
        case bytes():
            return ValueType.STRING, [write_length(len(value)), value]
        case ListData(elements):
            return ValueType.LIST, _strings(len(elements), elements)
        case SetData(members):
            return ValueType.SET, _strings(len(members), members)
        case HashData(fields, deadlines) if deadlines:
            earliest_ms = min(deadlines.values())
            head = redis_head(len(fields), earliest_ms)
            return ValueType.EXPIRING_HASH, [head, redis_fields(value, earliest_ms)]
        case HashData(fields):
            members = [text for pair in fields.items() for text in pair]
            return ValueType.HASH, _strings(len(fields), members)
        case SortedSetData(scores):
            chunks = [write_length(len(scores))]
            for member, score in scores.items():
                chunks += (write_length(len(member)), member, struct.pack("<d", score))
            return ValueType.SORTED_SET_2, chunks
        case StreamData():
            return finish(write_stream(iter((value,))))


def _strings(count: int, members: Iterable[bytes]) -> list[bytes]:
    chunks = [write_length(count)]
    for member in members:
        chunks.append(write_length(len(member)))
        chunks.append(member)
    return chunks
