"""Version 1 of the replicated dict: keys with expiry, and the history for watches."""

from __future__ import annotations

import math
from typing import Final, TypeAlias

import rafterd.objects.deadlines as deadlines
from rafterd.objects.deadlines import Name, Seconds
from rafterd.objects.errors import HistoryLost
from rafterd.objects.log_time import now
from rafterd.objects.methods import command, query, timer
from rafterd.objects.ordered import Ordered
from rafterd.objects.shapes import Row, Value

Event: TypeAlias = tuple[str, bytes | None, bool]
"""A key, its new value, and whether it has expired."""
Position: TypeAlias = tuple[int, float]
"""A revision and its time."""

HISTORY_MAX: Final = 10_000
HISTORY_BYTES_MAX: Final = 16 << 20
"""These two are part of the replicated behavior: changing them needs a new version."""
PAGE_MAX: Final = 2000
PAGE_BYTES_MAX: Final = 1 << 20


class Entry(Row, frozen=True):
    """A value, and the time at which it expires."""

    value: bytes
    deadline: float


def _size(key: str, value: bytes | None) -> int:
    return len(key) + len(value or b"")


class DictState:
    """The replicated class behind `Dict`, without transactions. Its values are bytes."""

    entries: dict[str, Entry] = {}
    keys: Ordered[str] = Ordered()
    expiring: Ordered[tuple[float, str]] = Ordered()
    last_revision: int = 0
    history: dict[int, Event] = {}
    history_bytes: int = 0
    times: dict[int, float] = {0: 0.0}
    """When each revision was made. A recovery may lose revisions, and use their numbers again."""

    @command
    def set(self, key: Name, value: Value, ttl: Seconds | None = None) -> int:
        """Store a value, and return the revision of the change."""
        self._expire_key(key)
        self._store(key, value, ttl, expirations_max=2)  # keeps up with any rate of writes
        return self.last_revision

    @command
    def delete(self, key: Name) -> bool:
        """Remove a key, and return whether it existed."""
        self._expire_key(key)
        if key not in self.entries:
            return False
        self._remove(key, is_expired=False)
        return True

    @command
    def swap(
        self, key: Name, expected: Value | None, value: Value | None, ttl: Seconds | None = None
    ) -> bytes | None:
        """Return a key's value, and replace or remove it if that is `expected`."""
        found = self.get(key)
        if found == expected:
            if value is None:
                self.delete(key)
            else:
                self.set(key, value, ttl)
        return found

    @query
    def get(self, key: Name) -> bytes | None:
        entry = self.entries.get(key)
        return entry.value if entry is not None and entry.deadline > now() else None

    @query
    def size(self) -> int:
        return len(self.entries) - deadlines.count_due(self.expiring)

    @query
    def revision(self) -> int:
        return self.last_revision

    @query
    def page(self, prefix: str, start: str) -> tuple[Position, dict[str, bytes], str | None]:
        """Return the position, some entries from `start` on, and the start of the next page."""
        found: dict[str, bytes] = {}
        size = 0
        for count, key in enumerate(self.keys.starting_at(max(prefix, start))):
            if not key.startswith(prefix):
                break
            if count == PAGE_MAX or size >= PAGE_BYTES_MAX:
                return self.position(self.last_revision), found, key
            if (value := self.get(key)) is not None:
                found[key] = value
                size += _size(key, value)
        return self.position(self.last_revision), found, None

    @query(raises=HistoryLost)
    def position(self, revision: int, time: float | None = None) -> Position:
        """Return a revision with its time, which must be `time` if that is given."""
        last, oldest = self.last_revision, self.last_revision - len(self.history)
        if revision < oldest:
            raise HistoryLost(
                f"the changes after revision {revision} are gone; {oldest} is the oldest"
            )
        if revision > last:
            raise HistoryLost(f"the dict has revision {last}, not yet {revision}: was it restored?")
        if time not in (None, self.times[revision]):
            raise HistoryLost(f"the dict has lost revision {revision} in a recovery")
        return revision, self.times[revision]

    @query(raises=HistoryLost)
    def changes(
        self, prefix: str, after: int, time: float | None = None
    ) -> tuple[Position, dict[int, Event]]:
        """Return a later position if there is one, and the matching changes up to it.

        That is never within a commit. A replica that has yet to reach `after` returns its own.
        """
        if after > self.last_revision:
            return self.position(self.last_revision), {}
        self.position(after, time)
        found, size, reached = {}, 0, after
        while reached < min(self.last_revision, after + PAGE_MAX) and size < PAGE_BYTES_MAX:
            first, reached = reached + 1, self._end_of_commit(reached + 1)
            for revision in range(first, reached + 1):
                key, value, _ = event = self.history[revision]
                if key.startswith(prefix):
                    found[revision] = event
                    size += _size(key, value)
        return self.position(reached), found

    def digest(self) -> tuple[int, ...]:
        """Return counters, since hashing a large dict would pause the node."""
        return self.last_revision, len(self.entries), len(self.expiring), self.history_bytes

    @timer
    def _expire(self, count_max: int = deadlines.DUE_MAX) -> None:
        for key in deadlines.take_due(self.expiring, count_max):
            self._remove(key, is_expired=True)

    def _end_of_commit(self, revision: int) -> int:
        return revision

    def _store(self, key: str, value: bytes, ttl: float | None, *, expirations_max: int) -> None:
        if (old := self.entries.get(key)) is None:
            self.keys.add(key)
        elif old.deadline < math.inf:
            self.expiring.discard((old.deadline, key))
        self.entries[key] = Entry(value, math.inf if ttl is None else now() + ttl)
        if ttl is not None:
            self._expire(expirations_max)
            deadlines.add(self.expiring, self.entries[key].deadline, key)
        self._record(key, value, is_expired=False)

    def _expire_key(self, key: str) -> None:
        entry = self.entries.get(key)
        if entry is not None and entry.deadline < math.inf and entry.deadline <= now():
            self._remove(key, is_expired=True)

    def _remove(self, key: str, *, is_expired: bool) -> None:
        self.expiring.discard((self.entries.pop(key).deadline, key))
        self.keys.discard(key)
        self._record(key, None, is_expired=is_expired)

    def _record(self, key: str, value: bytes | None, *, is_expired: bool) -> None:
        history = self.history
        revision = self.last_revision = self.last_revision + 1
        history[revision] = key, value, is_expired
        self.times[revision] = now()
        size = self.history_bytes + len(key) + len(value or b"")  # quicker than `_size`
        while len(history) > HISTORY_MAX or size > HISTORY_BYTES_MAX:
            oldest = revision - len(history)
            del self.times[oldest]
            key, value, _ = history.pop(oldest + 1)
            size -= len(key) + len(value or b"")
        self.history_bytes = size
