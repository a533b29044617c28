"""Operations on keys whatever their values are: DEL, EXISTS, KEYS, SCAN, FLUSHALL."""

from collections.abc import Generator
from typing import NamedTuple

from rafter_kv.algorithms.patterns import parse_pattern
from rafter_kv.data_commands.arguments import parse_integer
from rafter_kv.data_commands.long_commands import begin, slices_of
from rafter_kv.results import (
    INVALID_CURSOR,
    NOT_AN_INTEGER,
    OK,
    SYNTAX_ERROR,
    TYPE_NONE,
    Arguments,
    Result,
)
from rafter_kv.slots import POSITION_BITS
from rafter_kv.state.key_walk import keys_of, pick_key, scan_keys
from rafter_kv.state.keyspace import BUCKET_COUNT, KeySpace, type_name

SCAN_COUNT_DEFAULT = 10
SCAN_COUNT_MAX = 10_000
"""Keys one SCAN looks at in a group, whatever its COUNT says: it may not hold the shard up."""


def delete(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DEL key [key ...], and UNLINK."""
    removed = 0
    for key in arguments[1:]:
        removed += keyspace.take(key, now_ms) is not None and keyspace.remove(key)
    return removed


def exists(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """EXISTS key [key ...], and TOUCH. A key named twice counts twice."""
    if arguments[0] == b"TOUCH":
        return sum(keyspace.read(key, now_ms) is not None for key in arguments[1:])
    return sum(keyspace.peek(key, now_ms) is not None for key in arguments[1:])


def type_(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """TYPE key."""
    value = keyspace.peek(arguments[1], now_ms)
    return TYPE_NONE if value is None else f"+{type_name(value)}"


def keys(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """KEYS pattern: all matching keys of the group."""
    return begin(_keys(keyspace, arguments[1], now_ms))


def _keys(keyspace: KeySpace, text: bytes, now_ms: int) -> Generator[int, None, Result]:
    pattern = yield from parse_pattern(text)
    found: list[Result] = []
    for number in range(BUCKET_COUNT):
        if keyspace.buckets[number]:
            matching = yield from pattern.select([*keys_of(keyspace, now_ms, number, number + 1)])
            found += matching
            yield len(keyspace.buckets[number])
    return found


class ScanOptions(NamedTuple):
    """What SCAN is asked for besides its cursor."""

    keys_count: int
    pattern: bytes
    type_name: str
    """In lower case; "" for all."""


def scan_options(arguments: Arguments) -> ScanOptions | str:
    """Return the options of a SCAN, the last of each kind, or the error that they are."""
    if len(arguments) % 2:
        return SYNTAX_ERROR
    count, pattern, kind = SCAN_COUNT_DEFAULT, b"*", ""
    for option, value in zip(arguments[2::2], arguments[3::2], strict=True):
        match option.upper():
            case b"COUNT":
                number = parse_integer(value)
                if number is None:
                    return NOT_AN_INTEGER
                if number < 1:
                    return SYNTAX_ERROR
                count = min(number, SCAN_COUNT_MAX)
            case b"MATCH":
                pattern = value
            case b"TYPE":
                kind = value.lower().decode("latin-1")
            case _:
                return SYNTAX_ERROR
    return ScanOptions(count, pattern, kind)


def scan(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SCAN position [MATCH pattern] [COUNT count] [TYPE type], within this group.

    The result is [next position as text, keys]; position 0 is the start, and as next position
    the end of the group. `dispatch.scanning` makes one cursor of group and position.
    """
    position = parse_integer(arguments[1])
    if position is None or not 0 <= position < 1 << POSITION_BITS:
        return INVALID_CURSOR
    options = scan_options(arguments)
    if isinstance(options, str):
        return options
    return begin(_scan(keyspace, position, options, now_ms))


def _scan(
    keyspace: KeySpace, position: int, options: ScanOptions, now_ms: int
) -> Generator[int, None, Result]:
    page = yield from scan_keys(keyspace, position, options.keys_count, now_ms)
    pattern = yield from parse_pattern(options.pattern)
    matching, kind = (yield from pattern.select(page.keys)), options.type_name
    found: list[Result] = []
    for part in slices_of(matching):
        found += [key for key in part if not kind or keyspace.is_of(key, kind)]
        yield len(part) // 2
    return [b"%d" % page.position, found]


def dbsize(keyspace: KeySpace, _arguments: Arguments, _now_ms: int) -> Result:
    """DBSIZE. Keys past their deadline count until they are removed, as in Redis."""
    return keyspace.key_count - keyspace.hidden_count


def randomkey(keyspace: KeySpace, _arguments: Arguments, now_ms: int) -> Result:
    """RANDOMKEY, within this group: [number of keys, key], or an empty list."""
    key = pick_key(keyspace, now_ms)
    return [] if key is None else [keyspace.key_count - keyspace.hidden_count, key]


def flush(keyspace: KeySpace, arguments: Arguments, _now_ms: int) -> Result:
    """FLUSHALL [ASYNC | SYNC], and FLUSHDB for one database."""
    if len(arguments) > 2 or (
        len(arguments) == 2 and arguments[1].upper() not in (b"ASYNC", b"SYNC")
    ):
        return SYNTAX_ERROR
    if arguments[0] == b"FLUSHALL":
        keyspace.databases.clear()
    else:
        keyspace.clear()
    return OK
