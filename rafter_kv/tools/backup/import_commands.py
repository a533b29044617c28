"""The commands that recreate the keys read from a file."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from heapq import merge
from itertools import chain, count, groupby
from typing import Final, TypeAlias

from rafter_kv.data.rdb.payload import dump
from rafter_kv.data.rdb.spool import spooled
from rafter_kv.data.rdb.values import (
    ID_ZERO,
    NOBODY,
    ConsumerGroup,
    HashData,
    ListData,
    ProducerData,
    SetData,
    SortedSetData,
    StreamData,
    StreamId,
    Value,
)
from rafter_kv.slots import slot_of

_Arguments: TypeAlias = list[bytes | str | int]
Command: TypeAlias = Sequence[bytes | str | int]

BATCH_COMMANDS_MAX: Final = 500
BATCH_BYTES_MAX: Final = 1 << 20
_ARGUMENTS_MAX: Final = 1000
_CHUNK_BYTES: Final = 1 << 20
_KEY_BYTES_MAX: Final = 64 << 10
"""Servers refuse a longer key by default, except from a script."""
_CALL: Final = b"return redis.pcall(unpack(ARGV))"


def for_key(key: bytes, command: Command) -> Command:
    """Return a command on a key in a form that servers accept, however long the key is."""
    return command if len(key) <= _KEY_BYTES_MAX else [b"EVAL", _CALL, 0, *command]


def whole_key(key: bytes, value: Value, expires_ms: int | None, replace: bool) -> Command:
    """Return one command that creates a key. It fails if the key exists, unless replacing."""
    if isinstance(value, bytes):
        condition: _Arguments = [] if replace else [b"NX"]
        expiry: _Arguments = [] if expires_ms is None else [b"PXAT", expires_ms]
        return [b"SET", key, value, *condition, *expiry]
    options = [b"ABSTTL", b"REPLACE"] if replace else [b"ABSTTL"]
    return [b"RESTORE", key, expires_ms or 0, dump(value), *options]


def commands_of(key: bytes, parts: Iterator[Value]) -> Iterator[Command]:
    """Yield the commands that build a value of any size in a key that does not exist.

    Execute each once, in this order.
    """
    for part in parts:
        if isinstance(part, StreamData):
            yield from _stream(key, chain([part], parts))
        else:
            yield from _part(key, part)


def batches(commands: Iterable[Command]) -> Iterator[list[Command]]:
    """Divide commands into pipelines of bounded size."""
    batch: list[Command] = []
    size_bytes = 0
    for command in commands:
        batch.append(command)
        size_bytes += sum(len(text) + 16 for text in command if isinstance(text, bytes))
        if len(batch) >= BATCH_COMMANDS_MAX or size_bytes >= BATCH_BYTES_MAX:
            yield batch
            batch, size_bytes = [], 0
    if batch:
        yield batch


def _part(key: bytes, value: Value) -> Iterator[Command]:
    match value:
        case ListData(elements):
            yield from _in_chunks(b"RPUSH", key, elements)
        case SetData(members):
            yield from _in_chunks(b"SADD", key, members)
        case HashData(fields, deadlines):
            yield from _in_chunks(b"HSET", key, [text for pair in fields.items() for text in pair])
            for field, deadline_ms in deadlines.items():
                yield [b"HPEXPIREAT", key, deadline_ms, b"FIELDS", 1, field]
        case SortedSetData(scores):
            pairs = [text for member, score in scores.items() for text in (repr(score), member)]
            yield from _in_chunks(b"ZADD", key, pairs)
        case bytes():
            for start in range(0, len(value) or 1, _CHUNK_BYTES):
                yield [b"APPEND", key, value[start : start + _CHUNK_BYTES]]


def _in_chunks(name: bytes, key: bytes, members: Sequence[bytes | str]) -> Iterator[Command]:
    """Yield commands of bounded size. The members of a hash or a sorted set come in pairs."""
    width = 2 if name in (b"HSET", b"ZADD") else 1
    start = size_bytes = 0
    for end in range(width, len(members) + 1, width):
        added_bytes = sum(map(len, members[end - width : end]))
        is_full = end - start > _ARGUMENTS_MAX or size_bytes + added_bytes > _CHUNK_BYTES
        if is_full and start < end - width:
            yield [name, key, *members[start : end - width]]
            start, size_bytes = end - width, 0
        size_bytes += added_bytes
    if start < len(members):
        yield [name, key, *members[start:]]


def _stream(key: bytes, parts: Iterator[Value]) -> Iterator[Command]:
    """Build the groups first, although they come last: see `_groups`."""
    with spooled() as spool:
        for stream in parts:
            assert isinstance(stream, StreamData)
            spool.append([[_text(entry.id), *entry.fields] for entry in stream.entries])
        assert isinstance(stream, StreamData)
        yield from _groups(key, stream.groups, stream.producers)
        for entry in chain.from_iterable(spool):
            yield [b"XADD", key, *entry]
    counters: _Arguments = [
        b"ENTRIESADDED",
        stream.entries_added,
        b"MAXDELETEDID",
        _text(stream.max_deleted_id),
    ]
    yield [b"XSETID", key, _text(stream.last_id), *counters]
    for group in stream.groups:
        read: _Arguments = (
            [] if group.entries_read is None else [b"ENTRIESREAD", group.entries_read]
        )
        yield [b"XGROUP", b"SETID", key, group.name, _text(group.last_id), *read]


def _groups(key: bytes, groups: list[ConsumerGroup], producers: ProducerData) -> Iterator[Command]:
    """Build an empty stream with groups and producers.

    Pending entries may have been trimmed or deleted, and XCLAIM only takes entries that exist. So
    it claims placeholders, which are then trimmed. So does XIDMPRECORD.
    """
    recorded = sorted(request.id for request in producers.requests)
    pending = merge(
        [(0, 1)], recorded, *((entry.id for entry in group.pending) for group in groups)
    )
    for entry_id, _ in groupby(pending):
        yield [b"XADD", key, _text(entry_id), b"", b""]
    for group in groups:
        yield from _group(key, group)
    if producers != ProducerData():
        duration: _Arguments = [b"IDMP-DURATION", producers.duration_seconds]
        yield [b"XCFGSET", key, *duration, b"IDMP-MAXSIZE", producers.count_max]
    for request in producers.requests:
        yield [b"XIDMPRECORD", key, request.producer, request.name, _text(request.id)]
    yield [b"XTRIM", key, b"MAXLEN", 0]
    yield [b"XSETID", key, _text(ID_ZERO)]


def _group(key: bytes, group: ConsumerGroup) -> Iterator[Command]:
    yield [b"XGROUP", b"CREATE", key, group.name, 0]
    for consumer in group.consumers:
        yield [b"XGROUP", b"CREATECONSUMER", key, group.name, consumer.name]
    for entry in group.pending:
        state: _Arguments = [b"TIME", entry.delivered_ms, b"RETRYCOUNT", entry.deliveries]
        claimed: _Arguments = [entry.consumer, 0, _text(entry.id)]
        yield [b"XCLAIM", key, group.name, *claimed, *state, b"FORCE", b"JUSTID"]
    for start in range(0, len(group.released), _ARGUMENTS_MAX):
        ids = group.released[start : start + _ARGUMENTS_MAX]
        yield [b"XNACK", key, group.name, b"FAIL", b"IDS", len(ids), *map(_text, ids)]
    if group.released and NOBODY in group.consumers:
        yield [b"XGROUP", b"DELCONSUMER", key, group.name, NOBODY.name]


def _text(entry_id: StreamId) -> str:
    return f"{entry_id[0]}-{entry_id[1]}"


def name_beside(key: bytes) -> bytes:
    """Return the deterministic temporary key under which a large value is built.

    It has the slot of `key`, so that it can be renamed.
    """
    slot = slot_of(key)
    names = (b"rafter-cli-import:%d:%b" % (number, key) for number in count())
    return next(name for name in names if slot_of(name) == slot)
