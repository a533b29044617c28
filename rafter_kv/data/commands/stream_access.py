"""Key access and reply helpers for the stream commands."""

from collections.abc import Iterator
from itertools import islice
from typing import Any

from rafter_core.features import GROUP_LAG_LEVEL, STREAM_OPTIONS_LEVEL
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.commands.arguments import INTEGER_MAX
from rafter_kv.data.commands.long_replies import is_long, long_reply
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.consumer_group import Consumer, ConsumerGroup
from rafter_kv.data.values.entry_table import Entries, EntryTable
from rafter_kv.data.values.id_table import ID_MAX, IdTable
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import PAGE_VALUES, WRONG_TYPE, CommandError, Result, printable


def _as_stream(value: Value | None) -> Stream | None:
    if value is None or isinstance(value, Stream):
        return value
    raise CommandError(WRONG_TYPE)


def read_stream(keyspace: KeySpace, key: bytes, now_ms: int) -> Stream | None:
    """Return the stream of a key, for reading. Raises CommandError if it is something else."""
    return _as_stream(keyspace.read(key, now_ms))


def take_stream(keyspace: KeySpace, key: bytes, now_ms: int) -> Stream | None:
    """Return the stream of a key, to be changed. Raises CommandError if it is something else."""
    return _as_stream(keyspace.take(key, now_ms))


def take_group(
    keyspace: KeySpace, key: bytes, name: bytes, now_ms: int
) -> tuple[Stream, ConsumerGroup]:
    """Return a stream and a group of it, to be changed. Raises CommandError without them."""
    stream = take_stream(keyspace, key, now_ms)
    group = None if stream is None else stream.own_group(name)
    if stream is None or group is None:
        raise CommandError(no_group(key, name))
    return stream, group


def meet_consumer(
    keyspace: KeySpace, key: bytes, group: ConsumerGroup, name: bytes, now_ms: int
) -> Consumer:
    """Return the consumer that asks for entries. Creating it is a keyspace event."""
    if keyspace.events is not None and group.consumer(name) is None:
        keyspace.notify(b"xgroup-createconsumer", key)
    return group.meet(name, now_ms)


def no_group(key: bytes, name: bytes) -> str:
    """Return Redis's error for a missing stream or group."""
    return f"-NOGROUP No such key '{printable(key)}' or consumer group '{printable(name)}'"


def has_new_options(keyspace: KeySpace) -> bool:
    """Return whether the options of Redis 8 apply. Older log entries must refuse them again."""
    return entry_level(keyspace) >= STREAM_OPTIONS_LEVEL


def counts_missed(keyspace: KeySpace) -> bool:
    """Return whether `entries-read` and `lag` follow Redis 8. Older log entries follow 7.0."""
    return entry_level(keyspace) >= GROUP_LAG_LEVEL


def one_more(keyspace: KeySpace, deliveries: int) -> int:
    """Count a delivery. The count of XNACK FATAL is the highest, and stays."""
    return deliveries if deliveries >= INTEGER_MAX and has_new_options(keyspace) else deliveries + 1


def entry_reply(entry_id: int, fields: list[bytes]) -> list[Any]:
    """Return an entry as replies show it: its ID, and names and values in turn."""
    return [id_text(entry_id), fields]


def entry_replies(entries: Entries) -> list[Result]:
    """Format the result of `EntryTable.between` as a reply."""
    ids, fields = entries
    return [entry_reply(ids[at], fields[at]) for at in range(len(ids))]


def range_reply(
    stream: Stream, first: int, last: int, count: int = 0, is_backwards: bool = False
) -> Result:
    """Return the entries from one ID to another, up to `count` unless that is 0.

    A long array is read from the stream as it is now.
    """
    entries = stream.entries
    found = entries.count_between(first, last, min(count or PAGE_VALUES + 1, PAGE_VALUES + 1))
    if not found:
        return []
    if found <= PAGE_VALUES and not is_long(stream, found):
        if is_backwards:
            return entry_replies(entries.between_backwards(first, last, found))
        return entry_replies(entries.between(first, last, found))
    every = _all_between(entries, first, last, is_backwards)
    return long_reply(stream, "", count or len(stream), islice(every, count) if count else every)


def pages(
    ids: IdTable | EntryTable, first: int, count: int
) -> Iterator[tuple[list[int], list[Any]]]:
    """Yield the IDs from `first` on with their values, `count` of them or all if that is 0.

    The caller may modify entries between pages.
    """
    left = count or len(ids)
    while left:
        page = ids.between(first, ID_MAX, min(left, CHANGES_PER_PAGE))
        if not page[0]:
            return
        first = page[0][-1] + 1
        left -= len(page[0])
        yield page


def _all_between(
    entries: EntryTable, first: int, last: int, is_backwards: bool
) -> Iterator[Result]:
    """Yield the replies for all entries from one ID to another, a page at a time."""
    while True:
        if is_backwards:
            ids, values = entries.between_backwards(first, last, CHANGES_PER_PAGE)
        else:
            ids, values = entries.between(first, last, CHANGES_PER_PAGE)
        yield from entry_replies((ids, values))
        if len(ids) < CHANGES_PER_PAGE:
            return
        if is_backwards:
            last = ids[-1] - 1
        else:
            first = ids[-1] + 1
