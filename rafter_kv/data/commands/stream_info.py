"""XINFO: introspection of streams, consumer groups and consumers."""

from collections.abc import Iterator
from itertools import chain
from typing import Any, Final

from rafter_core.slices import Incremental
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.declare import READ, VARIES, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.stream_access import (
    counts_missed,
    entry_replies,
    pages,
    pending_reply,
    range_reply,
    read_stream,
)
from rafter_kv.data.commands.stream_ids import id_text
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.consumer_group import NEVER, UNKNOWN, Consumer, ConsumerGroup, Pending
from rafter_kv.data.values.id_table import ID_MAX, IdTable
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import (
    MAP,
    NO_SUCH_KEY,
    PAGE_VALUES,
    Arguments,
    CommandError,
    Result,
    array_of,
    printable,
    unfit_subcommand,
)

_COUNT_DEFAULT: Final = 10
_SUBCOMMAND: Final = (2, 2, 1)

command: Final = data_commands(group="stream")


def _stream(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Stream:
    stream = read_stream(keyspace, arguments[2], now_ms)
    if stream is None:
        raise CommandError(NO_SUCH_KEY)
    return stream


@command(b"XINFO|STREAM", -3, READ, "5.0.0", "Returns information about a stream.",
         positions=_SUBCOMMAND,
         differs="Has the fields for `IDMP` and `XNACK` only if these are used.")  # fmt: skip
@incremental
def xinfo_stream(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XINFO STREAM key [FULL [COUNT count]]. Older clients refuse fields that they do not know."""
    stream = _stream(keyspace, arguments, now_ms)
    options = [word.upper() for word in arguments[3:]]
    count = _COUNT_DEFAULT
    if options:
        if options != [b"FULL"] and (len(options) != 3 or options[:2] != [b"FULL", b"COUNT"]):
            return unfit_subcommand("XINFO", arguments[1])
        if len(options) == 3:
            count = require_integer(options[2])
            if count < 0:
                count = _COUNT_DEFAULT
    entries = stream.entries
    chunk_count = len(entries.chunks)
    result: list[Result] = [
        MAP,
        b"length", len(stream),
        b"radix-tree-keys", chunk_count,
        b"radix-tree-nodes", chunk_count + 1,
        b"last-generated-id", id_text(stream.last_id),
        b"max-deleted-entry-id", id_text(stream.max_deleted_id),
        b"entries-added", stream.added_count,
        b"recorded-first-entry-id", id_text(entries.first_id),
    ]  # fmt: skip
    producers = stream.producers
    if producers is not None:
        counts = yield from producers.count_live(now_ms)
        result += [
            b"idmp-duration", producers.duration_seconds,
            b"idmp-maxsize", producers.count_max,
            b"pids-tracked", counts[0],
            b"iids-tracked", counts[1],
            b"iids-added", producers.added_count,
            b"iids-duplicates", producers.duplicate_count,
        ]  # fmt: skip
    if options:
        groups: list[Result] = [
            _group_in_full(keyspace, stream, name, count)
            for name in sorted(stream.groups.members())
        ]
        found = range_reply(stream, 0, ID_MAX, count)
        return _list([*result, b"entries", found, b"groups", _list(["", *groups])])
    first = entry_replies(entries.spans(0, ID_MAX, 1)) or [None]
    last = entry_replies(entries.spans_backwards(0, ID_MAX, 1)) or [None]
    return [
        *result,
        b"groups", len(stream.groups), b"first-entry", first[0], b"last-entry", last[0]
    ]  # fmt: skip


@command(b"XINFO|GROUPS", 3, READ, "5.0.0", "Returns the consumer groups of a stream.",
         "O(N) where N is the number of groups.", positions=_SUBCOMMAND)  # fmt: skip
def xinfo_groups(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XINFO GROUPS key."""
    stream = _stream(keyspace, arguments, now_ms)
    replies: list[Result] = []
    for name in sorted(stream.groups.members()):
        group: ConsumerGroup = stream.groups.get(name)
        replies.append([
            MAP,
            b"name", name,
            b"consumers", len(group.consumers),
            b"pending", len(group.pending),
            *_progress(keyspace, stream, group),
        ])  # fmt: skip
    return replies


@command(b"XINFO|CONSUMERS", 4, READ, "5.0.0", "Returns the consumers of a consumer group.",
         "O(N) where N is the number of consumers.", positions=_SUBCOMMAND,
         tips=VARIES)  # fmt: skip
def xinfo_consumers(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XINFO CONSUMERS key group."""
    stream = _stream(keyspace, arguments, now_ms)
    key, group_name = arguments[2:]
    group = stream.group(group_name)
    if group is None:
        return (
            f"-NOGROUP No such consumer group '{printable(group_name)}' "
            f"for key name '{printable(key)}'"
        )
    replies: list[Result] = []
    for name in sorted(group.consumers.members()):
        consumer: Consumer = group.consumers.get(name)
        active_ms = consumer.active_ms
        replies.append([
            MAP,
            b"name", name,
            b"pending", len(consumer.pending),
            b"idle", max(0, now_ms - consumer.seen_ms),
            b"inactive", NEVER if active_ms == NEVER else max(0, now_ms - active_ms),
        ])  # fmt: skip
    return replies


def _progress(keyspace: KeySpace, stream: Stream, group: ConsumerGroup) -> list[Result]:
    """Return how far a group has read: three fields with their values."""
    read_count, lag = group.read_count, stream.lag_of(group, counts_missed(keyspace))
    return [
        b"last-delivered-id", id_text(group.last_id),
        b"entries-read", None if read_count == UNKNOWN else read_count,
        b"lag", lag,
    ]  # fmt: skip


def _list(marked: list[Result]) -> Result:
    """Return a list with a type tag ("" for an array), whose values may be long arrays."""
    mark, *values = marked
    assert isinstance(mark, str)
    return array_of(mark, values)


def _group_in_full(keyspace: KeySpace, stream: Stream, name: bytes, count: int) -> Result:
    group: ConsumerGroup = stream.groups.get(name)
    consumers: list[Result] = []
    for consumer_name in sorted(group.consumers.members()):
        consumer: Consumer = group.consumers.get(consumer_name)
        found = _pending_replies(stream, group, consumer.pending, count, has_name=False)
        consumers.append(_list([
            MAP,
            b"name", consumer_name,
            b"seen-time", consumer.seen_ms,
            b"active-time", consumer.active_ms,
            b"pel-count", len(consumer.pending),
            b"pending", found,
        ]))  # fmt: skip
    released: list[Result] = []
    if group.released is not None:
        released = [b"nacked-count", len(group.released)]
    return _list([
        MAP,
        b"name", name,
        *_progress(keyspace, stream, group),
        b"pel-count", len(group.pending),
        *released,
        b"pending", _pending_replies(stream, group, group.pending, count, has_name=True),
        b"consumers", _list(["", *consumers]),
    ])  # fmt: skip


def _pending_replies(
    stream: Stream, group: ConsumerGroup, ids: IdTable, count: int, has_name: bool
) -> Result:
    """Return the first pending entries among `ids`: ID, consumer if wanted, time, deliveries."""
    parts = _pending_in_parts(ids, count, has_name)
    count = min(count or len(ids), len(ids))
    if count > PAGE_VALUES:
        return pending_reply(stream, group, count, parts)
    return [*chain.from_iterable(parts)]


def _pending_in_parts(ids: IdTable, count: int, has_name: bool) -> Iterator[list[Any]]:
    for page, values in pages(ids, 0, count):
        replies: list[Result] = []
        for at, entry_id in enumerate(page):
            pending: Pending = values[at]
            names: list[Result] = [pending[0] or b""] if has_name else []
            time_ms = 0 if pending[0] is None else pending[1]
            replies.append([id_text(entry_id), *names, time_ms, pending[2]])
        yield replies


_HELP: Final = (
    "CONSUMERS <key> <groupname>",
    "    Show consumers of <groupname>.",
    "GROUPS <key>",
    "    Show the stream consumer groups.",
    "STREAM <key> [FULL [COUNT <count>]",
    "    Show information about the stream.",
)


command.container(b"XINFO", "5.0.0", "stream introspection", _HELP)
