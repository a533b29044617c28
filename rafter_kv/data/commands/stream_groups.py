"""The commands on consumer groups: XGROUP, XACK, XNACK, XPENDING, XCLAIM, XAUTOCLAIM."""

from collections.abc import Iterator
from typing import Any, Final

from rafter_core.features import STREAM_OPTIONS_LEVEL
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import CHANGE_COST, CHANGES_PER_PAGE
from rafter_kv.data.command_spec import Access, Division, Trait
from rafter_kv.data.commands.absolute_times import shift_options
from rafter_kv.data.commands.arguments import INTEGER_MAX, integer_at_least, require_integer
from rafter_kv.data.commands.declare import GROW, READ, VARIES, WRITE, WRITE_FAST, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.stream_access import (
    counts_missed,
    entry_reply,
    meet_consumer,
    no_group,
    one_more,
    pending_reply,
    read_stream,
    take_group,
    take_stream,
)
from rafter_kv.data.commands.stream_ids import (
    id_text,
    parse_bound,
    parse_id,
    parse_interval,
    parse_start,
)
from rafter_kv.data.growth_rules import GrowthRule, PicksEntries
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.consumer_group import UNKNOWN, Consumer, ConsumerGroup, Pending
from rafter_kv.data.values.id_table import ID_MAX, IdTable
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import (
    NO_ARRAY,
    OK,
    PAGE_VALUES,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    PagedArray,
    Result,
    array_of,
    as_pages,
    printable,
    unfit_subcommand,
    word_at,
)

_KEY_NEEDED: Final = (
    "-ERR The XGROUP subcommand requires the key to exist. Note that for CREATE you may want to "
    "use the MKSTREAM option to create an empty stream automatically."
)
_CLAIMED_DEFAULT: Final = 100
_LOOKED_AT: Final = 10
"""Pending entries that XAUTOCLAIM examines per entry that it may claim."""
_SHARED_BYTES_MIN: Final = 256
_COUNT_MAX: Final = INTEGER_MAX // 16
_COUNT_TOO_LOW: Final = "-ERR COUNT must be > 0"
_NO_IDS: Final = "-ERR numids must be a positive integer"
_SUBCOMMAND: Final = (2, 2, 1)
_PER_ID: Final = "O(N) where N is the number of IDs given."

command: Final = data_commands(group="stream")


# -- XGROUP


def _group_of(
    keyspace: KeySpace, arguments: Arguments, now_ms: int
) -> tuple[Stream, ConsumerGroup]:
    """Return the stream and the group that a subcommand needs. Raises CommandError."""
    key, name = arguments[2:4]
    stream = take_stream(keyspace, key, now_ms)
    if stream is None:
        raise CommandError(_KEY_NEEDED)
    group = stream.own_group(name)
    if group is None:
        raise CommandError(
            f"-NOGROUP No such consumer group '{printable(name)}' for key name '{printable(key)}'"
        )
    return stream, group


def _parse_group_options(arguments: Arguments) -> tuple[bool, int]:
    """Return whether MKSTREAM is given, and ENTRIESREAD. Raises CommandError."""
    is_creating, read_count, at = False, UNKNOWN, 5
    while at < len(arguments):
        option = arguments[at].upper()
        if option == b"MKSTREAM" and arguments[0] == b"XGROUP|CREATE":
            is_creating = True
            at += 1
            continue
        if option != b"ENTRIESREAD" or at + 1 == len(arguments):
            raise CommandError(unfit_subcommand("XGROUP", arguments[1]))
        read_count = require_integer(arguments[at + 1])
        if read_count < UNKNOWN:
            raise CommandError("-ERR value for ENTRIESREAD must be positive or -1")
        at += 2
    return is_creating, read_count


def _possible(keyspace: KeySpace, stream: Stream, read_count: int) -> int:
    """Limit ENTRIESREAD to the number of entries that were ever added."""
    return min(read_count, stream.added_count) if counts_missed(keyspace) else read_count


@command(b"XGROUP|CREATE", -5, GROW, "5.0.0", "Creates a consumer group.", positions=_SUBCOMMAND,
         access=Access.WRITE, growth=GrowthRule(3 << 10))  # fmt: skip
