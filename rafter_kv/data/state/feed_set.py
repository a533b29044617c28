"""The change feeds of one group. Replicated state; see docs/internals/feeds.md."""

from __future__ import annotations

from collections import deque
from collections.abc import Iterable, Iterator
from typing import Any, Final, TypeAlias

from rafter_kv.data.algorithms.patterns import compile_pattern, literal_prefix
from rafter_kv.data.state.feed_definition import FeedDefinition, unpack_definition
from rafter_kv.data.types.registry import events_of
from rafter_kv.slot_table import SlotTable, unpack_table
from rafter_kv.slots import slot_of

Change: TypeAlias = tuple[int, int, bytes, bytes, bytes, bytes]
"""The group where it happened, its number there, the event, the key, and an optional field."""

FEEDS_MAX: Final = 64
OUTBOX_BYTES_MAX: Final = 32 << 20
"""While an outbox is this large, its leader refuses matching writes."""
_CHANGE_BYTES: Final = 200
_RECORD_BYTES: Final = 256 << 10
_NUMBER_BITS: Final = 18
_HEAD: Final = 0
_FEED: Final = 1
_CHANGES: Final = 2


def size_of(change: Change) -> int:
    """Return about how much memory a change takes."""
    return _CHANGE_BYTES + len(change[3]) + len(change[5])


def in_pages(changes: Iterable[Change], bytes_max: int) -> Iterator[list[Change]]:
    """Divide changes into lists of about `bytes_max`."""
    page: list[Change] = []
    size_bytes = 0
    for change in changes:
        page.append(change)
        size_bytes += size_of(change)
        if size_bytes >= bytes_max:
            yield page
            page, size_bytes = [], 0
    if page:
        yield page


class Feed:
    """One feed in one group. `token` tells it from earlier feeds with the same stream."""

    def __init__(self, definition: FeedDefinition, token: int) -> None:
        self.definition = definition
        self.token = token
        self.database = definition.database
        self.stream = definition.stream
        self.has_values = definition.has_values
        self.events = events_of(definition.classes)
        pattern = definition.pattern
        self._prefix = literal_prefix(pattern)
        self._matcher = None if pattern == self._prefix + b"*" else compile_pattern(pattern)
        self.outbox: deque[Change] = deque()
        self.outbox_bytes = 0
        self.is_blocked = False
        """Not replicated: whether the leader refuses changes until the outbox moves again."""
        self.is_overgrown = False
        """Not replicated: whether it refuses them until unread entries or keys free memory."""
        self.is_home = False
        """Whether this group owns the stream. The following fields count only there."""
        self.sequence = 0
        self.last_id = 0
        self.renewed_ms = 0
        self.appended: dict[int, int] = {}
        """By group, the number of its last change in the stream."""

    @property
    def is_full(self) -> bool:
        """Whether the outbox has reached its limit."""
        return self.outbox_bytes >= OUTBOX_BYTES_MAX

    @property
    def refuses_writes(self) -> bool:
        """Whether the leader refuses matching writes."""
        return self.is_blocked or self.is_overgrown or self.is_full

    def matches(self, key: bytes) -> bool:
        """Return whether the pattern matches a key."""
        return key.startswith(self._prefix) and (self._matcher is None or bool(self._matcher(key)))

    def push(self, change: Change) -> None:
        """Add a change to the outbox."""
        self.outbox.append(change)
        self.outbox_bytes += size_of(change)

    def pop(self) -> Change:
        """Remove the oldest change from the outbox."""
        change = self.outbox.popleft()
        self.outbox_bytes -= size_of(change)
        self.is_blocked = False
        return change

    def next_entry(self) -> list[bytes] | None:
        """Turn the oldest change into the fields of a stream entry; None if it is a duplicate."""
        group, number, event, key, name, value = self.pop()
        if number <= self.appended.get(group, 0):
            return None
        self.appended[group] = number
        self.sequence += 1
        fields = [b"event", event, b"key", key, b"sequence", b"%d" % self.sequence]
        return [*fields, name, value] if name else fields

    def absorb(self, other: Feed) -> None:
        """Add the outbox of the same feed in another group after this one's."""
        self.outbox += other.outbox
        self.outbox_bytes += other.outbox_bytes

    def records(self) -> Iterator[list[Any]]:
        """Return the current state as lists for msgpack. Later changes do not affect them."""
        home = self.sequence, hex(self.last_id), self.renewed_ms, sorted(self.appended.items())
        head = [_FEED, self.definition.pack(), self.token, self.is_home, *home]
        return _records(head, [*self.outbox])


