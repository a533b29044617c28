"""The list of changed keys, for client caches and for the overlays of scripts and transactions."""

from __future__ import annotations

from typing import TypeAlias

from rafter_kv.data.state.key_changes import FLUSHED, HANDED_OVER, SWAPPED, WRITTEN
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys

KeyChange: TypeAlias = tuple[int, bytes]
"""(what happened, key): a kind of WRITTEN, or FLUSHED if any key may have changed."""


class ChangeLog(KeyObserver):
    """Records the changes that clients can see, in order, for each keyspace.

    Until they are taken, it forms a reference cycle with the keyspaces that it observes.
    """

    __slots__ = ("_changes",)

    def __init__(self) -> None:
        super().__init__(WRITTEN | FLUSHED | SWAPPED | HANDED_OVER)
        self._changes: dict[ObservedKeys, list[KeyChange]] = {}

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        if change == HANDED_OVER and keyspace.number:
            return  # all databases report it, and once is enough
        changes = self._changes.get(keyspace)
        if changes is None:
            changes = self._changes[keyspace] = []
        changes.append((change if change & WRITTEN else FLUSHED, key))

    def of(self, keyspace: ObservedKeys) -> list[KeyChange]:
        """Return the changes of one keyspace."""
        return self._changes.get(keyspace) or []

    def clear(self) -> None:
        """Forget all changes."""
        self._changes.clear()

    def take(self) -> list[KeyChange]:
        """Return the changes of one database after the other, and forget them."""
        taken: list[KeyChange] = []
        if self._changes:
            for keyspace in sorted(self._changes, key=_number_of):
                taken += self._changes.pop(keyspace)
        return taken


def _number_of(keyspace: ObservedKeys) -> int:
    return keyspace.number
