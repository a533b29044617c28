"""The keys that changed recently, by which a leader validates cross-group reads. Not replicated."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.state.key_changes import FLUSHED, SWAPPED, WRITTEN
from rafter_kv.data.state.observed_keys import KeyObserver, ObservedKeys

GENERATION_BYTES: Final = 1 << 20
"""A journal has two generations of this size. Versions from before them count as changed."""
_ENTRY_BYTES: Final = 64


class ChangeJournal(KeyObserver):
    """Numbers the changes of one keyspace. `name` is unique among journals."""

    __slots__ = ("_begin", "_bytes", "_count", "_newer", "_older", "_oldest", "_used", "name")

    def __init__(self, name: bytes) -> None:
        super().__init__(WRITTEN | FLUSHED | SWAPPED)
        self.name = name
        self._newer: dict[bytes, int] = {}
        self._older: dict[bytes, int] = {}
        self._count = self._bytes = 0
        # The versions at which the two generations began, and the last one that a reader got.
        self._oldest = self._begin = self._used = 0

    def notice(self, keyspace: ObservedKeys, change: int, key: bytes, _event: bytes, /) -> None:
        """End if all keys change, or nobody reads: versions of another journal count as changed."""
        if not (change & WRITTEN and self.add(key)):
            keyspace.ignore(self)

    def add(self, key: bytes) -> bool:
        """Record a change. Returns False when no reader can use the journal any more."""
        self._count += 1
        self._newer[key] = self._count
        self._bytes += len(key) + _ENTRY_BYTES
        if self._bytes > GENERATION_BYTES:
            self._older, self._newer, self._bytes = self._newer, {}, 0
            self._oldest, self._begin = self._begin, self._count
        return self._used >= self._oldest

    def version(self) -> int:
        """Return the current version."""
        self._used = self._count
        return self._count

    def changed_positions(self, keys: list[bytes], version: int) -> list[int]:
        """Return the positions of the keys that may have changed since a version."""
        if version == self._count:
            return []
        if version < self._oldest:
            return [*range(len(keys))]
        newer, older = self._newer, self._older
        return [
            at for at, key in enumerate(keys) if (newer.get(key) or older.get(key, 0)) > version
        ]
