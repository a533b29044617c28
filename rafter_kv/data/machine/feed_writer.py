"""Records the keyspace events of one log entry in change feeds, and appends them to the streams."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Final

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.state.databases import Databases
from rafter_kv.data.state.feed_set import Feed
from rafter_kv.data.state.key_changes import COMMAND
from rafter_kv.data.values.id_table import ID_MAX, SEQUENCE_BITS
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.stream import Stream

COPIED_BYTES_MAX: Final = 32 << 20
"""The values that one entry may record for commands such as APPEND, which do not contain them."""
_WITH_VALUE: Final = frozenset(
    b"""set append incrby incrbyfloat pfadd setbit setrange copy_to move_to rename_to
    restore""".split()
)
_FREE_IDS_MIN: Final = 1 << 32
_ANY_LENGTH: Final = 1 << 60


def can_append(databases: Databases, feed: Feed, now_ms: int) -> bool:
    """Return whether a feed has changes for a stream here, and its key can take them."""
    if not (feed.is_home and feed.outbox):
        return False
    value = databases.find(feed.database).look_at(feed.stream, now_ms)
    return value is None or (isinstance(value, Stream) and ID_MAX - value.last_id > _FREE_IDS_MIN)


class FeedWriter:
    """Serves one entry, whose time is `now_ms` for the group and `wall_ms` for clients.

    See `Payload` for `paused` and `resumed`; `publish` also gets events.
    """

    def __init__(
        self,
        databases: Databases,
        now_ms: int,
        wall_ms: int,
        paused: Sequence[bytes],
        resumed: Sequence[bytes],
        publish: Callable[[int, bytes, bytes], None] | None,
    ) -> None:
        self._databases = databases
        self._feeds = databases.feeds
        self._now_ms = now_ms
        self._wall_ms = wall_ms
        self._paused = paused
        self._resumed = resumed
        self._publish = publish
        self._copied_bytes = 0
        self._feeds.advance_clock(now_ms)
        self._feeds.is_due = True

    def record(self, database: int, event: bytes, key: bytes) -> None:
        """Take a keyspace event."""
        feeds = self._feeds
        if self._publish is not None:
            self._publish(database, event, key)
        if feeds.find(database, key) is not None:
            feeds.is_due = True  # the key may take entries again
            return
        for feed in feeds.feeds:
            if feed.database == database and event in feed.events and feed.matches(key):
                name = value = b""
                if feed.has_values and event in _WITH_VALUE:
                    name, value = self._value_field(database, event, key)
                feeds.record(feed, event, key, name, value)

    def _value_field(self, database: int, event: bytes, key: bytes) -> tuple[bytes, bytes]:
        keyspace = self._databases.open(database)
        value: object = keyspace.table.get(key)
        if value is None and keyspace.events is not None:
            value = keyspace.events.expired_value
        if not isinstance(value, (bytes, LongString)):
            return b"", b""
        if event != b"set":
            if self._copied_bytes + len(value) > COPIED_BYTES_MAX:
                return b"omitted", b"%d" % len(value)
            self._copied_bytes += len(value)
        return b"value", value if isinstance(value, bytes) else value.whole()

    def resume(self) -> None:
        """End the pauses for the transactions that the entry has finished."""
        if self._resumed:
            self._paused = [stream for stream in self._paused if stream not in self._resumed]
            self._feeds.is_due = True

    def append_some(self) -> bool:
        """Append one slice of each outbox to its stream; return whether that was all."""
        is_left = False
        for feed in self._feeds.feeds:
            if feed.stream not in self._paused and can_append(self._databases, feed, self._now_ms):
                self._append(feed)
                is_left = is_left or bool(feed.outbox)
        self._feeds.is_due = is_left
        return not is_left

    def _append(self, feed: Feed) -> None:
        keyspace, key, now_ms = self._databases.open(feed.database), feed.stream, self._now_ms
        # A migration repeats the writes to a large stream at its target, one command at a time.
        is_observed = keyspace.is_observed(COMMAND)
        keeps_unread = feed.definition.keeps_unread(self._databases.level)
        maxlen, stream = _ANY_LENGTH if keeps_unread else feed.definition.maxlen, None
        for _ in range(1 if is_observed else min(len(feed.outbox), 2 * STEPS_PER_SLICE)):
            fields = feed.next_entry()
            if fields is None:
                continue
            if stream is None:
                found = keyspace.look_at(key, now_ms)
                last_id = found.last_id if isinstance(found, Stream) else 0
                feed.last_id = max(feed.last_id, last_id, (self._wall_ms << SEQUENCE_BITS) - 1)
                if is_observed:
                    options = b"MAXLEN", b"%d" % maxlen, id_text(feed.last_id + 1)
                    keyspace.note_command([b"XADD", key, *options, *fields], now_ms)
                found = keyspace.take(key, now_ms)
                stream = found if isinstance(found, Stream) else Stream()
            feed.last_id += 1
            stream.append(feed.last_id, fields)
        if stream is not None:
            if len(stream) > maxlen:
                removed = stream.entries.trim(maxlen, ID_MAX + 1, 0, True)
                if len(removed) > STEPS_PER_SLICE:
                    keyspace.lazy_free(removed)
            keyspace.changed(key, stream, b"xadd")
