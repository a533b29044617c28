"""String commands: GET, SET and their variants, APPEND and substrings."""

from typing import Final

from rafter_core.slices import STEPS_PER_SLICE, Incremental
from rafter_kv.costs import BYTES_PER_STEP
from rafter_kv.data.command_spec import Access, Routing, Trait
from rafter_kv.data.commands.absolute_times import shift_options
from rafter_kv.data.commands.arguments import (
    VALUE_CONDITIONS,
    expiry_deadline,
    parse_integer,
    parse_set_options,
)
from rafter_kv.data.commands.conditional import is_met
from rafter_kv.data.commands.declare import (
    ALL_SUCCEEDED,
    BY_SHARD,
    EACH,
    GROW,
    GROW_FAST,
    PAIRS,
    PER_BYTE,
    PER_KEY,
    READ,
    READ_FAST,
    WRITE_FAST,
    data_commands,
)
from rafter_kv.data.commands.limit_errors import with_string_limit
from rafter_kv.data.commands.long_commands import incremental
from rafter_kv.data.commands.long_replies import reply_of_strings, text_between, whole_text
from rafter_kv.data.growth_rules import Lengthens
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.string_limit import write_limit
from rafter_kv.data.values.long_string import LongString
from rafter_kv.results import (
    NOT_AN_INTEGER,
    OFFSET_OUT_OF_RANGE,
    OK,
    STRING_TOO_LONG,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    Result,
    word_at,
    wrong_arity,
)

command: Final = data_commands(group="string")


