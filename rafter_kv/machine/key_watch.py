"""Who hears of the changes that a state machine makes: subscribers, and clients with caches."""

from __future__ import annotations

from typing import TYPE_CHECKING

from mypy_extensions import mypyc_attr

from rafter_kv.state.key_changes import FLUSHED

if TYPE_CHECKING:
    from rafter_kv.machine.key_events import KeyEvents
    from rafter_kv.results import Arguments
    from rafter_kv.state.databases import Databases
    from rafter_kv.state.key_changes import KeyChange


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

    __slots__ = ("_events", "_is_proposed_here", "_keys", "_owners")

    def __init__(self, events: KeyEvents | None, owners: CacheOwners) -> None:
        self._events = events
        self._owners = owners
        self._is_proposed_here = False
        self._keys: dict[bytes, None] | None = None  # that the entry has changed, for the caches

    def use_events(self, events: KeyEvents | None) -> None:
        """Replace the events. An entry may be in progress."""
        self._events = events
        self._is_proposed_here = self._is_proposed_here and events is not None

    def begin_entry(self, *, is_proposed_here: bool) -> bool:
        """Tell whether anybody wants to hear of the changes of the next entry."""
        self._is_proposed_here = is_proposed_here and self._events is not None
        self._keys = {} if self._owners.are_there() else None
        return self._is_proposed_here or self._keys is not None

    def command_ended(self, command: Arguments, databases: Databases) -> None:
        """Take the changes since the last call, which `command` made."""
        for number, keyspace in databases.numbered():
            changes = keyspace.changes
            if changes:
                self._take(command, number, changes)
                changes.clear()

    def entry_ended(self) -> None:
        """Have the changed keys forgotten."""
        if self._keys:
            self._owners.forget([*self._keys])
        self._keys = None

    def _take(self, command: Arguments, database: int, changes: list[KeyChange]) -> None:
        if self._is_proposed_here:
            assert self._events is not None, "see begin_entry"
            self._events.tell(command, database, changes)
        keys = self._keys
        if keys is not None:
            # As in Redis, caches do not tell databases apart.
            for change, key in changes:
                if change == FLUSHED:
                    keys.clear()
                    self._owners.forget(None)
                else:
                    keys[key] = None
