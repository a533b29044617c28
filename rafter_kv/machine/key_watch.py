"""Who hears of the changes that a state machine makes: subscribers, and clients with caches."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mypy_extensions import mypyc_attr

from rafter_kv.state.event_sink import EventSink
from rafter_kv.state.key_changes import FLUSHED

if TYPE_CHECKING:
    from rafter_kv.machine.key_events import KeyEvents
    from rafter_kv.state.databases import Databases


@mypyc_attr(allow_interpreted_subclasses=True)
class CacheOwners:
    """The clients with caches on this node. Every replica tells those of its own node."""

    __slots__ = ()

    def are_there(self) -> bool:
        """Tell whether there are any. Asked for each entry."""
        raise NotImplementedError

    def forget(self, keys: list[bytes] | None) -> None:
        """Have them forget keys that have changed; None stands for all keys."""
        raise NotImplementedError


class KeyWatch:
    """Takes the changes of one state machine, and passes them on.

    `events` are for subscribers, who hear of an entry from the replica that proposed it.
    """

    __slots__ = ("_events", "_keys", "_owners")

    def __init__(self, events: KeyEvents | None, owners: CacheOwners) -> None:
        self._events = events
        self._owners = owners
        self._keys: dict[bytes, None] | None = None  # that the entry has changed, for the caches

    def use_events(self, events: KeyEvents | None) -> None:
        """Replace the events, from the next entry on."""
        self._events = events

    def begin_entry(self, databases: Databases, now_ms: int, *, is_proposed_here: bool) -> None:
        """Have the databases report what subscribers and caches need of the next entry."""
        events = self._events if is_proposed_here else None
        sink = None if events is None else EventSink(events.publish, now_ms)
        self._keys = {} if self._owners.are_there() else None
        for keyspace in databases.used():
            keyspace.events = sink
            keyspace.changes = None if self._keys is None else []

    def collect(self, databases: Databases) -> None:
        """Take the keys that have changed since the last call. Caches ignore the database."""
        keys = self._keys
        if keys is None:
            return
        for keyspace in databases.used():
            changes, keyspace.changes = keyspace.changes, []
            for change, key in changes or ():
                if change == FLUSHED:
                    keys.clear()
                    self._owners.forget(None)
                else:
                    keys[key] = None

    def entry_ended(self, databases: Databases) -> None:
        """Invalidate the changed keys."""
        self.collect(databases)
        if self._keys:
            self._owners.forget([*self._keys])
        self._keys = None
