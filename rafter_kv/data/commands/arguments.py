"""Parses integers and shared options as Redis does.

An operation executes a command. It is a function (keyspace, arguments, now_ms) -> result, with the
canonical name at arguments[0] and valid arity. User errors are results or CommandError; any other
exception is a bug and stops the shard.
"""

from collections.abc import Iterator
from typing import Final

from mypy_extensions import i64

from rafter_kv.results import (
    NOT_AN_INTEGER,
    SYNTAX_ERROR,
    TOO_FEW_KEYS,
    Arguments,
    CommandError,
    invalid_expire,
)

INTEGER_MAX: Final = (1 << 63) - 1
INTEGER_MIN: Final = -(1 << 63)

_NATIVE_END: Final = 1 << 61
_LENGTH_MAX: Final = 20
_NATIVE_DIGITS_MAX: Final = 18
_TEXT_COUNT: Final = 1024
_TEXTS: Final = [b"%d" % value for value in range(_TEXT_COUNT)]
_MINUS: Final = 45
_ZERO: Final = 48

_UNIT_MILLISECONDS: Final = {b"EX": 1000, b"EXAT": 1000, b"PX": 1, b"PXAT": 1}


def is_int64(value: int) -> bool:
    """Return whether a number fits 64 bits. Compiled code compares only 62 bits natively."""
    return -_NATIVE_END < value < _NATIVE_END or INTEGER_MIN <= value <= INTEGER_MAX


def integer_text(value: int) -> bytes:
    """Return a number in decimal."""
    return _TEXTS[value] if 0 <= value < _TEXT_COUNT else b"%d" % value


def parse_integer(text: bytes) -> int | None:
    """Parse a signed 64-bit integer in canonical form; return None for anything else.

    No sign "+", no leading zeros, no spaces, no "-0" (Redis's string2ll).
    """
    length: i64 = len(text)
    if not 0 < length <= _LENGTH_MAX:
        return None
    first: i64 = 1 if length > 1 and text[0] == _MINUS else 0
    if length > 1 and text[first] == _ZERO:
        return None
    value: i64 = 0
    at = first
    while at < length:
        digit: i64 = text[at] - _ZERO
        if not 0 <= digit <= 9:
            return None
        if length <= _NATIVE_DIGITS_MAX:
            value = 10 * value + digit
        at += 1
    if length <= _NATIVE_DIGITS_MAX:
        return int(-value if first else value)
    whole = int(text)
    return whole if is_int64(whole) else None


def require_integer(text: bytes, error: str = NOT_AN_INTEGER) -> int:
    """Parse an integer argument. Raises CommandError with `error`."""
    value = parse_integer(text)
    if value is None:
        raise CommandError(error)
    return value


def integer_at_least(text: bytes, lowest: int, error: str) -> int:
    """Parse an integer argument. Raises CommandError if it is invalid or below `lowest`."""
    value = parse_integer(text)
    if value is None or value < lowest:
        raise CommandError(error)
    return value


def index_span(first: int, last: int, count: int) -> tuple[int, int]:
    """Return begin and end of an inclusive range within `count` items; 0, 0 if it is empty.

    Negative indexes count from the end.
    """
    begin = max(first + count, 0) if first < 0 else first
    end = min(last + count if last < 0 else last, count - 1) + 1
    return (begin, end) if begin < end else (0, 0)


def parse_multiple_pop(words: Arguments, sides: dict[bytes, bool]) -> tuple[Arguments, int, bool]:
    """Parse `numkeys key [key ...] side [COUNT count]` of LMPOP, ZMPOP and their variants.

    Returns the keys, the count, and the side's value in `sides`. Raises CommandError.
    """
    end = 1 + integer_at_least(words[0], 1, TOO_FEW_KEYS)
    side = sides.get(words[end].upper()) if end < len(words) else None
    if side is None:
        raise CommandError(SYNTAX_ERROR)
    options = words[end + 1 :]
    if not options:
        return words[1:end], 1, side
    if len(options) < 2 or options[0].upper() != b"COUNT":
        raise CommandError(SYNTAX_ERROR)
    count = integer_at_least(options[1], 1, "-ERR count should be greater than 0")
    if len(options) > 2:
        raise CommandError(SYNTAX_ERROR)
    return words[1:end], count, side


VALUE_CONDITIONS: Final = (b"IFEQ", b"IFNE", b"IFDEQ", b"IFDNE")
"""Options that compare a value, or its digest, with an argument."""


class SetOptions:
    """The validated options of SET and GETEX."""

    __slots__ = ("condition", "expected", "expiry", "expiry_value", "returns_old", "ttl")

    def __init__(self) -> None:
        self.condition = b""
        """NX, XX, one of VALUE_CONDITIONS, or empty."""
        self.expected = b""
        """The operand of the comparison."""
        self.expiry = b""
        """EX, PX, EXAT, PXAT, or empty."""
        self.expiry_value = b""
        self.ttl = b""
        """KEEPTTL, PERSIST, or empty."""
        self.returns_old = False


def parse_set_options(arguments: Arguments, first: int) -> SetOptions | None:
    """Parse what follows the key of GETEX or the value of SET; None is a syntax error.

    An option may be repeated, the last one counts; two of a kind that differ exclude each other
    (Redis's parseExtendedStringArgumentsOrReply).
    """
    is_set = arguments[0] == b"SET"
    options = SetOptions()
    remaining = iter(arguments[first:])
    for argument in remaining:
        option = argument.upper()
        if is_set and option in (b"NX", b"XX"):
            if options.condition not in (b"", option):
                return None
            options.condition = option
        elif is_set and option in VALUE_CONDITIONS:
            expected = next(remaining, None)
            if options.condition or expected is None:
                return None
            options.condition, options.expected = option, expected
        elif is_set and option == b"GET":
            options.returns_old = True
        elif option == (b"KEEPTTL" if is_set else b"PERSIST"):
            if options.expiry:
                return None
            options.ttl = option
        elif not _parse_expiry(option, remaining, options):
            return None
    return options


def _parse_expiry(option: bytes, remaining: Iterator[bytes], options: SetOptions) -> bool:
    value = next(remaining, None)
    if option not in _UNIT_MILLISECONDS or value is None:
        return False
    if options.ttl or options.expiry not in (b"", option):
        return False
    options.expiry, options.expiry_value = option, value
    return True


def expiry_deadline(name: bytes, option: bytes, value: bytes, now_ms: int) -> int | str:
    """Return the absolute deadline that EX, PX, EXAT or PXAT asks for, or the error line."""
    amount = parse_integer(value)
    if amount is None:
        return NOT_AN_INTEGER
    deadline_ms = amount * _UNIT_MILLISECONDS[option]
    if option in (b"EX", b"PX"):
        deadline_ms += now_ms
    if amount <= 0 or deadline_ms > INTEGER_MAX:
        return invalid_expire(name)
    return deadline_ms


def option_count(arguments: Arguments, option: bytes, distance: int) -> int | None:
    """Return the number at a distance behind an option, without checking the other arguments.

    It is 0 if that is no number, and None without the option.
    """
    for at in range(2, len(arguments) - distance):
        if arguments[at].upper() == option:
            return parse_integer(arguments[at + distance]) or 0
    return None


def random_repeats(arguments: Arguments) -> int:
    """Return how often `key [count]` may choose the same member: only a negative count repeats."""
    return max(1, -(parse_integer(arguments[2]) or 0)) if len(arguments) > 2 else 1
