"""XREAD and XREADGROUP.

With BLOCK they are retried until there is an entry: see `server.dispatch.blocking`. An empty
result carries each key's last ID.
"""

from collections.abc import Sequence
from typing import Final

from rafter_core.features import READ_OPTIONS_LEVEL, STREAM_OPTIONS_LEVEL
from rafter_core.slices import Incremental
from rafter_kv.costs import CHANGE_COST, CHANGES_PER_PAGE
from rafter_kv.data.command_spec import NO_WAIT, Access, Blocking, Trait
from rafter_kv.data.commands.arguments import require_integer
from rafter_kv.data.commands.declare import NONE, data_commands
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.stream_access import (
    counts_missed,
    entry_reply,
    has_new_options,
    meet_consumer,
    no_group,
    one_more,
    pages,
    range_reply,
    read_stream,
    take_group,
    take_stream,
)
from rafter_kv.data.commands.stream_ids import id_text, parse_id
from rafter_kv.data.growth_rules import Bound, Expands, converted_bytes_max
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.values.consumer_group import PENDING_BYTES, QUEUED_BYTES, ConsumerGroup, Pending
from rafter_kv.data.values.id_table import ID_MAX
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import (
    BY_KEY,
    NO_ARRAY,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    PagedArray,
    Result,
    array_of,
)

NEW_ENTRIES: Final = ID_MAX
"""Stands for `>`: entries that no consumer of the group was given."""

_OPTION_WORDS: Final = {b"BLOCK": 2, b"CLAIM": 2, b"COUNT": 2, b"GROUP": 3, b"NOACK": 1}
"""The number of arguments of each option, including its name."""

DOLLAR_IN_GROUP: Final = (
    "-ERR The $ ID is meaningless in the context of XREADGROUP: you want to read the history of "
    "this consumer by specifying a proper ID, or use the > ID to get new messages. The $ ID would "
    "just return an empty result set."
)
_PER_ENTRY: Final = "O(N) where N is the number of entries returned."

command: Final = data_commands(group="stream")


class ReadRequest:
    """The options of XREAD and XREADGROUP, parsed. Raises CommandError for wrong ones."""

    __slots__ = ("block_ms", "claim_ms", "consumer", "count", "group", "ids", "is_noack", "keys")

    def __init__(self, arguments: Arguments, may_claim: bool = True) -> None:
        self.claim_ms = -1
        """The idle time from which pending entries are claimed, or -1."""
        self.block_ms = -1
        """How long to block for entries: 0 means forever, and -1 means not to block."""
        self.count = 0
        """How many entries of each stream are wanted, 0 for all."""
        self.group = b""
        self.consumer = b""
        self.is_noack = False
        self.keys: Sequence[bytes] = ()
        self.ids: Sequence[bytes] = ()
        """What follows the keys: IDs, `$`, `+` or `>`."""
        is_group_read, has_group = arguments[0] == b"XREADGROUP", False
        has_streams = False
        at = 1
        while at < len(arguments):
            option, left = arguments[at].upper(), len(arguments) - at - 1
            if option == b"STREAMS" and left:
                self._take_streams(arguments[at + 1 :])
                has_streams = True
                break
            words = _OPTION_WORDS.get(option)
            if words is None or left < words - 1 or (option == b"CLAIM" and not may_claim):
                raise CommandError(SYNTAX_ERROR)
            if option in (b"CLAIM", b"GROUP", b"NOACK") and not is_group_read:
                raise CommandError(
                    f"-ERR The {option.decode()} option is only supported by XREADGROUP. "
                    "You called XREAD instead."
                )
            if option == b"BLOCK":
                self.block_ms = require_integer(
                    arguments[at + 1], "-ERR timeout is not an integer or out of range"
                )
                if self.block_ms < 0:
                    raise CommandError("-ERR timeout is negative")
            elif option == b"CLAIM":
                self.claim_ms = require_integer(
                    arguments[at + 1], "-ERR min-idle-time is not an integer or out of range"
                )
                if self.claim_ms < 0:
                    raise CommandError("-ERR min-idle-time must be a positive integer")
            elif option == b"COUNT":
                self.count = max(0, require_integer(arguments[at + 1]))
            elif option == b"GROUP":
                has_group, self.group, self.consumer = True, arguments[at + 1], arguments[at + 2]
            else:
                self.is_noack = True
            at += words
        if not has_streams:
            raise CommandError(SYNTAX_ERROR)
        if is_group_read and not has_group:
            raise CommandError("-ERR Missing GROUP option for XREADGROUP")

    def _take_streams(self, words: Sequence[bytes]) -> None:
        if len(words) % 2:
            raise CommandError(
                "-ERR Unbalanced XREAD list of streams: for each stream key an ID or '$' must be "
                "specified."
            )
        half = len(words) // 2
        self.keys, self.ids = words[:half], words[half:]


