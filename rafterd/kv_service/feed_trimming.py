"""Trims the streams of change feeds to their MAXBYTES, and before they take the memory of keys.

A feed with NOEVICT is trimmed only to its MAXBYTES, and of what was read beyond the default MAXLEN.

Each replica judges by the memory of its own node. It does no harm if several send a TRIM, or if one
arrives late: it names the feed's token and the first ID to keep.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from rafter_kv.data.commands.feeds import TRIM, first_unread
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.growth_rules import UNLIMITED
from rafter_kv.data.machine.steps import TOGETHER
from rafter_kv.data.state.databases import Databases, with_database
from rafter_kv.data.state.feed_set import Feed
from rafter_kv.data.values.entry_table import EntryTable
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.transaction_lanes import StepResults, TransactionLanes
from rafterd.kv_service.leader.kv_group import KvService
from rafterd.kv_service.router.lanes import NO_CLIENT

TRIM_PERCENT: Final = 90
"""Streams grow until a node uses this share of its limit. Eviction begins above it."""
RESERVED_PARTS: Final = 16
"""All feeds without a TTL together may always use one such part of the limit."""
TEMPORARY_PARTS: Final = 128
"""The same for those with a TTL."""
RESERVED_BYTES_MIN: Final = 64 << 10
OVERGROWN_PERCENT: Final = 105
"""Writes such as EXPIRE are allowed at the limit, but add entries. Unread ones stop them here."""


class FeedTrimming:
    """Serves the replicas of one shard, on its loop."""

    def __init__(self, lanes: TransactionLanes, services: Mapping[int, KvService]) -> None:
        self._lanes = lanes
        self._services = services
        self._homes: set[int] = set()
        self._limit_bytes = 0
        # By token: the size to which a stream may grow, and whether a TRIM is in flight.
        self._allowed: dict[int, int] = {}
        self._trimming: set[int] = set()

    def housekeep(self) -> None:
        """Find the streams in sleeping groups, and forget deleted ones. Call it once a second."""
        self._homes.clear()
        for group in self._services:
            self.notice(group)

    def notice(self, group: int) -> None:
        """Record whether a group has the stream of a feed, before its memory is measured."""
        service = self._services.get(group)
        if service is None:
            return
        if any(feed.is_home for feed in service.machine.databases.feeds.feeds):
            self._homes.add(group)

    def trimmable_bytes(self, limit_bytes: int) -> int:
        """Return what the streams hold beyond their shares of a limit, even mid-entry."""
        size_bytes = 0
        for group in self._homes & self._services.keys():
            databases = self._services[group].machine.databases
            for feed in databases.feeds.feeds:
                stream = databases.find(feed.database).table.get_object(feed.stream)
                if _gives_way(feed) and isinstance(stream, Stream) and len(stream) > 1:
                    newest = stream.entries.chunks[-1]
                    reserved_bytes = _reserved_bytes(feed, databases.feeds.feeds, limit_bytes)
                    kept_bytes = max(reserved_bytes, newest.size_at(len(newest) - 1))
                    size_bytes += max(0, stream.entries.memory_bytes - kept_bytes)
        return size_bytes

    def noevict_bytes(self) -> int:
        """Return what the streams of feeds with NOEVICT hold, even mid-entry."""
        size_bytes = 0
        for group in self._homes & self._services.keys():
            databases = self._services[group].machine.databases
            for feed in databases.feeds.feeds:
                if feed.is_home and feed.definition.is_noevict:
                    stream = databases.find(feed.database).table.get_object(feed.stream)
                    size_bytes += stream.memory_bytes if isinstance(stream, Stream) else 0
        return size_bytes

    def follow_memory(self, used_bytes: int, limit_bytes: int) -> None:
        """Divide the memory that is left, just after it was measured. A limit of 0 is none."""
        spare_bytes = limit_bytes * TRIM_PERCENT // 100 - used_bytes
        self._limit_bytes, self._allowed = limit_bytes, {}
        is_far_over = 0 < limit_bytes * OVERGROWN_PERCENT // 100 <= used_bytes
        for group in sorted(self._homes & self._services.keys()):
            databases = self._services[group].machine.databases
            for feed in databases.feeds.feeds:
                feed.is_overgrown = is_far_over and self._surplus(group, feed) > 0
                if _gives_way(feed) and limit_bytes:
                    # Keys and other streams grow too, until the next measurement.
                    change_bytes = min(spare_bytes, spare_bytes // 2)
                    self._allowed[feed.token] = stream_bytes(databases, feed) + change_bytes
            self.poll(group)

    def poll(self, group: int) -> None:
        """Trim the streams of a group that are too large. A leader calls it after each entry."""
        service = self._services.get(group)
        if service is None or service.machine.is_mid_entry or service.replica.is_installing:
            return
        databases = service.machine.databases
        for feed in databases.feeds.feeds:
            if feed.is_home and feed.token not in self._trimming:
                kept = max(self._first_kept(databases, feed), self._end_of_read(group, feed))
                if kept:
                    self._trim(group, feed, kept)

    def _surplus(self, group: int, feed: Feed) -> int:
        """Return how many entries a feed has kept beyond its MAXLEN, even mid-entry."""
        machine = self._services[group].machine
        if not (feed.is_home and feed.definition.keeps_unread(machine.feature_level())):
            return 0
        stream = machine.databases.find(feed.database).table.get_object(feed.stream)
        return len(stream) - feed.definition.maxlen if isinstance(stream, Stream) else 0

    def _end_of_read(self, group: int, feed: Feed) -> int:
        """Return the ID below which whole chunks of that surplus were read, or 0 for none."""
        surplus, end = self._surplus(group, feed), 0
        if surplus <= feed.definition.maxlen // 8:  # or a TRIM would follow most log entries
            return 0
        stream = self._services[group].machine.databases.find(feed.database).look_at(feed.stream, 0)
        assert isinstance(stream, Stream), "it has a surplus"
        unread_id = first_unread(stream)
        for chunk in stream.entries.chunks:
            surplus -= len(chunk)
            if surplus < 0 or chunk.id_at(-1) >= unread_id:
                break
            end = chunk.id_at(-1) + 1
        return end

    def _first_kept(self, databases: Databases, feed: Feed) -> int:
        """Return the ID below which entries must go, or 0 for none."""
        size_bytes, own_bytes = stream_bytes(databases, feed), feed.definition.maxbytes or UNLIMITED
        allowed_bytes = self._allowed.get(feed.token, UNLIMITED) if _gives_way(feed) else UNLIMITED
        if size_bytes <= min(own_bytes, allowed_bytes):
            return 0
        reserved_bytes = _reserved_bytes(feed, databases.feeds.feeds, self._limit_bytes)
        if size_bytes <= min(own_bytes, reserved_bytes):
            return 0
        stream = databases.find(feed.database).look_at(feed.stream, 0)
        if not isinstance(stream, Stream):
            return 0
        entries = stream.entries
        entries_bytes = entries.memory_bytes
        allowed_bytes -= size_bytes - entries_bytes  # trimming does not free consumer groups
        bytes_max = min(own_bytes, max(allowed_bytes, reserved_bytes))
        if entries_bytes <= bytes_max or len(entries) < 2:
            return 0
        # An eighth more, or each log entry would be followed by a TRIM.
        return _id_after(entries, entries_bytes - bytes_max + bytes_max // 8)

    def _trim(self, group: int, feed: Feed, first_id: int) -> None:
        lane = self._lanes.take()
        if not lane:
            return

        def ended(_group: int, _results: list[Result]) -> None:
            self._lanes.give_back(lane)
            self._trimming.remove(feed.token)

        self._trimming.add(feed.token)
        trim = [TRIM, feed.stream, b"%d" % feed.token, id_text(first_id)]
        commands = [[TOGETHER], with_database(feed.database, trim)]
        self._lanes.submit(lane, group, commands, StepResults(NO_CLIENT, group, 2, ended))


def _gives_way(feed: Feed) -> bool:
    """Return whether this group has the feed's stream, and may trim it for lack of memory."""
    return feed.is_home and not feed.definition.is_noevict


