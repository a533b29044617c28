"""Reports the changes of a state machine to subscribers and to clients with caches."""

from __future__ import annotations

from collections.abc import Callable, Sized
from functools import partial
from typing import TYPE_CHECKING, Final

from mypy_extensions import mypyc_attr

from rafter_kv.data.state.change_log import ChangeLog
from rafter_kv.data.state.key_changes import EXPIRED, FLUSHED
from rafter_kv.data.types.registry import events_of

if TYPE_CHECKING:
    from rafter_kv.data.state.databases import Databases

_COLLECTED_KEYS_MAX: Final = 8192

Publish = Callable[[bytes, bytes], None]
"""Takes a channel and a message."""


@mypyc_attr(allow_interpreted_subclasses=True)
class CacheOwners:
    """The clients whose caches this replica invalidates."""

    __slots__ = ("_subscribers",)

    def __init__(self, subscribers: Sized = ()) -> None:
        self._subscribers = subscribers

    def are_there(self) -> bool:
        """Return whether there are any. Called for each entry."""
        return len(self._subscribers) > 0

    def forget(self, keys: list[bytes] | None, writer: bytes = b"") -> None:
        """Invalidate keys, or all with None. `writer` identifies a NOLOOP client."""
        raise NotImplementedError


class KeyWatch:
    """Collects the changed keys of each entry, and has its keyspace `events`."""

    __slots__ = ("_is_on", "_keys", "_log", "_own_keys", "_owners", "_writer", "events")

    def __init__(self, events: KeyEvents | None, owners: CacheOwners) -> None:
        self.events = events
        self._owners = owners
        self._is_on = False
        self._log = ChangeLog()
        self._keys: dict[bytes, None] = {}
        self._writer = b""
        self._own_keys: dict[bytes, None] = {}  # those that the writer has changed

    def begin_entry(self, databases: Databases) -> None:
        """Have the databases record the changes of the next entry, if any cache needs them."""
        self._is_on = self._owners.are_there()
        if self._is_on:
            databases.set_writer = partial(self.set_writer, databases)
            databases.observe(self._log)
        else:
            databases.ignore(self._log)

    def set_writer(self, databases: Databases, writer: bytes) -> None:
        """Attribute the changes from now on to a client, or with b"" to none."""
        if self._is_on and writer != self._writer:
            self.collect(databases)
            self._send()
            self._writer = writer

    def collect(self, databases: Databases) -> None:
        """Take the keys that have changed since the last call. Caches ignore the database."""
        if not self._is_on:
            return
        for change, key in self._log.take():
            if change == FLUSHED:
                self._keys.clear()
                self._own_keys.clear()
                self._owners.forget(None)
            elif self._writer and change != EXPIRED and key not in databases.feeds.streams:
                self._own_keys[key] = None
            else:
                self._keys[key] = None
        if len(self._keys) + len(self._own_keys) > _COLLECTED_KEYS_MAX:
            self._send()

    def entry_ended(self, databases: Databases) -> None:
        """Invalidate the changed keys."""
        self.collect(databases)
        self._send()
        self._is_on = False

    def _send(self) -> None:
        if self._keys:
            self._owners.forget([*self._keys])
            self._keys = {}
        if self._own_keys:
            self._owners.forget([*self._own_keys], self._writer)
            self._own_keys = {}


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
