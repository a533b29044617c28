"""Sources and entries for the tests of imports."""

from __future__ import annotations

import math
import random

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import HashData, ListData, SetData, SortedSetData, Value

AT_ONCE = ("--repl-diskless-sync-delay", "0")


def entry(key: bytes, *parts: Value, expires_ms: int | None = None) -> Entry:
    first, *more = parts or (b"value",)
    return Entry(0, key, expires_ms, first, iter(more))


def random_value(draw: random.Random) -> Value:
    """Return a string or a collection, often near the limits of short values and of encodings."""
    length = draw.choice((0, 0, 0, 8, 8, 64, 65, 300))
    count = draw.choice((1, 2, 3, 5, 5, 20, 20, 128, 129, 512, 513))
    numbers = draw.sample(range(-500, 1 << draw.choice((9, 40))), count)
    members = [(b"%d" % number).ljust(length, b"x") for number in numbers]
    scores = (0.0, -0.0, 1.0, -7.0, 0.1, 1e300, math.inf, -math.inf)
    values: tuple[Value, ...] = (
        b"".join(members),
        ListData(members),
        SetData(members),
        HashData(dict(zip(members, reversed(members), strict=True))),
        SortedSetData({member: draw.choice(scores) for member in members}),
    )
    return draw.choice(values)


def client_of(port: int) -> Client:
    return Client([Endpoint("127.0.0.1", port)])
