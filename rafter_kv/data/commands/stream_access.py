"""Key access and reply helpers for the stream commands."""

from collections.abc import Iterator
from typing import Any, Final

from rafter_core.features import GROUP_LAG_LEVEL, STREAM_OPTIONS_LEVEL
from rafter_kv.costs import CHANGES_PER_PAGE
from rafter_kv.data.commands.arguments import INTEGER_MAX
from rafter_kv.data.commands.long_replies import is_long, paged_reply, reply_in_parts
from rafter_kv.data.commands.stream_ids import halves_text, id_text
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.consumer_group import Consumer, ConsumerGroup
from rafter_kv.data.values.entry_table import EntryTable, Span, count_in
from rafter_kv.data.values.id_table import ID_MAX, IdTable
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import (
    PAGE_BYTES,
    PAGE_VALUES,
    WRONG_TYPE,
    CommandError,
    Result,
    as_pages,
    printable,
)

_PENDING_BYTES: Final = 256
"""What a pending entry takes in a reply, without the name of its consumer."""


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


def entry_replies(spans: list[Span], is_backwards: bool = False) -> list[Result]:
    """Like `entry_reply`, for the result of `EntryTable.spans` or `spans_backwards`."""
    replies: list[Result] = []
    for chunk, begin, end in spans:
        keys = chunk.keys_between(begin, end)
        fields: list[Any] = chunk.fields_between(begin, end)
        for step in range(end - begin):
            at = end - begin - 1 - step if is_backwards else step
            key = keys[at]
            replies.append([halves_text(chunk.ms_of(key), chunk.sequence_of(key)), fields[at]])
    return replies


def range_reply(
    stream: Stream, first: int, last: int, count: int = 0, is_backwards: bool = False
) -> Result:
    """Return the entries from one ID to another, up to `count` unless that is 0.

    A long array is read from the stream as it is now.
    """
    entries = stream.entries
    spans = _spans(entries, first, last, min(count or ID_MAX, PAGE_VALUES + 1), is_backwards)
    found = count_in(spans)
    if found <= PAGE_VALUES and not is_long(stream, found):
        return entry_replies(spans, is_backwards)
    count = count or len(stream)
    return paged_reply(stream, "", count, _range_pages(entries, first, last, count, is_backwards))


def pending_reply(
    stream: Stream, group: ConsumerGroup, count: int, parts: Iterator[list[Any]]
) -> Result:
    """Return a lazy array of up to `count` pending entries, whose number decides its size."""
    array = reply_in_parts("", parts, [stream], stream)
    array.lazy_bytes = count * (_PENDING_BYTES + group.mean_name_bytes)
    return array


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


def _spans(
    entries: EntryTable, first: int, last: int, count: int, is_backwards: bool
) -> list[Span]:
    if is_backwards:
        return entries.spans_backwards(first, last, count)
    return entries.spans(first, last, count)


def _range_pages(
    entries: EntryTable, first: int, last: int, count: int, is_backwards: bool
) -> Iterator[list[Any]]:
    """Yield the pages of `range_reply`. Few entries are read at a time if they may be large."""
    size = PAGE_VALUES // 2 if entries.chunk_bytes_max <= PAGE_BYTES // 4 else CHANGES_PER_PAGE
    while count:
        spans = _spans(entries, first, last, min(count, size), is_backwards)
        if not spans:
            return
        size_bytes = sum([span[0].size_bytes for span in spans])
        yield from as_pages(entry_replies(spans, is_backwards), size_bytes)
        count -= count_in(spans)
        chunk, begin, end = spans[-1]
        if is_backwards:
            last = chunk.id_at(begin) - 1
        else:
            first = chunk.id_at(end - 1) + 1
