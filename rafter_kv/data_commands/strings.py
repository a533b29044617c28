"""Operations on values as strings of bytes: SET with all its options, GET and its kin, ranges."""

from collections.abc import Generator

from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data_commands.arguments import (
    VALUE_CONDITIONS,
    expiry_deadline,
    parse_integer,
    parse_set_options,
)
from rafter_kv.data_commands.conditional import is_met
from rafter_kv.data_commands.long_strings import (
    after_dividing,
    after_joining,
    is_undivided,
    text_between,
    whole_text,
    write_part,
)
from rafter_kv.results import (
    NOT_AN_INTEGER,
    OFFSET_OUT_OF_RANGE,
    OK,
    STRING_TOO_LONG,
    SYNTAX_ERROR,
    WRONG_TYPE,
    Arguments,
    LongCommand,
    Result,
    wrong_arity,
)
from rafter_kv.state.keyspace import VALUE_BYTES_MAX, KeySpace, joined
from rafter_kv.values.long_string import LongString


def get(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GET key."""
    return whole_text(keyspace.read_text(arguments[1], now_ms))


def set_(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SET key value [condition] [GET] [EX s | PX ms | EXAT s | PXAT ms | KEEPTTL].

    The condition is NX, XX, or one of VALUE_CONDITIONS with its argument.
    """
    key, value = arguments[1], arguments[2]
    if len(arguments) == 3:
        keyspace.put(key, value, b"set")
        return OK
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
        _put_until(keyspace, key, value, deadline_ms, now_ms)
        return OK
    old = keyspace.take(key, now_ms)
    is_compared = options.condition in VALUE_CONDITIONS
    if (options.returns_old or is_compared) and old is not None and not isinstance(old, bytes):
        if isinstance(old, LongString):
            return after_joining((key,), set_, keyspace, arguments, now_ms)
        return WRONG_TYPE
    if is_compared:
        is_set = is_met(options.condition, options.expected, old if type(old) is bytes else None)
    else:
        is_set = not options.condition or (old is None) == (options.condition == b"NX")
    if is_set and options.ttl:
        keyspace.replace(key, value, b"set")
    elif is_set:
        _put_until(keyspace, key, value, deadline_ms, now_ms)
    if options.returns_old:
        keyspace.count_read(old)
        return old if isinstance(old, bytes) else None
    return OK if is_set else None


def setnx(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETNX key value."""
    if keyspace.take(arguments[1], now_ms) is not None:
        return 0
    keyspace.put(arguments[1], arguments[2], b"set")
    return 1


def setex(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """SETEX key seconds value, and PSETEX key milliseconds value."""
    name, key, amount, value = arguments
    deadline_ms = expiry_deadline(name, b"PX" if name == b"PSETEX" else b"EX", amount, now_ms)
    if isinstance(deadline_ms, str):
        return deadline_ms
    _put_until(keyspace, key, value, deadline_ms, now_ms)
    return OK


def getset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETSET key value."""
    old = keyspace.get(arguments[1], now_ms)
    keyspace.put(arguments[1], arguments[2], b"set")
    return old


def getdel(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """GETDEL key."""
    old = keyspace.get(arguments[1], now_ms)
    keyspace.remove(arguments[1])
    return old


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


def mget(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """MGET key [key ...]. Values that are no strings are answered as if they were not there."""
    values = [joined(keyspace.read(key, now_ms)) for key in arguments[1:]]
    return [value if isinstance(value, bytes) else None for value in values]


def mset(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """MSET key value [key value ...], and MSETNX, which sets all or, if one is there, none."""
    if len(arguments) % 2 == 0:
        return wrong_arity(arguments[0])
    only_new = arguments[0] == b"MSETNX"
    if only_new and len(arguments) > STEPS_PER_SLICE:
        return LongCommand(_msetnx_in_slices(keyspace, arguments, now_ms))
    keys = arguments[1::2]
    if only_new and any(keyspace.take(key, now_ms) is not None for key in keys):
        return 0
    for key, value in zip(keys, arguments[2::2], strict=True):
        keyspace.put(key, value, b"set")
    return 1 if only_new else OK


def _msetnx_in_slices(
    keyspace: KeySpace, arguments: Arguments, now_ms: int
) -> Generator[int, None, Result]:
    """Do what `mset` does for MSETNX, some hundred keys at a time: it cannot be divided."""
    size = STEPS_PER_SLICE
    for begin in range(1, len(arguments), size):
        keys = arguments[begin : begin + size : 2]
        if any(keyspace.take(key, now_ms) is not None for key in keys):
            return 0
        yield size
    for begin in range(1, len(arguments), size):
        pairs = arguments[begin : begin + size]
        for key, value in zip(pairs[::2], pairs[1::2], strict=True):
            keyspace.put(key, value, b"set")
        yield size
    return 1


def append(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """APPEND key value."""
    key, tail = arguments[1], arguments[2]
    value = keyspace.take_text(key, now_ms)
    length = 0 if value is None else len(value)
    if length and length + len(tail) > VALUE_BYTES_MAX:
        return STRING_TOO_LONG
    if is_undivided(value):
        return after_dividing(append, keyspace, arguments, now_ms)
    return write_part(keyspace, key, value, length, tail, b"append")


def strlen(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """STRLEN key."""
    return len(keyspace.read_text(arguments[1], now_ms) or b"")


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
    if offset + len(patch) > VALUE_BYTES_MAX:
        return STRING_TOO_LONG
    if is_undivided(value):
        return after_dividing(setrange, keyspace, arguments, now_ms)
    return write_part(keyspace, key, value, offset, patch, b"setrange")


def _put_until(
    keyspace: KeySpace, key: bytes, value: bytes, deadline_ms: int | None, now_ms: int
) -> None:
    """Set a value that goes at `deadline_ms`; if that has passed, the key is gone at once."""
    if deadline_ms is None:
        keyspace.put(key, value, b"set")
    elif deadline_ms <= now_ms:
        keyspace.put(key, value, b"set")
        keyspace.notify(b"expire", key)
        keyspace.remove(key, b"expired")
    else:
        keyspace.replace(key, value, b"set")
        keyspace.set_deadline(key, deadline_ms)