def _records(head: list[Any], changes: list[Change]) -> Iterator[list[Any]]:
    yield head
    for page in in_pages(changes, _RECORD_BYTES):
        yield [_CHANGES, page]


class FeedSet:
    """The feeds of all databases. Every group that owns slots has all of them."""

    def __init__(self) -> None:
        self.feeds: list[Feed] = []
        self.streams: set[bytes] = set()
        self.incoming: list[Feed] = []
        """The feeds of a migration's source, until the handover."""
        self.is_due = False
        """Whether there may be changes to append. Each log entry sets it."""
        self._group = 0
        self._table = b""
        self._number = 0
        self._restored_count = 0

    @property
    def used_bytes(self) -> int:
        """The size of the outboxes."""
        return sum([feed.outbox_bytes for feed in self.feeds])

    def find(self, database: int, stream: bytes) -> Feed | None:
        """Return the feed that appends to a key."""
        if stream in self.streams:
            for feed in self.feeds:
                if feed.stream == stream and feed.database == database:
                    return feed
        return None

    def add(self, feed: Feed, group: int, table: SlotTable) -> None:
        """Start a feed. `group` is the number of this group."""
        self.feeds.append(feed)
        self.use_table(group, table)

    def remove(self, feed: Feed) -> None:
        """End a feed."""
        self.feeds.remove(feed)
        self.streams = {each.stream for each in self.feeds}

    def advance_clock(self, now_ms: int) -> None:
        """Derive the numbers of changes from the time, so that they grow even after a lost log."""
        self._number = max(self._number, now_ms << _NUMBER_BITS)

    def record(self, feed: Feed, event: bytes, key: bytes, name: bytes, value: bytes) -> None:
        """Put a change of this group into an outbox."""
        self._number += 1
        feed.push((self._group, self._number, event, key, name, value))
        self.is_due = self.is_due or feed.is_home

    def record_database(self, database: int | None, event: bytes) -> None:
        """Record a change of all keys that this group has in a database, or in all databases."""
        for feed in self.feeds:
            if database in (None, feed.database):
                ranges = unpack_table(self._table).ranges_of(self._group)
                slots = b",".join([b"%d-%d" % (each.first, each.last) for each in ranges])
                self.record(feed, event, b"", b"slots", slots)

    # Slot migration ---------------------------------------------------------------------------

    def use_table(self, group: int, table: SlotTable) -> None:
        """Follow a slot table, and take over the `incoming` feeds."""
        self._group, self._table = group, table.pack()
        incoming, self.incoming = self.incoming, []
        for feed in incoming:
            own = self.find(feed.database, feed.stream)
            # The home's outbox has the older changes of each group, so it comes first.
            if own is None:
                self.feeds.append(feed)
            elif not feed.is_home:
                own.absorb(feed)
            elif table.group_by_slot[slot_of(feed.stream)] == group:
                feed.absorb(own)
                self.feeds[self.feeds.index(own)] = feed
        if group not in table.groups:
            self.feeds = []
        self.streams = {feed.stream for feed in self.feeds}
        for feed in self.feeds:
            was_home, feed.is_home = (
                feed.is_home,
                table.group_by_slot[slot_of(feed.stream)] == group,
            )
            if was_home and not feed.is_home:
                feed.outbox, feed.outbox_bytes, feed.is_overgrown = deque(), 0, False

    # Snapshots --------------------------------------------------------------------------------

    def records(self) -> list[Iterator[list[Any]]]:
        """Return the current state as runs of lists for msgpack; none if it never had a feed."""
        if not (self._number or self.feeds or self.incoming):
            return []
        place = (self._group, self._table) if self.feeds else (0, b"")
        head = [_HEAD, *place, self._number]
        feeds = [feed.records() for feed in self.feeds + self.incoming]
        return [iter([[*head, len(self.feeds)]]), *feeds]

    def restore(self, record: list[Any]) -> None:
        """Take the next record of a snapshot or migration. Raises ValueError or TypeError."""
        kind, *fields = record
        if kind == _HEAD:
            self._group, self._table, self._number, self._restored_count = fields
        elif kind == _FEED:
            feed = Feed(unpack_definition(fields[0]), fields[1])
            feed.is_home, feed.sequence, last_id, feed.renewed_ms, appended = fields[2:]
            feed.last_id, feed.appended = int(last_id, 16), dict(appended)
            if self._restored_count:
                self._restored_count -= 1
                self.feeds.append(feed)
                self.streams.add(feed.stream)
            else:
                self.incoming.append(feed)
        elif kind == _CHANGES and (self.incoming or self.feeds):
            for change in fields[0]:
                (self.incoming or self.feeds)[-1].push(tuple(change))
        else:
            raise ValueError(f"{kind!r} is no part of a feed")
