"""A replicated dict with expiry, compare-and-set and watches."""

from __future__ import annotations

import bisect
import logging
import math
from collections.abc import AsyncIterator, Iterator
from dataclasses import dataclass
from typing import Final, Generic, TypeAlias, TypeVar

import rafterd.objects.deadlines as deadlines
from rafter_core.log_event import LogEvent
from rafterd.library.api.errors import GroupError
from rafterd.objects.deadlines import Name, Seconds
from rafterd.objects.errors import HistoryLost, InvalidArgument, UndecodableValue
from rafterd.objects.link import RETRY_SECONDS, Awaited, Blocking, Link, finish
from rafterd.objects.log_time import now
from rafterd.objects.machine import replicated
from rafterd.objects.methods import command, query, timer
from rafterd.objects.shapes import Value, Values

logger = logging.getLogger(f"rafter.{__name__}")

V = TypeVar("V")
_Event: TypeAlias = tuple[str, bytes | None, bool]
"""A key, its new value, and whether it has expired."""
_Position: TypeAlias = tuple[int, float]
"""A revision and its time."""

HISTORY_MAX: Final = 10_000
HISTORY_BYTES_MAX: Final = 16 << 20
"""These two are part of the replicated behavior: changing them needs a new version."""
PAGE_MAX: Final = 2000
PAGE_BYTES_MAX: Final = 1 << 20


def _size(key: str, value: bytes | None) -> int:
    return len(key) + len(value or b"")


class DictState:
    """The replicated class behind `Dict`. Its values are bytes."""

    entries: dict[str, tuple[bytes, float]] = {}
    keys: list[str] = []
    expiring: list[tuple[float, str]] = []
    last_revision: int = 0
    history: dict[int, _Event] = {}
    history_bytes: int = 0
    times: dict[int, float] = {0: 0.0}
    """When each revision was made. A recovery may lose revisions, and use their numbers again."""

    @command
    def set(self, key: Name, value: Value, ttl: Seconds | None = None) -> int:
        """Store a value, and return the revision of the change."""
        self._expire_key(key)
        if key in self.entries:
            deadlines.discard(self.expiring, (self.entries[key][1], key))
        else:
            bisect.insort(self.keys, key)
        self.entries[key] = value, math.inf if ttl is None else now() + ttl
        if ttl is not None:
            self._expire(2)  # keeps up with any rate of writes
            deadlines.add(self.expiring, self.entries[key][1], key)
        self._record(key, value, is_expired=False)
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
        value, deadline = self.entries.get(key, (None, 0.0))
        return value if deadline > now() else None

    @query
    def size(self) -> int:
        return len(self.entries) - deadlines.count_due(self.expiring)

    @query
    def revision(self) -> int:
        return self.last_revision

    @query
    def page(self, prefix: str, start: str) -> tuple[_Position, dict[str, bytes], str | None]:
        """Return the position, some entries from `start` on, and the start of the next page."""
        found: dict[str, bytes] = {}
        first, size = bisect.bisect_left(self.keys, max(prefix, start)), 0
        for count, key in enumerate(self.keys[first : first + PAGE_MAX + 1]):
            if not key.startswith(prefix):
                break
            if count == PAGE_MAX or size >= PAGE_BYTES_MAX:
                return self.position(self.last_revision), found, key
            if (value := self.get(key)) is not None:
                found[key] = value
                size += _size(key, value)
        return self.position(self.last_revision), found, None

    @query(raises=HistoryLost)
    def position(self, revision: int, time: float | None = None) -> _Position:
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
    ) -> tuple[_Position, dict[int, _Event]]:
        """Return a later position if there is one, and the matching changes up to it.

        A replica that has yet to reach `after` returns its own position.
        """
        if after > self.last_revision:
            return self.position(self.last_revision), {}
        self.position(after, time)
        found, size, reached = {}, 0, after
        while reached < min(self.last_revision, after + PAGE_MAX) and size < PAGE_BYTES_MAX:
            reached += 1
            key, value, _ = event = self.history[reached]
            if key.startswith(prefix):
                found[reached] = event
                size += _size(key, value)
        return self.position(reached), found

    def digest(self) -> tuple[int, ...]:
        """Return counters, since hashing a large dict would pause the node."""
        return self.last_revision, len(self.entries), len(self.expiring), self.history_bytes

    @timer
    def _expire(self, count_max: int = deadlines.DUE_MAX) -> None:
        for key in deadlines.take_due(self.expiring, count_max):
            self._remove(key, is_expired=True)

    def _expire_key(self, key: str) -> None:
        if key in self.entries and self.entries[key][1] <= now():
            self._remove(key, is_expired=True)

    def _remove(self, key: str, *, is_expired: bool) -> None:
        deadlines.discard(self.expiring, (self.entries.pop(key)[1], key))
        deadlines.discard(self.keys, key)
        self._record(key, None, is_expired=is_expired)

    def _record(self, key: str, value: bytes | None, *, is_expired: bool) -> None:
        self.last_revision += 1
        self.history[self.last_revision] = key, value, is_expired
        self.times[self.last_revision] = now()
        self.history_bytes += _size(key, value)
        while len(self.history) > HISTORY_MAX or self.history_bytes > HISTORY_BYTES_MAX:
            oldest = self.last_revision - len(self.history)
            del self.times[oldest]
            key, value, _ = self.history.pop(oldest + 1)
            self.history_bytes -= _size(key, value)


