"""The loads that are compared: the rows of the table."""

from __future__ import annotations

import re
from typing import NamedTuple

SERVERS = ("rafter", "etcd", "redis")


class Row(NamedTuple):
    """Clients in a closed loop, and what each of them asks for."""

    name: str
    title: str
    clients: int
    pipeline: int = 1
    get_percent: int = 0
    value_bytes: int = 64
    keys: int = 100_000
    writes: str = "set"
    """What the load generator writes, as it names it."""
    members: int = 1
    """Different members of each hash, set and sorted set."""

    @property
    def servers(self) -> tuple[str, ...]:
        """The servers that support this load: etcd has no pipelines, and only strings."""
        return SERVERS if self.pipeline == 1 and self.writes == "set" else ("rafter", "redis")

    def with_other(self, clients: int | None, keys: int | None) -> Row:
        """Return the same load with another number of clients or keys, where one is given."""
        title = self.title
        if clients is not None:
            title = re.sub(r"\d+ clients?", f"{clients:,} clients", title)
        if keys is not None:
            title += f", {keys:,} keys"
        return self._replace(title=title, clients=clients or self.clients, keys=keys or self.keys)


COLLECTIONS = ("hset", "lpush-rpop", "zadd", "sadd")
"""Writes to other values than strings."""


def _rows_of(writes: str) -> tuple[Row, ...]:
    """Return the loads of SET for another write, with as many members as there are strings."""
    command = writes.upper().replace("-", " and ")
    shared = Row("", "", 0, keys=1000, writes=writes, members=100)
    return tuple(
        shared._replace(
            name=f"{writes}-{name}", title=f"{command}, {title}", clients=clients, pipeline=pipeline
        )
        for name, title, clients, pipeline in (
            ("64", "64 clients", 64, 1),
            ("512", "512 clients", 512, 1),
            ("50x16", "50 clients x 16", 50, 16),
        )
    )


ROWS = (
    Row("set-1", "SET, 1 client", 1),
    Row("set-64", "SET, 64 clients", 64),
    Row("set-512", "SET, 512 clients", 512),
    Row("set-50x16", "SET, 50 clients x 16", 50, pipeline=16),
    Row("get-1", "GET, 1 client", 1, get_percent=100),
    Row("get-64", "GET, 64 clients", 64, get_percent=100),
    Row("get-512", "GET, 512 clients", 512, get_percent=100),
    Row("mixed-64", "90 % GET, 64 clients", 64, get_percent=90),
    Row("set-64-1k", "SET 1 KiB, 64 clients", 64, value_bytes=1 << 10),
    Row("set-64-64k", "SET 64 KiB, 64 clients", 64, value_bytes=64 << 10, keys=1000),
    *(row for writes in COLLECTIONS for row in _rows_of(writes)),
)