def find_keys(arguments: Arguments) -> Sequence[int]:
    """Return the positions of the keys; none if the command is wrong."""
    at = 1
    while at < len(arguments):
        option = arguments[at].upper()
        if option == b"STREAMS":
            count = len(arguments) - at - 1
            return range(0) if count % 2 else range(at + 1, at + 1 + count // 2)
        at += _OPTION_WORDS.get(option, len(arguments))
    return range(0)


def _timeout_seconds(arguments: Arguments) -> float | None:
    block_ms = ReadRequest(arguments).block_ms
    if block_ms < 0:
        return NO_WAIT
    return block_ms / 1000 if block_ms else None


def _after_seen(arguments: list[bytes], seen: list[bytes]) -> list[bytes]:
    """Substitute the last seen IDs, since `$` would resolve differently on a retry."""
    return [*arguments[: -len(seen)], *seen]


_READING: Final = Blocking(kind="stream", timeout_seconds=_timeout_seconds, resume=_after_seen)


def _xread_level(arguments: Arguments) -> int:
    ids = arguments[len(arguments) - len(find_keys(arguments)) :]
    return READ_OPTIONS_LEVEL if b"+" in ids else 1


@command(b"XREAD", -4, ("readonly", "blocking", "movablekeys"), "5.0.0",
         "Returns the stream entries after the given IDs.", _PER_ENTRY, positions=NONE,
         find_keys=find_keys, blocking=_READING, traits=Trait.STREAM_READ,
         find_level=_xread_level)  # fmt: skip
def xread(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """XREAD [COUNT count] [BLOCK ms] STREAMS key [key ...] id [id ...]."""
    request = ReadRequest(arguments, has_new_options(keyspace))
    found: list[tuple[bytes, Stream, int]] = []
    seen: list[Result] = []
    for key, text in zip(request.keys, request.ids, strict=True):
        stream = read_stream(keyspace, key, now_ms)
        if text == b">":
            return (
                "-ERR The > ID can be specified only when calling XREADGROUP using the "
                "GROUP <group> <consumer> option."
            )
        is_last = text in (b"$", b"+")
        after = 0 if is_last else parse_id(text)
        if stream is not None:
            after = stream.last_id if is_last else after
            if text == b"+" and len(stream):
                after = stream.entries.last_id - 1
            if after < stream.entries.last_id:
                found.append((key, stream, after))
        seen.append(id_text(after))
    result: list[Result] = []
    for key, stream, after in found:
        entries = range_reply(stream, after + 1, ID_MAX, request.count)
        if entries != []:
            result += (key, entries)
    return array_of(BY_KEY, result) if result else [NO_ARRAY, *seen]


def _as_before(arguments: list[bytes], _seen: list[bytes]) -> list[bytes]:
    return arguments


_READING_AS_GROUP: Final = Blocking(
    kind="stream", timeout_seconds=_timeout_seconds, resume=_as_before
)


def _group_read_level(arguments: Arguments) -> int:
    at = 1
    while at < len(arguments):
        option = arguments[at].upper()
        if option == b"CLAIM":
            return STREAM_OPTIONS_LEVEL
        at += _OPTION_WORDS.get(option, len(arguments))
    return 1


class _Delivers(Expands):
    """The growth of XREADGROUP: each entry that it delivers becomes pending."""

    def __init__(self) -> None:
        super().__init__(False)

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        request = ReadRequest(command)
        counted_bytes = request.count * (PENDING_BYTES + QUEUED_BYTES)
        for key in [] if request.is_noack else keys:
            size_bytes = counted_bytes or converted_bytes_max(bound.source_bytes(key))
            bound.extend(key, size_bytes)
            bound.total_bytes += size_bytes


@command(b"XREADGROUP", -7, ("write", "blocking", "movablekeys"), "5.0.0",
         "Delivers stream entries to a consumer in a group.", _PER_ENTRY, positions=NONE,
         find_keys=find_keys, blocking=_READING_AS_GROUP, access=Access.READ, growth=_Delivers(),
         traits=Trait.STREAM_READ | Trait.DROPPABLE_REPLY, find_level=_group_read_level,
         differs="A newly arrived consumer may receive an entry before a blocked one. `CLAIM` "
                 "orders entries that were delivered in the same millisecond by ID.")  # fmt: skip
@incremental
def xreadgroup(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """XREADGROUP GROUP group consumer [COUNT n] [BLOCK ms] [CLAIM ms] [NOACK] STREAMS keys IDs."""
    request = ReadRequest(arguments, has_new_options(keyspace))
    found: list[tuple[bytes, int]] = []
    for key, text in zip(request.keys, request.ids, strict=True):
        stream = take_stream(keyspace, key, now_ms)
        if stream is None or stream.group(request.group) is None:
            return no_group(key, request.group) + " in XREADGROUP with GROUP option"
        if text == b"$":
            return DOLLAR_IN_GROUP
        found.append((key, NEW_ENTRIES if text == b">" else parse_id(text)))
    result = PagedArray(BY_KEY)
    seen: list[Result] = []
    for key, after in found:
        stream, group = take_group(keyspace, key, request.group, now_ms)
        meet_consumer(keyspace, key, group, request.consumer, now_ms)
        replies = PagedArray()
        if after != NEW_ENTRIES:
            yield from _read_again(keyspace, stream, group, request, after, now_ms, replies)
        else:
            if request.claim_ms >= 0:
                yield from _claim(keyspace, stream, group, request, now_ms, replies)
            is_full = 0 < request.count <= replies.count
            if stream.entries.last_id > group.last_id and not is_full:
                yield from _read_new(keyspace, stream, group, request, now_ms, replies)
        if replies.count or after != NEW_ENTRIES:
            result.extend((key, replies.result()))
        stream.settle(group)
        keyspace.changed(key, stream)
        seen.append(id_text(group.last_id))
    return result.result() if result.count else [NO_ARRAY, *seen]


def _claim(
    keyspace: KeySpace,
    stream: Stream,
    group: ConsumerGroup,
    request: ReadRequest,
    now_ms: int,
    replies: PagedArray,
) -> Incremental[None]:
    """Deliver the pending entries that are idle, longest first. Deleted ones stay pending."""
    yield from group.build_queue()
    # All are chosen first: with CLAIM 0, a delivered entry could be chosen again.
    chosen: list[list[int]] = []
    left = request.count or len(group.pending)
    while left:
        ids = group.take_queued(now_ms - request.claim_ms, min(left, CHANGES_PER_PAGE))
        if not ids:
            break
        chosen.append([])
        for entry_id in ids:
            if stream.entries.has(entry_id):
                chosen[-1].append(entry_id)
                left -= 1
            else:
                stream.skip(entry_id)
        yield CHANGE_COST * len(ids)
    for ids in chosen:
        for entry_id in ids:
            pending: Pending = group.pending.get(entry_id)
            reply = entry_reply(entry_id, stream.entries.get(entry_id) or [])
            reply += (now_ms if pending[0] is None else now_ms - pending[1], pending[2])
            replies.append(reply)
            group.deliver(entry_id, request.consumer, now_ms, one_more(keyspace, pending[2]))
        yield 2 * CHANGE_COST * len(ids)
        ids.clear()
    if replies.count:
        group.meet(request.consumer, now_ms).active_ms = now_ms


def _read_new(
    keyspace: KeySpace,
    stream: Stream,
    group: ConsumerGroup,
    request: ReadRequest,
    now_ms: int,
    replies: PagedArray,
) -> Incremental[None]:
    """Deliver entries that no consumer of the group was given."""
    count = request.count and request.count - replies.count
    is_counting_missed = counts_missed(keyspace)
    for ids, values in pages(stream.entries, group.last_id + 1, count):
        stream.advance(group, ids, is_counting_missed)
        if not request.is_noack:
            group.deliver_all(ids, request.consumer, now_ms, 1)
        for at, entry_id in enumerate(ids):
            reply = entry_reply(entry_id, values[at])
            if request.claim_ms >= 0:
                reply += (0, 0)
            replies.append(reply)
        yield CHANGE_COST * len(ids)
    if not request.is_noack:
        group.meet(request.consumer, now_ms).active_ms = now_ms


def _read_again(
    keyspace: KeySpace,
    stream: Stream,
    group: ConsumerGroup,
    request: ReadRequest,
    after: int,
    now_ms: int,
    replies: PagedArray,
) -> Incremental[None]:
    """Redeliver the consumer's pending entries. Deleted entries have no fields."""
    consumer = group.consumer(request.consumer)
    assert consumer is not None, "it was met"
    for ids, _ in pages(consumer.pending, after + 1, request.count):
        for entry_id in ids:
            fields = stream.entries.get(entry_id)
            if fields is None:
                replies.append([id_text(entry_id), [NO_ARRAY]])
                continue
            pending: Pending = group.pending.get(entry_id)
            group.deliver(entry_id, request.consumer, now_ms, one_more(keyspace, pending[2]))
            replies.append(entry_reply(entry_id, fields))
        yield CHANGE_COST * len(ids)
