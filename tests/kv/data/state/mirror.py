"""A copy of a group's keys that only an observer keeps up to date, as an index would."""

from __future__ import annotations

from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.key_changes import CONTENTS, FLUSHED, INSTALLED
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys
from rafter_kv.data.state.snapshots import collection_digest
from rafter_kv.data.values.long_string import LongString
from tests.kv.data.state.kit import stored_values

Copy = dict[bytes, tuple[object, int | None]]


def copy_of(keyspace: KeySpace, keys: set[bytes]) -> Copy:
    """Return the contents and deadlines of those keys that are stored."""
    copy: Copy = {}
    for key in keys:
        value = keyspace.table.get(key)
        if isinstance(value, LongString):
            value = value.whole()
        if value is not None:
            content = value if isinstance(value, bytes) else collection_digest(value, 0)
            copy[key] = content, keyspace.deadline_ms(key)
    return copy


class Mirror(KeyObserver):
    """Reads a key only after it was reported. Attach it while the databases are empty."""

    def __init__(self, databases: Databases, kinds: int = CONTENTS) -> None:
        super().__init__(kinds)
        self._copies: dict[KeySpace, Copy] = {}
        self._stale: dict[KeySpace, set[bytes]] = {}
        databases.observe(self)

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        assert isinstance(keyspace, KeySpace)
        if change in (FLUSHED, INSTALLED):
            self._copies[keyspace] = {}
            self._stale[keyspace] = {*stored_values(keyspace)} if change == INSTALLED else set()
        else:
            self._stale.setdefault(keyspace, set()).add(key)

    def differences(self, databases: Databases) -> list[tuple[int, bytes]]:
        """Catch up, between entries; return database and key of all that differs from the state."""
        found = []
        for number, keyspace in databases.numbered():
            stale, copy = self._stale.pop(keyspace, set()), self._copies.setdefault(keyspace, {})
            for key in stale:
                copy.pop(key, None)
            copy.update(copy_of(keyspace, stale))
            stored = copy_of(keyspace, {*stored_values(keyspace)}) if keyspace.key_count else {}
            found += [(number, key) for key in copy | stored if copy.get(key) != stored.get(key)]
        return found