@dataclass(frozen=True)
class Change(Generic[V]):
    """One change of a dict. `value` is None if the key was deleted or has expired.

    It is also None if the new value has another type. `undecodable` is then its encoding.
    """

    revision: int
    key: str
    value: V | None
    is_expired: bool = False
    undecodable: bytes | None = None


class Listing(dict[str, V]):
    """The entries of a dict at one `revision`, sorted by key."""

    revision: int
    undecodable: dict[str, bytes]
    """The entries that are left out because they have another type, with their encodings."""


class _Client(Generic[V]):
    def __init__(self, link: Link, values: type[V]) -> None:
        self.link = link
        self._values = Values(values)

    def _pack(self, value: V | None) -> bytes | None:
        return None if value is None else self._values.pack(value)

    def _unpack(self, key: str, packed: bytes | None) -> V | None:
        return None if packed is None else self._values.unpack(packed, key)

    async def get(self, key: str) -> V | None:
        return self._unpack(key, await self.link.call(DictState.get, key))

    async def set(self, key: str, value: V, ttl: float | None) -> int:
        if value is None:
            raise InvalidArgument("None stands for a missing key: use delete")
        return await self.link.call(DictState.set, key, self._values.pack(value), ttl)

    async def compare_and_set(
        self, key: str, expected: V | None, value: V | None, ttl: float | None
    ) -> bool:
        guess, packed = self._pack(expected), self._pack(value)
        expected = self._unpack(key, guess)
        while (found := await self.link.call(DictState.swap, key, guess, packed, ttl)) != guess:
            if guess is None or self._unpack(key, found) != expected:
                return False
            guess = found  # an equal value in another encoding, such as a reordered dict
        return True

    async def items(self, prefix: str) -> Listing[V]:
        """Read the pages, then the changes that were made between the first and the last."""
        found: dict[str, bytes | None] = {}
        positions: list[_Position] = []
        start: str | None = ""
        while start is not None:
            position, entries, start = await self.link.call(DictState.page, prefix, start)
            positions.append(position)
            found |= entries
        after, revision = positions[0], positions[-1][0]
        while after[0] < revision:
            after, events = await self.link.call(DictState.changes, prefix, *after)
            await self.link.call(DictState.position, *positions[-1])
            found |= {key: value for at, (key, value, _) in events.items() if at <= revision}
        for position in sorted({*positions} - {positions[-1]}):  # no recovery has come between
            await self.link.call(DictState.position, *position)
        listing: Listing[V] = Listing()
        listing.revision, listing.undecodable = revision, {}
        for key in sorted(found):
            if (packed := found[key]) is not None:
                try:
                    listing[key] = self._values.unpack(packed, key)
                except UndecodableValue as error:
                    if not listing.undecodable:
                        logger.warning(LogEvent("value not decoded", error=error))
                    listing.undecodable[key] = packed
        return listing

    def _change(self, revision: int, event: _Event) -> Change[V]:
        key, packed, is_expired = event
        try:
            return Change(revision, key, self._unpack(key, packed), is_expired)
        except UndecodableValue as error:
            logger.warning(LogEvent("value not decoded", error=error))
            return Change(revision, key, None, undecodable=packed)

    async def first_position(self, revision: int) -> _Position:
        while True:
            try:
                return await self.link.call(DictState.position, revision)
            except GroupError as error:
                if not self.link.may_pass(error):
                    raise
            await self.link.sleep(RETRY_SECONDS)

    async def next_changes(
        self, prefix: str, after: _Position
    ) -> tuple[_Position, Iterator[Change[V]]]:
        last = after[0]

        def is_later(answer: tuple[_Position, object]) -> bool:
            nonlocal last
            last = answer[0][0]
            return last > after[0]

        question = DictState.changes.encode(prefix, *after)
        answer = await self.link.wait(DictState.changes, question, is_later, math.inf)
        if last < after[0]:  # the replica lags, or a recovery has lost changes
            try:
                await self.link.call(DictState.position, *after)
            except GroupError as error:
                if not self.link.may_pass(error):
                    raise
        reached, events = answer or (after, {})
        return reached, (self._change(*each) for each in events.items())


