"""Operations on values as numbers: the INCR family. A key's deadline stays as it is."""

from typing import Final

from rafter_kv.data.algorithms import long_double
from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.arguments import INTEGER_MIN, integer_text, is_int64, parse_integer
from rafter_kv.data.commands.declare import GROW_FAST, data_commands
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.results import (
    DECREMENT_OVERFLOW,
    INCREMENT_NOT_FINITE,
    INCREMENT_OVERFLOW,
    NOT_A_FLOAT,
    NOT_AN_INTEGER,
    Arguments,
    Result,
    word_at,
)

command: Final = data_commands(group="string")


@command(b"INCR", 2, GROW_FAST, "1.0.0", "Increments the integer value of a key by one.",
         traits=Trait.SHORT_WRITE)  # fmt: skip
def incr(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """INCR key."""
    return _increment(keyspace, word_at(arguments, 1), 1, now_ms)


@command(b"DECR", 2, GROW_FAST, "1.0.0", "Decrements the integer value of a key by one.",
         traits=Trait.SHORT_WRITE)  # fmt: skip
def decr(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DECR key."""
    return _increment(keyspace, arguments[1], -1, now_ms)


@command(b"INCRBY", 3, GROW_FAST, "1.0.0", "Increments the integer value of a key by a number.",
         traits=Trait.SHORT_WRITE)  # fmt: skip
def incrby(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """INCRBY key increment."""
    amount = parse_integer(arguments[2])
    if amount is None:
        return NOT_AN_INTEGER
    return _increment(keyspace, arguments[1], amount, now_ms)


@command(b"DECRBY", 3, GROW_FAST, "1.0.0", "Decrements the integer value of a key by a number.",
         traits=Trait.SHORT_WRITE)  # fmt: skip
def decrby(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """DECRBY key decrement."""
    amount = parse_integer(arguments[2])
    if amount is None:
        return NOT_AN_INTEGER
    if amount == INTEGER_MIN:
        return DECREMENT_OVERFLOW
    return _increment(keyspace, arguments[1], -amount, now_ms)


@command(b"INCRBYFLOAT", 3, GROW_FAST, "2.6.0",
         "Increments the floating point value of a key by a number.")  # fmt: skip
def incrbyfloat(keyspace: KeySpace, arguments: Arguments, now_ms: int) -> Result:
    """INCRBYFLOAT key increment. The sum has 80-bit extended precision (see `long_double`)."""
    value = keyspace.take_string(arguments[1], now_ms)
    total = _float_sum(value if value is not None else b"0", arguments[2])
    if isinstance(total, bytes):
        keyspace.replace(arguments[1], total, b"incrbyfloat")
    return total


def _increment(keyspace: KeySpace, key: bytes, amount: int, now_ms: int) -> Result:
    text = keyspace.take_string(key, now_ms)
    value = 0 if text is None else parse_integer(text)
    if value is None:
        return NOT_AN_INTEGER
    value += amount
    if not is_int64(value):
        return INCREMENT_OVERFLOW
    keyspace.replace(key, integer_text(value), b"incrby")
    return value


def _float_sum(augend: bytes, addend: bytes) -> bytes | str:
    infinite = False
    parsed = []
    for text in (augend, addend):
        try:
            number = long_double.parse_ratio(text)
        except long_double.NotFiniteError:
            infinite = True
            continue
        if number is None:
            return NOT_A_FLOAT
        parsed.append(number)
    if infinite:
        return INCREMENT_NOT_FINITE
    try:
        return long_double.render(long_double.add(parsed[0], parsed[1]))
    except long_double.NotFiniteError:
        return INCREMENT_NOT_FINITE