@command(b"GET", 2, READ_FAST, "1.0.0", "Returns the value of a key.", traits=Trait.PLAIN_READ)
def get(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GET key."""
    return whole_text(keyspace.read_text(arguments[1], now_ms))


def _set_access(arguments: Arguments) -> Access:
    options = [word.upper() for word in arguments[3:]]
    reads = b"GET" in options or any(word in VALUE_CONDITIONS for word in options)
    return Access.READ_WRITE if reads else Access.WRITE


def _set_level(arguments: Arguments) -> int:
    options = parse_set_options([b"SET", *arguments[1:]], 3) if len(arguments) > 4 else None
    return 1 if options is not None and options.condition in VALUE_CONDITIONS else 0


@command(b"SET", -3, GROW, "1.0.0",
         "Sets the value of a key, with an optional condition and expiration.", access=_set_access,
         traits=Trait.TAKES_VALUE, shift_times=shift_options(3, b"EXAT", b"PXAT"),
         find_level=_set_level,
         differs="Also supports IFEQ, IFNE, IFDEQ and IFDNE from later Redis "
                 "versions.")  # fmt: skip
def set_(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SET key value [condition] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL].

    The condition is NX, XX, or one of VALUE_CONDITIONS with its argument.
    """
    key, value = arguments[1], arguments[2]
    if len(arguments) == 3:
        keyspace.put(key, value, b"set")
        return OK
    if len(arguments) == 5 and arguments[3] in (b"EX", b"PX"):
        return _set_expiring(keyspace, (b"SET", key, arguments[4], value), arguments[3], now_ms)
    options = parse_set_options(arguments, 3)
    if options is None:
        return SYNTAX_ERROR
    deadline_ms: int | None = None
    if options.expiry:
        computed = expiry_deadline(b"SET", options.expiry, options.expiry_value, now_ms)
        if isinstance(computed, str):
            return computed
        deadline_ms = computed
    if not (options.condition or options.ttl or options.returns_old):
        put_until(keyspace, key, value, deadline_ms, now_ms)
        return OK
    old = keyspace.take(key, now_ms)
    is_compared = options.condition in VALUE_CONDITIONS
    if (options.returns_old or is_compared) and old is not None and not isinstance(old, bytes):
        old = keyspace.joined(key, old)
        if not isinstance(old, bytes):
            return WRONG_TYPE
    if is_compared:
        is_set = is_met(options.condition, options.expected, old if type(old) is bytes else None)
    else:
        is_set = not options.condition or (old is None) == (options.condition == b"NX")
    if is_set and options.ttl:
        keyspace.replace(key, value, b"set")
    elif is_set:
        put_until(keyspace, key, value, deadline_ms, now_ms)
    if options.returns_old:
        keyspace.count_read(old)
        return old if isinstance(old, bytes) else None
    return OK if is_set else None


@command(b"SETNX", 3, GROW_FAST, "1.0.0", "Sets the value of a key only if the key does not exist.",
         access=Access.WRITE)  # fmt: skip
def setnx(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETNX key value."""
    if keyspace.take(arguments[1], now_ms) is not None:
        return 0
    keyspace.put(arguments[1], arguments[2], b"set")
    return 1


@command(b"PSETEX", 4, GROW, "2.6.0", "Sets the value of a key and its expiration in milliseconds.",
         access=Access.WRITE, traits=Trait.SHORT_WRITE)  # fmt: skip
@command(b"SETEX", 4, GROW, "2.0.0", "Sets the value of a key and its expiration in seconds.",
         access=Access.WRITE, traits=Trait.SHORT_WRITE)  # fmt: skip
def setex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETEX key seconds value, and PSETEX key milliseconds value."""
    name, key, amount, value = arguments
    unit = b"PX" if name == b"PSETEX" else b"EX"
    return _set_expiring(keyspace, (name, key, amount, value), unit, now_ms)


def _set_expiring(
    keyspace: KeySpace, words: tuple[bytes, bytes, bytes, bytes], unit: bytes, now_ms: int
) -> Result:
    name, key, amount, value = words
    deadline_ms = expiry_deadline(name, unit, amount, now_ms)
    if isinstance(deadline_ms, str):
        return deadline_ms
    put_until(keyspace, key, value, deadline_ms, now_ms)
    return OK


@command(b"GETSET", 3, GROW_FAST, "1.0.0", "Sets the value of a key and returns the previous one.",
         traits=Trait.TAKES_VALUE)  # fmt: skip
def getset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETSET key value."""
    old = keyspace.get(arguments[1], now_ms)
    keyspace.put(arguments[1], arguments[2], b"set")
    return old


@command(b"GETDEL", 2, WRITE_FAST, "6.2.0", "Returns the value of a key and deletes the key.",
         traits=Trait.TAKES_VALUE | Trait.REMOVES)  # fmt: skip
def getdel(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETDEL key."""
    old = keyspace.get(arguments[1], now_ms)
    keyspace.remove(arguments[1])
    return old


@command(b"GETEX", -2, WRITE_FAST, "6.2.0",
         "Returns the value of a key and sets or removes its expiration.",
         traits=Trait.DROPPABLE_REPLY,
         shift_times=shift_options(2, b"EXAT", b"PXAT"))  # fmt: skip
def getex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETEX key [EX s | PX ms | EXAT s | PXAT ms | PERSIST]."""
    options = parse_set_options(arguments, 2)
    if options is None:
        return SYNTAX_ERROR
    key = arguments[1]
    value = keyspace.take_string(key, now_ms)
    keyspace.count_read(value)
    if value is None:
        return None
    if options.expiry:
        deadline_ms = expiry_deadline(b"GETEX", options.expiry, options.expiry_value, now_ms)
        if isinstance(deadline_ms, str):
            return deadline_ms
        if deadline_ms <= now_ms:
            keyspace.remove(key)
        else:
            keyspace.set_deadline(key, deadline_ms)
    elif options.ttl:
        keyspace.clear_deadline(key)
    return value


@command(b"MGET", -2, READ_FAST, "1.0.0", "Returns the values of one or more keys.", PER_KEY,
         positions=EACH, routing=Routing.SPLIT_ARRAY, tips=BY_SHARD,
         traits=Trait.PLAIN_READ)  # fmt: skip
@incremental
def mget(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """MGET key [key ...]. Values of other types are returned as nil."""
    values: list[bytes | None] = []
    for at in range(1, len(arguments)):
        key = word_at(arguments, at)
        value = keyspace.read(key, now_ms)
        if isinstance(value, LongString):
            cost = len(value) // BYTES_PER_STEP
            value = keyspace.joined(key, value)
            yield cost
        values.append(value if isinstance(value, bytes) else None)
    return reply_of_strings(values)


@command(b"MSET", -3, GROW, "1.0.1", "Sets the values of one or more keys atomically.", PER_KEY,
         positions=PAIRS, routing=Routing.SAME_GROUP, tips=(*BY_SHARD, *ALL_SUCCEEDED),
         access=Access.WRITE, traits=Trait.SHORT_WRITE)  # fmt: skip
@command(b"MSETNX", -3, GROW, "1.0.1",
         "Sets the values of one or more keys, only if none of them exists.", PER_KEY,
         positions=PAIRS, routing=Routing.SAME_GROUP, tips=(*BY_SHARD, "response_policy:agg_min"),
         access=Access.WRITE)  # fmt: skip
@incremental
def mset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Incremental[Result]:
    """MSET key value [key value ...], and MSETNX, which sets nothing if any key exists."""
    if len(arguments) % 2 == 0:
        return wrong_arity(arguments[0])
    only_new = arguments[0] == b"MSETNX"
    for at in range(1, len(arguments) if only_new else 0, 2):
        if keyspace.take(arguments[at], now_ms) is not None:
            return 0
        yield 1
    for at in range(1, len(arguments), 2):
        keyspace.put(word_at(arguments, at), word_at(arguments, at + 1), b"set")
        if (at + 1) % STEPS_PER_SLICE == 0:
            yield STEPS_PER_SLICE
    return 1 if only_new else OK


@command(b"APPEND", 3, GROW_FAST, "2.0.0", "Appends to the value of a key, creating it if needed.",
         PER_BYTE, access=Access.WRITE)  # fmt: skip
def append(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """APPEND key value."""
    key, tail = arguments[1], arguments[2]
    value = keyspace.take_text(key, now_ms)
    length = 0 if value is None else len(value)
    if length and length + len(tail) > write_limit(keyspace):
        return with_string_limit(keyspace, STRING_TOO_LONG, length + len(tail))
    return keyspace.write_part(key, value, length, tail, b"append")


@command(b"STRLEN", 2, READ_FAST, "2.2.0", "Returns the length of the value of a key.",
         access=Access.METADATA, traits=Trait.PLAIN_READ)  # fmt: skip
def strlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """STRLEN key."""
    return len(keyspace.read_text(arguments[1], now_ms) or b"")


@command(b"GETRANGE", 4, READ, "2.4.0", "Returns a substring of a string.", PER_BYTE,
         traits=Trait.PLAIN_READ)  # fmt: skip
@command(b"SUBSTR", 4, READ, "1.0.0", "Deprecated alias of GETRANGE.", PER_BYTE,
         traits=Trait.PLAIN_READ)  # fmt: skip
def getrange(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETRANGE key start end, and its old name SUBSTR. Both borders are included."""
    start, end = parse_integer(arguments[2]), parse_integer(arguments[3])
    if start is None or end is None:
        return NOT_AN_INTEGER
    value = keyspace.read_text(arguments[1], now_ms) or b""
    if start < 0 and end < 0 and start > end:
        return b""
    start = max(start + len(value), 0) if start < 0 else start
    end = max(end + len(value), 0) if end < 0 else end
    return text_between(value, start, end + 1)


def _patched_length(arguments: Arguments) -> int:
    return (parse_integer(arguments[2]) or 0) + len(arguments[3])


@command(b"SETRANGE", 4, GROW, "2.2.0", "Overwrites part of a string, starting at an offset.",
         PER_BYTE, access=Access.WRITE, growth=Lengthens(_patched_length))  # fmt: skip
def setrange(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETRANGE key offset value. A gap is filled with zero bytes."""
    key, patch = arguments[1], arguments[3]
    offset = parse_integer(arguments[2])
    if offset is None:
        return NOT_AN_INTEGER
    if offset < 0:
        return OFFSET_OUT_OF_RANGE
    value = keyspace.take_text(key, now_ms)
    if not patch:
        return 0 if value is None else len(value)
    if offset + len(patch) > write_limit(keyspace):
        return with_string_limit(keyspace, STRING_TOO_LONG, offset + len(patch))
    return keyspace.write_part(key, value, offset, patch, b"setrange")


def put_until(
    keyspace: KeySpace, key: bytes, value: bytes, deadline_ms: int | None, now_ms: int
) -> None:
    """Set a value that expires at `deadline_ms`, or delete the key if that has passed."""
    if deadline_ms is None:
        keyspace.put(key, value, b"set")
    elif deadline_ms <= now_ms:
        keyspace.put(key, value, b"set")
        keyspace.notify(b"expire", key)
        keyspace.remove(key, b"expired")
    else:
        keyspace.put(key, value, b"set", deadline_ms)
        keyspace.notify(b"expire", key)
