"""OBJECT and MEMORY: the encoding and memory use of a value."""

from typing import Final

from rafter_core.slices import Incremental
from rafter_kv.costs import pages_of
from rafter_kv.data.command_spec import Access, Trait
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.declare import READ, VARIES, data_commands
from rafter_kv.data.commands.long_commands import run_inline
from rafter_kv.data.state.key_usage import KeyUsage
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.table.hashing import position_of
from rafter_kv.data.state.table.key_table import DEADLINE_BYTES, KEY_BYTES
from rafter_kv.data.values.collection import LISTPACK_MEMBER_BYTES_MAX, LISTPACK_MEMBERS_MAX, Value
from rafter_kv.data.values.expiring_hash import ExpiringHash
from rafter_kv.data.values.hash_value import HashValue
from rafter_kv.data.values.list_value import ListValue
from rafter_kv.data.values.long_string import LongString
from rafter_kv.data.values.set_value import SetValue
from rafter_kv.data.values.sorted_set import SortedSet
from rafter_kv.data.values.stream import Stream
from rafter_kv.data.values.table import Table
from rafter_kv.results import NOT_AN_INTEGER, SYNTAX_ERROR, Arguments, Result

# The limits of Redis, as they are by default.
_EMBEDDED_BYTES_MAX: Final = 44
_PACKED_LIST_BYTES_MAX: Final = 8192
_PACKED_FIELDS_MAX: Final = 512
_INTEGERS_MAX: Final = 512
_LISTPACK_BYTES: Final = 7
"""The size of an empty listpack."""

_NO_FREQUENCY: Final = (
    "-ERR An LFU maxmemory policy is not selected, access frequency not tracked. Please note that "
    "when switching between policies at runtime LRU and LFU data will take some time to adjust."
)
_NO_IDLE_TIME: Final = "-ERR idle time not tracked"
_TOO_MANY_KEYS: Final = f"{_NO_IDLE_TIME}: raise node.idle_time_keys_max, or set a maxmemory-policy"
_SUBCOMMAND: Final = (2, 2, 1)

command: Final = data_commands(group="generic")


@command(b"OBJECT|ENCODING", 3, READ, "2.2.3", "Returns the internal encoding of a value.",
         "O(N) where N is the number of members, up to 512, or 4,096 of a list.",
         positions=_SUBCOMMAND, tips=VARIES, access=Access.METADATA,
         differs="Reports the encoding that Redis would use with its default "
                 "settings.")  # fmt: skip
