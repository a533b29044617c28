"""Sources and entries for the tests of imports."""

from __future__ import annotations

from rafter_kv.client.client import Client
from rafter_kv.client.connection import Endpoint
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.values import Value

AT_ONCE = ("--repl-diskless-sync-delay", "0")


def entry(key: bytes, *parts: Value, expires_ms: int | None = None) -> Entry:
    first, *more = parts or (b"value",)
    return Entry(0, key, expires_ms, first, iter(more))


def client_of(port: int) -> Client:
    return Client([Endpoint("127.0.0.1", port)])
