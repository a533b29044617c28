"""Restores the change feeds of a backup, with the changes that were in their outboxes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import replace
from typing import Any, Final

from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError, ServerError
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.rdb.file_reader import Entry
from rafter_kv.data.rdb.short_keys import ShortKeys
from rafter_kv.data.rdb.values import HashData, Value
from rafter_kv.data.state.databases import DATABASES
from rafter_kv.data.state.feed_set import Feed, FeedSet
from rafter_kv.tools.importing.import_commands import Command, batches

CREATION_MS_MAX: Final = 60_000
"""What expires within this time may be gone before its feed runs."""


class FirstDeadlines:
    """The earliest expiration time of a key or hash field in each database of a backup."""

    def __init__(self) -> None:
        self._first_ms: dict[int, int] = {}

    def watched(self, entry: Entry | ShortKeys) -> Entry | ShortKeys:
        """Return the entry. Its times are recorded as its parts are read."""
        database = entry.database
        if isinstance(entry, ShortKeys):
            if entry.earliest_ms:
                self._add(database, entry.earliest_ms)
            return entry
        if entry.expires_ms is not None:
            self._add(database, entry.expires_ms)
        if not isinstance(entry.value, HashData):
            return entry

        def record(part: Value) -> Value:
            if isinstance(part, HashData) and part.deadlines:
                self._add(database, min(part.deadlines.values()))
            return part

        return replace(entry, value=record(entry.value), more=map(record, entry.more))

    def any_before(self, database: int, end_ms: int) -> bool:
        """Return whether anything in the database expires before this time."""
        return self._first_ms.get(database, end_ms) < end_ms

    def _add(self, database: int, deadline_ms: int) -> None:
        self._first_ms[database] = min(self._first_ms.get(database, deadline_ms), deadline_ms)


def _running_streams(client: Client) -> list[bytes]:
    """Return the streams of the feeds in the client's database. Raises RafterError."""
    feeds: Any = client.call(b"RAFTER.FEED", b"LIST", read_only=True)
    return [each[b"stream"] for each in feeds]


def live_streams(connect: Callable[[int], Client]) -> set[tuple[int, bytes]]:
    """Return database and key of the streams that feeds are filling. Raises RafterError.

    Overwriting one would remove the entries that report the restore.
    """
    found: set[tuple[int, bytes]] = set()
    for database in range(DATABASES):
        with connect(database) as client:
            try:
                streams = _running_streams(client)
            except ServerError:  # the cluster has no feeds yet, or this user may not list them
                break
            found.update((database, key) for key in streams if client.call(b"EXISTS", key))
    return found


def restore_feeds(
    connect: Callable[[int], Client], of_groups: list[FeedSet], deadlines: FirstDeadlines
) -> None:
    """Create the feeds without a TTL. Call it after the keys are restored. Raises RafterError.

    A feed that is running has recorded the restore like any other writes, and stays as it is.
    Another continues where the backup ends, or with a `reset` entry if it has missed expirations.
    """
    feeds = [feed for each in of_groups for feed in each.feeds if not feed.definition.ttl_seconds]
    for feed in (each for each in feeds if each.is_home):
        for other in feeds:
            if other.token == feed.token and other is not feed:
                feed.absorb(other)
        with connect(feed.database) as client:
            if feed.stream not in _running_streams(client):
                _restore(client, feed, deadlines)


def _restore(client: Client, feed: Feed, deadlines: FirstDeadlines) -> None:
    for batch in batches(_pending_entries(feed)):
        for reply in client.call_many(batch):
            # An interrupted restore may have added some.
            if isinstance(reply, RafterError) and "equal or smaller" not in str(reply):
                raise reply
    options = feed.definition
    limit: list[bytes | int] = [b"MAXBYTES", options.maxbytes] if options.maxbytes else []
    create: list[bytes | str | int] = [
        b"RAFTER.FEED", b"CREATE", feed.stream, b"MATCH", options.pattern,
        b"EVENTS", options.classes, *limit,
        b"MAXLEN", options.maxlen, *[b"VALUES"] * feed.has_values,
        *[b"NOEVICT"] * options.is_noevict,
    ]  # fmt: skip
    now: Any = client.call(b"TIME", read_only=True)
    if not deadlines.any_before(feed.database, int(now[0]) * 1000 + CREATION_MS_MAX):
        client.call(*create, b"SEQUENCE", feed.sequence + 1)
        return
    # Consumers may have read beyond the backup. The time in microseconds is above all they saw.
    sequence = max(feed.sequence + 2, int(now[0]) * 1_000_000 + int(now[1]))
    client.call(*create, b"SEQUENCE", sequence, b"RESET")


def _pending_entries(feed: Feed) -> Iterator[Command]:
    while feed.outbox:
        if fields := feed.next_entry():
            feed.last_id += 1
            yield [b"XADD", feed.stream, id_text(feed.last_id), *fields]