def encoding(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """OBJECT ENCODING key: the form in which Redis would load the value from a dump.

    For a sorted set, it is the encoding that Redis would currently use.
    """
    value = keyspace.look_at(arguments[2], now_ms)
    if isinstance(value, ListValue):
        return run_inline(_list_encoding(value))
    return None if value is None else _encoding(value)


@command(b"OBJECT|FREQ", 3, READ, "4.0.0", "Returns the logarithmic access frequency of a key.",
         positions=_SUBCOMMAND, tips=VARIES, access=Access.METADATA,
         differs="Refused in a transaction that writes.")  # fmt: skip
def frequency(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """OBJECT FREQ key: the logarithmic counter of an LFU policy."""
    key, usage = arguments[2], _usage(keyspace)
    if keyspace.look_at(key, now_ms) is None:
        return None
    if usage is None or not usage.rules.is_by_frequency:
        return _NO_FREQUENCY
    return usage.rules.frequency(usage.record_of(position_of(key)))


@command(b"OBJECT|IDLETIME", 3, READ, "2.2.3", "Returns the time since the last access to a key.",
         positions=_SUBCOMMAND, tips=VARIES, access=Access.METADATA,
         differs="Refused in a transaction that writes, and under `noeviction` in a group "
                 "with more than `node.idle_time_keys_max` keys. "
                 "Under `noeviction` it restarts when the leader changes.")  # fmt: skip
def idle_time(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """OBJECT IDLETIME key: seconds."""
    key, usage = arguments[2], _usage(keyspace)
    if keyspace.look_at(key, now_ms) is None:
        return None
    if usage is None:
        return _NO_IDLE_TIME if keyspace.repeats_reads else _TOO_MANY_KEYS
    return (usage.rules.now_ms - (usage.record_of(position_of(key)) >> 8)) // 1000


def _usage(keyspace: KeySpace) -> KeyUsage | None:
    """Return the access records, unless the result must be the same on all replicas."""
    return None if keyspace.repeats_reads else keyspace.usage


@command(b"OBJECT|REFCOUNT", 3, READ, "2.2.3",
         "Returns the number of references to the value of a key.", positions=_SUBCOMMAND,
         tips=VARIES, access=Access.METADATA)  # fmt: skip
def reference_count(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """OBJECT REFCOUNT key: 1, since keys share no values."""
    return None if keyspace.look_at(arguments[2], now_ms) is None else 1


@command(b"MEMORY|USAGE", -3, READ, "4.0.0", "Returns the memory usage of a key and its value.",
         positions=_SUBCOMMAND, group="server", access=Access.METADATA, traits=Trait.OF_ONE_REPLICA,
         differs="Counts all members and ignores `SAMPLES`.")  # fmt: skip
def memory_usage(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """MEMORY USAGE key [SAMPLES count]: bytes. All members are counted, whatever the options."""
    options = arguments[3:]
    while options:
        if options[0].upper() != b"SAMPLES" or len(options) == 1:
            return SYNTAX_ERROR
        samples = parse_integer(options[1])
        if samples is None:
            return NOT_AN_INTEGER
        if samples < 0:
            return SYNTAX_ERROR
        options = options[2:]
    if keyspace.repeats_reads:
        return _nominal_bytes(keyspace, arguments[2], now_ms)
    return keyspace.bytes_of(arguments[2], now_ms)


def _nominal_bytes(keyspace: KeySpace, key: bytes, now_ms: int) -> int | None:
    """Return a size that is equal on all replicas, however they store the key."""
    value = keyspace.look_at(key, now_ms)
    if value is None:
        return None
    size_bytes = len(value) if isinstance(value, (bytes, LongString)) else value.size_bytes
    return len(key) + KEY_BYTES + size_bytes + (DEADLINE_BYTES if keyspace.deadline_ms(key) else 0)


def _encoding(value: Value) -> bytes:
    match value:
        case bytes():
            if parse_integer(value) is not None:
                return b"int"
            return b"embstr" if len(value) <= _EMBEDDED_BYTES_MAX else b"raw"
        case HashValue():
            is_packed = len(value) <= _PACKED_FIELDS_MAX and _are_short(value.table)
            packed = b"listpackex" if isinstance(value, ExpiringHash) else b"listpack"
            return packed if is_packed else b"hashtable"
        case SetValue():
            members = value.table.members()
            if len(value) <= _INTEGERS_MAX and all(parse_integer(m) is not None for m in members):
                return b"intset"
            is_packed = len(value) <= LISTPACK_MEMBERS_MAX and _are_short(value.table)
            return b"listpack" if is_packed else b"hashtable"
        case SortedSet():
            return b"listpack" if value.is_compact else b"skiplist"
        case Stream():
            return b"stream"
    return b"raw"


def _are_short(table: Table) -> bool:
    return not table.has_longer(LISTPACK_MEMBER_BYTES_MAX)


def _list_encoding(value: ListValue) -> Incremental[Result]:
    if len(value) > _PACKED_LIST_BYTES_MAX:
        return b"quicklist"
    size_bytes = _LISTPACK_BYTES
    for elements in pages_of(value.between(0, len(value))):
        size_bytes += sum(map(_listpack_bytes, elements))
        if size_bytes > _PACKED_LIST_BYTES_MAX:
            return b"quicklist"
        yield len(elements)
    return b"listpack"


def _listpack_bytes(element: bytes) -> int:
    """Return an element's size in a listpack, including its header and trailing length."""
    number = parse_integer(element)
    if number is None:
        size = len(element) + (1 if len(element) < 64 else 2 if len(element) < 4096 else 5)
    elif 0 <= number < 128:
        size = 1
    elif -4096 <= number < 4096:
        size = 2
    else:
        size = 1 + next(width for width in (2, 3, 4, 8) if -1 <= number >> (8 * width - 1) <= 0)
    return size + (1 if size < 128 else 2)


_HELP: Final = (
    "ENCODING <key>",
    "    Return the kind of internal representation that Redis would use for the value",
    "    associated with a <key>.",
    "FREQ <key>",
    "    Return the logarithmic access frequency of the <key>. Needs an LFU policy.",
    "IDLETIME <key>",
    "    Return the seconds since the last access to the <key>.",
    "REFCOUNT <key>",
    "    Return the number of references of the value associated with the specified",
    "    <key>.",
)
MEMORY_HELP: Final = (
    "USAGE <key> [SAMPLES <count>]",
    "    Return memory in bytes used by <key> and its value. All nested values are",
    "    counted, whatever <count> is.",
)


command.container(b"OBJECT", "2.2.3", "object introspection", _HELP)
