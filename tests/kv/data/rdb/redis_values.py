"""Values in a real Redis: made in each of its forms, and read by ordinary commands."""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from rafter_kv.data.rdb.values import (
    Consumer,
    ConsumerGroup,
    HashData,
    ListData,
    PendingEntry,
    SetData,
    SortedSetData,
    StreamData,
    StreamEntry,
    StreamId,
    Value,
)
from rafter_kv.results import is_error
from tests.support.redis_server import RealRedis

LONG = b"long " * 40
BINARY = bytes(range(256)) * 3
NUMBERS = [
    number
    for power in (0, 3, 6, 7, 11, 12, 15, 23, 31, 47, 63)
    for number in ((1 << power) - 1, -(1 << power), 1 << power if power < 63 else 0)
]
"""Around the borders of all forms that numbers have."""


def ask(redis: RealRedis, *arguments: bytes | int | str) -> Any:
    """Run one command, which must not fail."""
    command = [
        argument if isinstance(argument, bytes) else str(argument).encode()
        for argument in arguments
    ]
    (result,) = redis.run([command])
    assert not is_error(result), (command, result)
    return result


def make_values(redis: RealRedis, prefix: str) -> None:
    """Make keys of all types with elements of all sorts, in the form that the settings ask for."""
    members = [b"%d" % number for number in dict.fromkeys(NUMBERS)]
    members += [b"", b"text", b"x" * 63, b"x" * 64, b"y" * 5000, LONG, BINARY, b"007", b"-0", b"+1"]
    for number, value in enumerate([*members, b"12", b"z" * 100_000]):
        ask(redis, "SET", f"{prefix}string{number}", value)
    ask(redis, "RPUSH", f"{prefix}list", *members, *members)
    ask(redis, "SADD", f"{prefix}set", *members)
    for bits in (15, 31, 63):
        ask(redis, "SADD", f"{prefix}numbers{bits}", 0, -(1 << bits), (1 << bits) - 1)
    pairs = zip(members, reversed(members), strict=True)
    ask(redis, "HSET", f"{prefix}hash", *(text for pair in pairs for text in pair))
    scores = ["-inf", "inf", "0.1", "1e300", "-5e-324", "3", "17179869184.5"]
    scored = [(scores[at % len(scores)], member) for at, member in enumerate(members)]
    ask(redis, "ZADD", f"{prefix}sorted", *(item for pair in scored for item in pair))
    make_stream(redis, f"{prefix}stream", members)


def make_stream(redis: RealRedis, key: str, members: list[bytes]) -> None:
    """Make a stream with deleted entries, different fields, and consumers that owe answers."""
    for at, member in enumerate(members * 5):
        fields = [b"field", member] if at % 7 else [b"other", member, b"other", b"twice"]
        ask(redis, "XADD", key, f"{1 + at // 3}-{(1 << 63) + 2 - at % 3 * -1}", *fields)
    ask(redis, "XDEL", key, f"1-{(1 << 63) + 2}", f"9-{(1 << 63) + 3}")
    for group in ("one", "two"):
        ask(redis, "XGROUP", "CREATE", key, group, 0)
        ask(redis, "XREADGROUP", "GROUP", group, "first", "COUNT", 3, "STREAMS", key, ">")
        ask(redis, "XREADGROUP", "GROUP", group, "second", "COUNT", 4, "STREAMS", key, ">")
    ask(redis, "XGROUP", "CREATECONSUMER", key, "two", "idle")
    ask(redis, "XGROUP", "CREATE", key, "end", "$")


def keys(redis: RealRedis) -> Iterator[bytes]:
    """Yield the keys of the current database."""
    yield from sorted(ask(redis, "KEYS", "*"))


def read(redis: RealRedis, key: bytes) -> Value:
    """Read a value by the commands of its type."""
    match ask(redis, "TYPE", key):
        case "+string":
            value: bytes = ask(redis, "GET", key)
            return value
        case "+list":
            return ListData(ask(redis, "LRANGE", key, 0, -1))
        case "+set":
            return SetData(sorted(ask(redis, "SMEMBERS", key)))
        case "+hash":
            return HashData(_pairs(ask(redis, "HGETALL", key)))
        case "+zset":
            scores = _pairs(ask(redis, "ZRANGE", key, 0, -1, "WITHSCORES"))
            return SortedSetData({member: float(score) for member, score in scores.items()})
        case "+stream":
            return _stream(_pairs(ask(redis, "XINFO", "STREAM", key, "FULL", "COUNT", 0)))
        case other:
            raise AssertionError(f"{key!r} is of type {other}")


def joined(parts: Iterable[Any]) -> Value:
    """Put the parts of a value together."""
    first, *others = parts
    for part in others:
        match part:
            case ListData():
                first.elements += part.elements
            case SetData():
                first.members += part.members
            case HashData():
                first.fields |= part.fields
            case SortedSetData():
                first.scores |= part.scores
            case _:
                first = replace(part, entries=first.entries + part.entries)
    value: Value = first
    return value


def comparable(value: Value) -> Value:
    """Give a set the order that `read` gives it."""
    return SetData(sorted(value.members)) if isinstance(value, SetData) else value


def _pairs(flat: list[Any]) -> dict[bytes, Any]:
    return dict(zip(flat[::2], flat[1::2], strict=True))


def _id(text: bytes) -> StreamId:
    milliseconds, _, sequence = text.partition(b"-")
    return int(milliseconds), int(sequence)


def _stream(found: dict[bytes, Any]) -> StreamData:
    return StreamData(
        [StreamEntry(_id(entry_id), fields) for entry_id, fields in found[b"entries"]],
        _id(found[b"last-generated-id"]),
        _id(found[b"max-deleted-entry-id"]),
        found[b"entries-added"],
        [_group(_pairs(group)) for group in found[b"groups"]],
    )


def _group(found: dict[bytes, Any]) -> ConsumerGroup:
    return ConsumerGroup(
        found[b"name"],
        _id(found[b"last-delivered-id"]),
        found[b"entries-read"],
        [
            # What is before Redis 7.2 does not tell the two times apart.
            Consumer(consumer[b"name"], consumer[b"seen-time"], consumer[b"seen-time"])
            for consumer in map(_pairs, found[b"consumers"])
        ],
        [
            PendingEntry(_id(entry_id), consumer, delivered_ms, deliveries)
            for entry_id, consumer, delivered_ms, deliveries in found[b"pending"]
        ],
    )