class Dict(Generic[V]):
    """A dict from strings to `values`, in a group that was opened with `Dict.machine`.

    All calls are linearizable, and raise the errors of `propose` and `read` after `timeout`.
    """

    machine = staticmethod(replicated(DictState))

    def __init__(self, group: Awaited, values: type[V], *, timeout: float = 5.0) -> None:
        self._client = _Client(Link(group, timeout, must_block=False), values)

    async def get(self, key: str) -> V | None:
        """Return a key's value, or None."""
        return await self._client.get(key)

    async def set(self, key: str, value: V, *, ttl: float | None = None) -> int:
        """Store a value, for `ttl` seconds or without expiry. Return the change's revision."""
        return await self._client.set(key, value, ttl)

    async def delete(self, key: str) -> bool:
        """Remove a key, and return whether it existed."""
        return await self._client.link.call(DictState.delete, key)

    async def compare_and_set(
        self, key: str, expected: V | None, value: V | None, *, ttl: float | None = None
    ) -> bool:
        """Store `value` if the key has `expected`, and return whether it had. None means absent."""
        return await self._client.compare_and_set(key, expected, value, ttl)

    async def items(self, prefix: str = "") -> Listing[V]:
        """Return the entries whose keys have a prefix, at one revision. May raise HistoryLost."""
        return await self._client.items(prefix)

    async def size(self) -> int:
        """Count the keys."""
        return await self._client.link.call(DictState.size)

    async def revision(self) -> int:
        """Return the revision of the last change."""
        return await self._client.link.call(DictState.revision)

    async def watch(self, prefix: str = "", *, after: int) -> AsyncIterator[Change[V]]:
        """Yield every change after a revision, once and in order, or raise HistoryLost."""
        position = await self._client.first_position(after)
        while True:
            position, changes = await self._client.next_changes(prefix, position)
            for change in changes:
                yield change


class SyncDict(Generic[V]):
    """A `Dict` for the groups of `SyncNode` and `NodeClient`. Its calls block."""

    machine = staticmethod(replicated(DictState))

    def __init__(self, group: Blocking, values: type[V], *, timeout: float = 5.0) -> None:
        self._client = _Client(Link(group, timeout, must_block=True), values)

    def get(self, key: str) -> V | None:
        return finish(self._client.get(key))

    def set(self, key: str, value: V, *, ttl: float | None = None) -> int:
        return finish(self._client.set(key, value, ttl))

    def delete(self, key: str) -> bool:
        return finish(self._client.link.call(DictState.delete, key))

    def compare_and_set(
        self, key: str, expected: V | None, value: V | None, *, ttl: float | None = None
    ) -> bool:
        return finish(self._client.compare_and_set(key, expected, value, ttl))

    def items(self, prefix: str = "") -> Listing[V]:
        return finish(self._client.items(prefix))

    def size(self) -> int:
        return finish(self._client.link.call(DictState.size))

    def revision(self) -> int:
        return finish(self._client.link.call(DictState.revision))

    def watch(self, prefix: str = "", *, after: int) -> Iterator[Change[V]]:
        position = finish(self._client.first_position(after))
        while True:
            position, changes = finish(self._client.next_changes(prefix, position))
            yield from changes
