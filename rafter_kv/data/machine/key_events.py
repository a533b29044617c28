"""Keyspace notifications: the channels of the events that mutations emit.

Only the replica that proposed an entry publishes its events, so each is published at most once.
"""

from __future__ import annotations

from collections.abc import Callable

from rafter_kv.data.types.registry import events_of

Publish = Callable[[bytes, bytes], None]
"""Takes a channel and a message."""


class KeyEvents:
    """Publishes keyspace events. `classes` is `notify-keyspace-events`."""

    __slots__ = ("_enabled", "_publish", "_to_events", "_to_keys")

    def __init__(self, classes: str, publish: Publish) -> None:
        self._publish = publish
        self._to_keys = "K" in classes
        self._to_events = "E" in classes
        self._enabled = events_of(classes)

    def publish(self, database: int, event: bytes, key: bytes) -> None:
        """Publish an event if its class is enabled."""
        if event in self._enabled:
            if self._to_keys:
                self._publish(b"__keyspace@%d__:%b" % (database, key), event)
            if self._to_events:
                self._publish(b"__keyevent@%d__:%b" % (database, event), key)