def xgroup_create(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XGROUP CREATE key group id | $ [MKSTREAM] [ENTRIESREAD count]."""
    key, name, text = arguments[2:5]
    is_creating, read_count = _parse_group_options(arguments)
    stream = take_stream(keyspace, key, now_ms)
    if stream is None and not is_creating:
        return _KEY_NEEDED
    last_id = 0
    if text != b"$":
        last_id = parse_id(text)
    elif stream is not None:
        last_id = stream.last_id
    if stream is None:
        stream = Stream()
    elif stream.group(name) is not None:
        return "-BUSYGROUP Consumer Group name already exists"
    stream.add_group(name, last_id, _possible(keyspace, stream, read_count))
    keyspace.changed(key, stream, b"xgroup-create")
    return OK


@command(b"XGROUP|SETID", -5, WRITE, "5.0.0", "Sets the last delivered ID of a consumer group.",
         positions=_SUBCOMMAND, access=Access.WRITE)  # fmt: skip
def xgroup_setid(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XGROUP SETID key group id | $ [ENTRIESREAD count]."""
    _, read_count = _parse_group_options(arguments)
    stream, group = _group_of(keyspace, arguments, now_ms)
    text = arguments[4]
    group.last_id = stream.last_id if text == b"$" else parse_bound(text)
    group.read_count = _possible(keyspace, stream, read_count)
    keyspace.changed(arguments[2], stream, b"xgroup-setid")
    return OK


@command(b"XGROUP|DESTROY", 4, WRITE, "5.0.0", "Removes a consumer group.",
         "O(N) where N is the number of pending entries of the group.", positions=_SUBCOMMAND,
         access=Access.WRITE)  # fmt: skip
def xgroup_destroy(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XGROUP DESTROY key group."""
    key, name = arguments[2:]
    stream = take_stream(keyspace, key, now_ms)
    if stream is None:
        return _KEY_NEEDED
    if stream.group(name) is None:
        return 0
    keyspace.lazy_free(stream.remove_group(name))
    keyspace.changed(key, stream, b"xgroup-destroy")
    return 1


@command(b"XGROUP|CREATECONSUMER", 5, GROW, "6.2.0", "Creates a consumer in a consumer group.",
         positions=_SUBCOMMAND, access=Access.WRITE, growth=GrowthRule(1 << 10))  # fmt: skip
def xgroup_createconsumer(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XGROUP CREATECONSUMER key group consumer."""
    stream, group = _group_of(keyspace, arguments, now_ms)
    if group.consumer(arguments[4]) is not None:
        return 0
    group.add_consumer(arguments[4], now_ms)
    stream.settle(group)
    keyspace.changed(arguments[2], stream, b"xgroup-createconsumer")
    return 1


@command(b"XGROUP|DELCONSUMER", 5, WRITE, "5.0.0", "Removes a consumer from a consumer group.",
         "O(N) where N is the number of pending entries of the consumer.", positions=_SUBCOMMAND,
         access=Access.WRITE)  # fmt: skip
@incremental
def xgroup_delconsumer(
    keyspace: KeySpace, arguments: Arguments, now_ms: int
) -> Incremental[Result]:
    """XGROUP DELCONSUMER key group consumer: its pending entries go, too."""
    stream, group = _group_of(keyspace, arguments, now_ms)
    consumer = group.consumer(arguments[4])
    if consumer is None:
        return 0
    before = len(group.pending)
    parts = yield from group.remove_consumer(arguments[4])
    keyspace.lazy_free(parts)
    stream.settle(group)
    keyspace.changed(arguments[2], stream, b"xgroup-delconsumer")
    return before - len(group.pending)


# -- pending entries


@command(b"XACK", -4, WRITE_FAST, "5.0.0",
         "Acknowledges entries that were delivered to a consumer group.", _PER_ID,
         division=Division(first=3, check=lambda words: parse_id(words[0])),
         access=Access.WRITE)  # fmt: skip
def xack(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XACK key group id [id ...]."""
    stream = take_stream(keyspace, arguments[1], now_ms)
    group = None if stream is None else stream.own_group(arguments[2])
    if stream is None or group is None:
        return 0
    count = 0
    for entry_id in [parse_id(word_at(arguments, at)) for at in range(3, len(arguments))]:
        count += group.acknowledge(entry_id)
    if count:
        stream.settle(group)
        keyspace.changed(arguments[1], stream)
    return count


class _ReleaseOptions:
    """The arguments of XNACK after the group. Raises CommandError for invalid ones."""

    __slots__ = ("deliveries", "is_forced", "is_silent", "texts")

    def __init__(self, arguments: Arguments) -> None:
        mode = arguments[3].upper()
        if mode not in (b"SILENT", b"FAIL", b"FATAL"):
            raise CommandError("-ERR mode must be SILENT, FAIL, or FATAL")
        self.is_silent = mode == b"SILENT"
        self.deliveries = INTEGER_MAX if mode == b"FATAL" else -1
        """The number of deliveries to be set, if it is not negative."""
        self.is_forced = False
        self.texts: Arguments = ()
        at = 4
        while at < len(arguments):
            option, left = arguments[at].upper(), len(arguments) - at - 1
            if option == b"IDS" and left:
                count = integer_at_least(arguments[at + 1], 1, _NO_IDS)
                if count >= left:
                    raise CommandError("-ERR number of IDs doesn't match numids")
                self.texts = arguments[at + 2 : at + 2 + count]
                at += 2 + count
            elif option == b"RETRYCOUNT" and left:
                self.deliveries = require_integer(arguments[at + 1])
                if self.deliveries < 0:
                    raise CommandError("-ERR Invalid RETRYCOUNT value, must be >= 0")
                at += 2
            elif option == b"FORCE":
                self.is_forced = True
                at += 1
            else:
                raise CommandError(f"-ERR Unrecognized XNACK option '{printable(arguments[at])}'")
        if not self.texts:
            raise CommandError("-ERR syntax error, expected IDS keyword")


@command(b"XNACK", -7, WRITE_FAST, "8.8.0",
         "Releases pending entries, so that any consumer can claim them at once.", _PER_ID,
         access=Access.WRITE, level=STREAM_OPTIONS_LEVEL)  # fmt: skip
@incremental
def xnack(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XNACK key group SILENT | FAIL | FATAL IDS numids id ... [RETRYCOUNT count] [FORCE]."""
    stream, group = take_group(keyspace, arguments[1], arguments[2], now_ms)
    options = _ReleaseOptions(arguments)
    ids: list[int] = []
    for text in options.texts:
        ids.append(parse_id(text))
        yield 1
    count = 0
    for entry_id in ids:
        yield CHANGE_COST
        pending: Pending | None = group.pending.get(entry_id)
        if pending is None and not (options.is_forced and stream.entries.has(entry_id)):
            continue
        deliveries = options.deliveries
        if deliveries < 0:
            deliveries = 0 if pending is None else max(0, pending[2] - options.is_silent)
        group.release(entry_id, deliveries)
        count += 1
    if count:
        stream.settle(group)
        keyspace.changed(arguments[1], stream)
    return count


@command(b"XPENDING", -3, READ, "5.0.0",
         "Returns the entries that consumers have not acknowledged.",
         "O(N) where N is the number of entries returned.", tips=VARIES,
         traits=Trait.LOGGED_READ)  # fmt: skip
@incremental
def xpending(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XPENDING key group [[IDLE min-idle-time] start end count [consumer]]."""
    words = len(arguments)
    if words != 3 and not 6 <= words <= 9:
        return SYNTAX_ERROR
    at, idle_ms = 3, 0
    first, last, count = 0, ID_MAX, 0
    if words > 3:
        if arguments[3].upper() == b"IDLE":
            idle_ms = require_integer(arguments[4])
            at = 5
            if words < 8:
                return SYNTAX_ERROR
        count = max(0, require_integer(arguments[at + 2]))
        first, last = parse_interval(arguments[at], arguments[at + 1])
    stream = read_stream(keyspace, arguments[1], now_ms)
    group = None if stream is None else stream.group(arguments[2])
    if stream is None or group is None:
        return no_group(arguments[1], arguments[2])
    if words == 3:
        return _sum_up(group)
    pending_ids = group.pending
    if at + 3 < words:
        consumer = group.consumer(arguments[at + 3])
        if consumer is None:
            return []
        pending_ids = consumer.pending
    pages = _pending_pages(pending_ids, first, last, count, idle_ms, now_ms)
    count = min(count, len(pending_ids))
    if count > PAGE_VALUES:
        return pending_reply(stream, group, count, pages)
    replies = PagedArray()
    for page in pages:
        replies.add_page(page)
        yield STEPS_PER_SLICE
    return replies.result()


def _pending_pages(
    pending_ids: IdTable, first: int, last: int, count: int, idle_ms: int, now_ms: int
) -> Iterator[list[Any]]:
    """Yield the replies for up to `count` entries. A page is empty if none of its part is idle."""
    size = min(count, PAGE_VALUES // 2)
    while count:
        ids, values = pending_ids.between(first, last, size)
        replies: list[Any] = []
        size_bytes = 0
        for index in range(len(ids)):
            pending: Pending = values[index]
            name, elapsed_ms = pending[0], now_ms - pending[1]
            if name is None:
                replies.append([id_text(ids[index]), b"", -1, pending[2]])
            elif not idle_ms or elapsed_ms >= idle_ms:
                replies.append([id_text(ids[index]), name, max(0, elapsed_ms), pending[2]])
                size_bytes += len(name)
            if len(replies) == count:
                break
        count -= len(replies)
        yield from as_pages(replies, size_bytes) if replies else [replies]
        if len(ids) < size:
            return
        # Entries below the idle time are skipped, so the number to scan is unknown.
        first, size = ids[-1] + 1, min(4 * size, PAGE_VALUES // 2)


def _sum_up(group: ConsumerGroup) -> Result:
    """Return the number of pending entries, the first, the last, and how many each consumer has."""
    pending = group.pending
    if not len(pending):
        return [0, None, None, [NO_ARRAY]]
    consumers: list[Result] = []
    for name in sorted(group.consumers.members()):
        consumer: Consumer = group.consumers.get(name)
        if len(consumer.pending):
            consumers.append([name, b"%d" % len(consumer.pending)])
    return [len(pending), id_text(pending.first_id), id_text(pending.last_id), consumers]


class _ClaimOptions:
    """The options after the IDs of XCLAIM. Raises CommandError for invalid ones."""

    __slots__ = ("delivered_ms", "deliveries", "is_forced", "is_id_only", "last_id")

    def __init__(self, words: Arguments, now_ms: int) -> None:
        self.delivered_ms = now_ms
        self.deliveries = -1
        """The number of deliveries to be set, negative for one more."""
        self.is_forced = False
        self.is_id_only = False
        self.last_id = 0
        options = iter(words)
        for word in options:
            option = word.upper()
            if option == b"FORCE":
                self.is_forced = True
                continue
            if option == b"JUSTID":
                self.is_id_only = True
                continue
            value = None
            if option in (b"IDLE", b"TIME", b"RETRYCOUNT", b"LASTID"):
                value = next(options, None)
            if value is None:
                raise CommandError(f"-ERR Unrecognized XCLAIM option '{printable(word)}'")
            if option == b"LASTID":
                self.last_id = parse_id(value)
                continue
            number = require_integer(
                value, f"-ERR Invalid {option.decode()} option argument for XCLAIM"
            )
            if option == b"RETRYCOUNT":
                self.deliveries = number
            else:
                self.delivered_ms = number if option == b"TIME" else now_ms - number
        if not 0 <= self.delivered_ms <= now_ms:
            # Clients compute it from clocks of their own.
            self.delivered_ms = now_ms


def _is_recent(pending: Pending, idle_ms: int, now_ms: int) -> bool:
    """Return whether an entry cannot be claimed yet."""
    return idle_ms > 0 and now_ms - pending[1] < idle_ms and pending[0] is not None


@command(b"XCLAIM", -6, WRITE_FAST, "5.0.0", "Transfers pending entries to a consumer.", _PER_ID,
         tips=VARIES, traits=Trait.DROPPABLE_REPLY, growth=PicksEntries(5),
         shift_times=shift_options(6, b"TIME"))  # fmt: skip
@incremental
def xclaim(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XCLAIM key group consumer min-idle-time id [id ...], and the options of `_ClaimOptions`."""
    key, group_name, name, idle_text = arguments[1:5]
    stream, group = take_group(keyspace, key, group_name, now_ms)
    idle_ms = require_integer(idle_text, "-ERR Invalid min-idle-time argument for XCLAIM")
    ids: list[int] = []
    for text in arguments[5:]:
        try:
            ids.append(parse_id(text))
        except CommandError:
            break
    options = _ClaimOptions(arguments[5 + len(ids) :], now_ms)
    group.last_id = max(group.last_id, options.last_id)
    consumer = meet_consumer(keyspace, key, group, name, now_ms)
    replies = PagedArray()
    # An ID may be repeated any number of times: its replies share one copy of the fields.
    made: dict[int, Result] = {}
    for entry_id in ids:
        yield CHANGE_COST
        if not stream.entries.has(entry_id):
            group.acknowledge(entry_id)
            continue
        pending: Pending | None = group.pending.get(entry_id)
        if pending is None and not options.is_forced:
            continue
        if pending is not None and _is_recent(pending, idle_ms, now_ms):
            continue
        deliveries = options.deliveries
        if deliveries < 0:
            deliveries = 1 if pending is None else pending[2]
            deliveries = deliveries if options.is_id_only else one_more(keyspace, deliveries)
        group.deliver(entry_id, name, options.delivered_ms, deliveries)
        consumer.active_ms = now_ms
        reply = id_text(entry_id) if options.is_id_only else made.get(entry_id)
        if reply is None:
            fields = stream.entries.get(entry_id) or []
            reply = entry_reply(entry_id, fields)
            if sum([len(text) + 2 for text in fields]) > _SHARED_BYTES_MIN:
                made[entry_id] = reply
        replies.append(reply)
    stream.settle(group)
    keyspace.changed(key, stream)
    return replies.result()


@command(b"XAUTOCLAIM", -6, WRITE_FAST, "6.2.0", "Transfers idle pending entries to a consumer.",
         tips=VARIES, traits=Trait.DROPPABLE_REPLY)  # fmt: skip
@incremental
def xautoclaim(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XAUTOCLAIM key group consumer min-idle-time start [COUNT count] [JUSTID]."""
    key, group_name, name, idle_text = arguments[1:5]
    idle_ms = require_integer(idle_text, "-ERR Invalid min-idle-time argument for XAUTOCLAIM")
    position = parse_start(arguments[5])
    count, is_id_only = _CLAIMED_DEFAULT, False
    options = iter(arguments[6:])
    for option in options:
        value = next(options, None) if option.upper() == b"COUNT" else None
        if value is not None:
            count = require_integer(value, _COUNT_TOO_LOW)
            if not 1 <= count <= _COUNT_MAX:
                return _COUNT_TOO_LOW
        elif option.upper() == b"JUSTID":
            is_id_only = True
        else:
            return SYNTAX_ERROR
    stream, group = take_group(keyspace, key, group_name, now_ms)
    consumer = meet_consumer(keyspace, key, group, name, now_ms)
    claimed, deleted = PagedArray(), PagedArray()
    wanted, left = count, _LOOKED_AT * count
    while left and wanted:
        ids, values = group.pending.between(position, ID_MAX, min(left, CHANGES_PER_PAGE))
        if not ids:
            break
        seen, before = 0, wanted
        while seen < len(ids) and wanted:
            entry_id = ids[seen]
            pending: Pending = values[seen]
            seen += 1
            if not stream.entries.has(entry_id):
                group.acknowledge(entry_id)
                deleted.append(id_text(entry_id))
            elif _is_recent(pending, idle_ms, now_ms):
                continue
            elif is_id_only:
                group.deliver(entry_id, name, now_ms, pending[2])
                consumer.active_ms = now_ms
                claimed.append(id_text(entry_id))
            else:
                group.deliver(entry_id, name, now_ms, one_more(keyspace, pending[2]))
                consumer.active_ms = now_ms
                claimed.append(entry_reply(entry_id, stream.entries.get(entry_id) or []))
            wanted -= 1
        position, left = ids[seen - 1] + 1, left - seen
        yield seen + CHANGE_COST * (before - wanted)
    following = group.pending.between(position, ID_MAX, 1)[0]
    stream.settle(group)
    keyspace.changed(key, stream)
    cursor = id_text(following[0] if following else 0)
    return array_of("", [cursor, claimed.result(), deleted.result()])


_HELP: Final = (
    "CREATE <key> <groupname> <id|$> [option]",
    "    Create a new consumer group. Options are:",
    "    * MKSTREAM",
    "      Create the empty stream if it does not exist.",
    "    * ENTRIESREAD entries_read",
    "      Set the group's entries_read counter (internal use).",
    "CREATECONSUMER <key> <groupname> <consumer>",
    "    Create a new consumer in the specified group.",
    "DELCONSUMER <key> <groupname> <consumer>",
    "    Remove the specified consumer.",
    "DESTROY <key> <groupname>",
    "    Remove the specified group.",
    "SETID <key> <groupname> <id|$> [ENTRIESREAD entries_read]",
    "    Set the current group ID and entries_read counter.",
)


command.container(b"XGROUP", "5.0.0", "consumer group", _HELP, Trait.NEEDS_CLUSTER)