def _reserved_bytes(feed: Feed, feeds: list[Feed], limit_bytes: int) -> int:
    is_temporary = feed.definition.ttl_seconds > 0
    count = len([each for each in feeds if (each.definition.ttl_seconds > 0) == is_temporary])
    parts = TEMPORARY_PARTS if is_temporary else RESERVED_PARTS
    return max(RESERVED_BYTES_MIN, limit_bytes // (parts * count))


def all_reserved_bytes(limit_bytes: int) -> int:
    """Return the part of a limit that the streams of all feeds together may keep."""
    return limit_bytes // RESERVED_PARTS + limit_bytes // TEMPORARY_PARTS


def stream_bytes(databases: Databases, feed: Feed) -> int:
    """Return the memory of a feed's stream in one group."""
    return databases.find(feed.database).bytes_of(feed.stream, 0) or 0


def _id_after(entries: EntryTable, size_bytes: int) -> int:
    """Return an ID that follows the oldest entries of this size. The newest always stays."""
    for chunk in entries.chunks:
        if chunk.memory_bytes < size_bytes:
            size_bytes -= chunk.memory_bytes
            continue
        nominal_bytes = size_bytes * chunk.size_bytes // chunk.memory_bytes
        for at in range(len(chunk)):
            nominal_bytes -= chunk.size_at(at)
            if nominal_bytes <= 0:
                return min(chunk.id_at(at) + 1, entries.last_id)
    return entries.last_id
