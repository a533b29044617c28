"""Restores the change feeds of a backup, with the changes that were in their outboxes."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from typing import Any

from rafter_kv.backup.import_commands import Command, batches
from rafter_kv.client.client import Client
from rafter_kv.client.connection import RafterError
from rafter_kv.data_commands.stream_ids import id_text
from rafter_kv.state.feed_set import Feed, FeedSet


def restore_feeds(connect: Callable[[int], Client], of_groups: list[FeedSet]) -> None:
    """Create the feeds without a TTL. Call it after the keys are restored. Raises RafterError."""
    feeds = [feed for each in of_groups for feed in each.feeds if not feed.definition.ttl_seconds]
    for feed in (each for each in feeds if each.is_home):
        for other in feeds:
            if other.token == feed.token and other is not feed:
                feed.absorb(other)
        with connect(feed.database) as client:
            existing: Any = client.call(b"RAFTER.FEED", b"LIST", read_only=True)
            if all(each[b"stream"] != feed.stream for each in existing):
                _restore(client, feed)


def _restore(client: Client, feed: Feed) -> None:
    for batch in batches(_pending_entries(feed)):
        for reply in client.call_many(batch):
            # An interrupted restore may have added some.
            if isinstance(reply, RafterError) and "equal or smaller" not in str(reply):
                raise reply
    options = feed.definition
    client.call(
        b"RAFTER.FEED", b"CREATE", feed.stream, b"MATCH", options.pattern,
        b"EVENTS", options.classes,
        b"MAXLEN", options.maxlen, b"SEQUENCE", feed.sequence + 1, *[b"VALUES"] * feed.has_values,
    )  # fmt: skip


def _pending_entries(feed: Feed) -> Iterator[Command]:
    while feed.outbox:
        if fields := feed.next_entry():
            feed.last_id += 1
            yield [b"XADD", feed.stream, id_text(feed.last_id), *fields]
