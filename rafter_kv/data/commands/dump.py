"""DUMP and RESTORE, in Redis's own format."""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import Final

from rafter_core.features import ENTRY_RULES_LEVEL, NEWER_PAYLOADS_LEVEL
from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.absolute_times import AHEAD, has_field_deadlines, shifted
from rafter_kv.data.commands.arguments import INTEGER_MAX, parse_integer
from rafter_kv.data.commands.declare import DANGEROUS_TO_KEYS, GROW, READ, VARIES, data_commands
from rafter_kv.data.commands.hash_access import of_live_fields
from rafter_kv.data.commands.long_commands import incremental, run_inline
from rafter_kv.data.commands.newer_payloads import NEWER
from rafter_kv.data.commands.plain_values import (
    keep_parts,
    plain_parts,
    plain_value,
    with_moved_deadlines,
)
from rafter_kv.data.commands.stream_access import has_new_options
from rafter_kv.data.growth_rules import Bound, Estimate, Expands
from rafter_kv.data.rdb.errors import FooterError, RdbError
from rafter_kv.data.rdb.inflation import glance_at, inflated_bytes, is_filter
from rafter_kv.data.rdb.modules import UnreadEncodingError
from rafter_kv.data.rdb.payload import (
    dump,
    dump_incrementally,
    dump_stream_incrementally,
    format_level,
    level_of,
    load,
    load_incrementally,
    load_pairs,
)
from rafter_kv.data.rdb.stream_writer import NodeWriter
from rafter_kv.data.rdb.types import ValueType
from rafter_kv.data.rdb.values import Value as PlainValue
from rafter_kv.data.rdb.values import before_redis_8
from rafter_kv.data.state.databases import entry_level
from rafter_kv.data.state.key_usage import FREQUENCY_MAX, FREQUENCY_OF_NEW
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import existing_limit, write_limit
from rafter_kv.data.state.table.hashing import position_of
from rafter_kv.data.state.unpacked_keys import TINY_BYTES
from rafter_kv.data.types.streams import plain_metadata
from rafter_kv.data.values.collection import Value
from rafter_kv.data.values.document import Document
from rafter_kv.data.values.entry_chunk import EntryChunk
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.long_string import LONG_BYTES
from rafter_kv.data.values.packed_array import OF_TABLE, PACKED_BYTES_MAX, as_dense, encode
from rafter_kv.data.values.packed_collection import EMPTY_HASH, MEMBERS_MAX, PackedCollection
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.stream import Stream
from rafter_kv.results import (
    NOT_AN_INTEGER,
    OK,
    STRING_TOO_LONG,
    SYNTAX_ERROR,
    Arguments,
    CommandError,
    Result,
)

EXACT_DUMP: Final = b"RAFTER.DUMP"
_CONVERTED: Final = b"RAFTER.CONVERTED"
"""Prefixes the payload of a sorted set that `is_converted`, which Redis's format cannot express."""

_BUSY_KEY: Final = "-BUSYKEY Target key name already exists."
_INVALID_TTL: Final = "-ERR Invalid TTL value, must be >= 0"
_INVALID_IDLE_TIME: Final = "-ERR Invalid IDLETIME value, must be >= 0"
_INVALID_FREQUENCY: Final = "-ERR Invalid FREQ value, must be >= 0 and <= 255"
_BAD_FOOTER: Final = "-ERR DUMP payload version or checksum are wrong"
_BAD_DATA: Final = "-ERR Bad data format"
_BINARY_DOCUMENT: Final = (
    "-ERR Bad data format: the JSON document has a binary encoding; copy it with JSON.GET and "
    "JSON.SET, or with rafter-cli import --follow"
)

_IDLE_SECONDS_MAX: Final = 1 << 31
_WHOLE_BYTES_MAX: Final = 32 << 10
"""Shorter payloads are validated first. Part of the state machine: it decides between errors."""
_PACKED_PAYLOAD_BYTES_MAX: Final = 8 << 10
_PART_BYTES: Final = 16 << 10
_PER_MEMBER: Final = "O(N) where N is the number of members of the value and their length."

command: Final = data_commands(group="generic")


@command(b"DUMP", 2, READ, "2.6.0", "Returns the serialized value of a key.", _PER_MEMBER,
         tips=VARIES, reply_unit_ms=1)  # fmt: skip
@command(b"RAFTER.DUMP", 2, READ, "7.2.4",
         "Like DUMP, but RESTORE keeps the encoding. Moves values between groups.", _PER_MEMBER,
         tips=VARIES, group="server", reply_unit_ms=1)  # fmt: skip
def dump_(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DUMP key, and RAFTER.DUMP, by which a sorted set keeps its encoding."""
    value = keyspace.read(arguments[1], now_ms)
    if value is None:
        return None
    if isinstance(value, Stream):
        return run_inline(_dumped_stream(value))
    if arguments[0] == EXACT_DUMP and isinstance(value, SortedSet) and value.is_converted:
        return _CONVERTED + dump(plain_value(value))
    return (
        of_live_fields(value, now_ms, _dumped) if isinstance(value, HashValue) else _dumped(value)
    )


def _dumped_stream(stream: Stream) -> Incremental[Result]:
    writer, cost = NodeWriter(), 0
    for chunk in stream.entries.chunks:
        size = len(chunk) if chunk.size_bytes <= _PART_BYTES else 1
        for begin in range(0, len(chunk), size):
            cost += _add_entries(writer, chunk, begin, begin + size)
            if cost >= STEPS_PER_SLICE:
                yield cost
                cost = 0
    return (yield from dump_stream_incrementally(plain_metadata(stream), writer))


def _add_entries(writer: NodeWriter, chunk: EntryChunk, begin: int, end: int) -> int:
    """Hand some entries of a chunk to a writer, and return the cost."""
    fields, cost = chunk.fields_between(begin, end), 0
    for at, key in enumerate(chunk.keys_between(begin, end)):
        cost += writer.add(chunk.ms_of(key), chunk.sequence_of(key), fields[at])
    return cost


def _dumped(value: Value) -> Result:
    if isinstance(value, bytes) and len(value) <= LONG_BYTES:
        return dump(value)
    if not isinstance(value, bytes) and value.size_bytes <= _PART_BYTES:
        return dump(plain_value(value))
    earliest_ms = 0 if isinstance(value, bytes) else value.first_deadline_ms()
    return run_inline(dump_incrementally(len(value), plain_parts(value), earliest_ms))


class _Inflates(Expands):
    """The growth of RESTORE, whose payload may be compressed."""

    def __init__(self) -> None:
        super().__init__(True)

    def estimate(self, estimate: Estimate, command: Arguments, keys: list[bytes], /) -> None:
        estimate.grow(keys[0], inflated_bytes(command[3]))

    def bound(self, bound: Bound, command: Arguments, keys: list[bytes], /) -> None:
        inflation = glance_at(command[3])
        bound.store(keys[0], inflation.memory_bytes_max)
        bound.total_bytes += inflation.memory_bytes_max - inflation.size_bytes


def _shift_times(arguments: Arguments, ahead_ms: int) -> Arguments:
    if has_field_deadlines(arguments[3]):
        arguments = [*arguments[:4], AHEAD, b"%d" % ahead_ms, *arguments[4:]]
    is_absolute = b"ABSTTL" in map(bytes.upper, arguments[4:])
    return shifted(arguments, 2, b"PXAT", ahead_ms) if is_absolute else arguments


@command(b"RESTORE", -4, GROW, "2.6.0", "Creates a key from a value serialized by DUMP.",
         _PER_MEMBER, categories=DANGEROUS_TO_KEYS, access=Access.WRITE, shift_times=_shift_times,
         growth=_Inflates(), traits=Trait.RESTORES,
         find_level=lambda arguments: level_of(arguments[3]))  # fmt: skip
@command(b"RESTORE-ASKING", -4, (*GROW, "asking"), "3.0.0",
         "Alias of RESTORE, sent by MIGRATE in Redis Cluster.", _PER_MEMBER,
         categories=DANGEROUS_TO_KEYS, group="server", access=Access.WRITE,
         shift_times=_shift_times, growth=_Inflates(), traits=Trait.RESTORES,
         find_level=lambda arguments: level_of(arguments[3]))  # fmt: skip
@incremental
def restore(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """RESTORE key ttl payload [REPLACE] [ABSTTL] [IDLETIME seconds] [FREQ frequency].

    The last two have an effect only under an eviction policy.
    """
    key, payload = arguments[1], arguments[3]
    options = _options(arguments)
    if b"REPLACE" not in options and keyspace.take(key, now_ms) is not None:
        return _BUSY_KEY
    ttl_ms = parse_integer(arguments[2])
    if ttl_ms is None:
        return NOT_AN_INTEGER
    if ttl_ms < 0:
        return _INVALID_TTL
    deadline_ms = 0
    if ttl_ms:
        deadline_ms = ttl_ms if b"ABSTTL" in options else min(ttl_ms + now_ms, INTEGER_MAX)
    if format_level(payload) >= NEWER_PAYLOADS_LEVEL and NEWER not in options:
        return _BAD_FOOTER
    level = level_of(payload)
    # Such an entry fails as when it was first applied, before its type existed.
    is_too_early = level >= ENTRY_RULES_LEVEL and level > entry_level(keyspace)
    try:
        value = _small_value(payload)
        if value is None:
            value = yield from _loaded(payload, options.get(AHEAD, 0), has_new_options(keyspace))
    except RdbError as error:
        return _refusal(error, payload, is_too_early)
    if is_too_early:
        return _BAD_DATA
    # Only decompression is bound by the setting: a longer string may be moving between groups.
    limit = max(write_limit(keyspace), min(len(payload), existing_limit(keyspace)))
    if isinstance(value, (bytes, Document)) and len(value) > limit:
        return STRING_TOO_LONG
    idle_ms = 1000 * min(options.get(b"IDLETIME", 0), _IDLE_SECONDS_MAX)
    frequency = options.get(b"FREQ", FREQUENCY_OF_NEW)
    put_restored(keyspace, key, value, deadline_ms, now_ms, idle_ms, frequency)
    return OK


def put_restored(
    keyspace: KeySpace,
    key: bytes,
    value: Value,
    deadline_ms: int,
    now_ms: int,
    idle_ms: int = 0,
    frequency: int = FREQUENCY_OF_NEW,
) -> None:
    """Store a value as RESTORE does. A deadline of 0 stands for none."""
    if deadline_ms and deadline_ms <= now_ms:
        keyspace.remove(key)
        if keyspace.events is not None:
            keyspace.events.arrived_expired(key, value)
        return
    keyspace.put(key, value, b"restore")
    if keyspace.usage is not None:
        keyspace.usage.restore(position_of(key), idle_ms, frequency)
    if deadline_ms:
        keyspace.set_deadline(key, deadline_ms, b"")


def _refusal(error: RdbError, payload: bytes, is_too_early: bool) -> str:
    if isinstance(error, FooterError):
        return _BAD_FOOTER
    if is_too_early:
        return _BAD_DATA
    if is_filter(payload):
        return f"{_BAD_DATA}: {error}"
    return _BINARY_DOCUMENT if isinstance(error, UnreadEncodingError) else _BAD_DATA


def _small_value(payload: bytes) -> Value | None:
    """Return a short string or a small hash, which need no slices. Raises RdbError."""
    if not 0 < len(payload) <= _WHOLE_BYTES_MAX or payload[0] != ValueType.STRING:
        return _small_hash(payload)
    text = load(payload)
    return text if isinstance(text, bytes) else None


def _small_hash(payload: bytes) -> PackedCollection | None:
    """Return a small, valid hash in its packed form, without building it first. Raises RdbError."""
    pairs = load_pairs(payload) if len(payload) <= _PACKED_PAYLOAD_BYTES_MAX else []
    count = len({pairs[at] for at in range(0, len(pairs), 2)})
    if not 0 < count <= MEMBERS_MAX or 2 * count != len(pairs):
        return None
    return packed_hash(pairs)


def packed_hash(pairs: list[bytes]) -> PackedCollection | None:
    """Pack a few different fields with their values; return None if they are too long."""
    data = encode([1, *pairs])
    if len(data) <= TINY_BYTES:  # as HSET stores it
        return PackedCollection(EMPTY_HASH.number, data)
    if len(data) > PACKED_BYTES_MAX:
        return None
    data = as_dense(data, OF_TABLE)
    return PackedCollection(EMPTY_HASH.number, bytes(memoryview(data)))  # no spare capacity


def _loaded(payload: bytes, ahead_ms: int, has_stream_options: bool) -> Incremental[Value]:
    """Return the value of a payload. Raises RdbError."""
    parts: Iterator[PlainValue]
    if len(payload) > _WHOLE_BYTES_MAX:
        parts = yield from load_incrementally(payload, _PART_BYTES)
    elif payload.startswith(_CONVERTED) and is_filter(payload[len(_CONVERTED) :]):
        # The prefix hides it from `level_of`. A wrong footer takes precedence, as it always has.
        yield from load_incrementally(payload[len(_CONVERTED) :], _PART_BYTES)
        raise RdbError("it is no sorted set")
    else:
        parts = iter([load(payload.removeprefix(_CONVERTED))])
    if ahead_ms:
        parts = map(partial(with_moved_deadlines, by_ms=ahead_ms), parts)
    if not has_stream_options:
        parts = map(before_redis_8, parts)
    return (yield from keep_parts(parts, is_converted=payload.startswith(_CONVERTED)))


def _options(arguments: Arguments) -> dict[bytes, int]:
    """Return the options with their numbers. Raises CommandError as Redis refuses them."""
    found: dict[bytes, int] = {}
    remaining = iter(arguments[4:])
    for argument in remaining:
        option = argument.upper()
        if option in (b"IDLETIME", b"FREQ"):
            text = next(remaining, None)
            other = b"FREQ" if option == b"IDLETIME" else b"IDLETIME"
            if text is None or other in found:
                raise CommandError(SYNTAX_ERROR)
            number = parse_integer(text)
            if number is None:
                raise CommandError(NOT_AN_INTEGER)
            if number < 0 or (option == b"FREQ" and number > FREQUENCY_MAX):
                raise CommandError(_INVALID_IDLE_TIME if other == b"FREQ" else _INVALID_FREQUENCY)
            found[option] = number
        elif option == AHEAD and has_field_deadlines(arguments[3]):
            found[option] = parse_integer(next(remaining, b"")) or 0
        elif option in (b"REPLACE", b"ABSTTL") or (
            option == NEWER and format_level(arguments[3]) >= NEWER_PAYLOADS_LEVEL
        ):
            found[option] = 0
        else:
            raise CommandError(SYNTAX_ERROR)
    return found
