"""The arguments of the hash commands that have a FIELDS clause. Errors are those of Redis 8."""

from typing import Final

from rafter_kv.data_commands.arguments import INTEGER_MAX, parse_integer
from rafter_kv.results import NOT_AN_INTEGER, Arguments, CommandError, invalid_expire, printable
from rafter_kv.values.expiring_hash import DEADLINE_MAX

EXPIRE_UNITS: Final = {
    b"HEXPIRE": b"EX",
    b"HPEXPIRE": b"PX",
    b"HEXPIREAT": b"EXAT",
    b"HPEXPIREAT": b"PXAT",
}
_UNITS: Final = (b"EX", b"PX", b"EXAT", b"PXAT")
_NO_FIELDS: Final = "-ERR Mandatory argument FIELDS is missing or not at the right position"
_MISMATCH: Final = "-ERR The `numfields` parameter must match the number of arguments"


class FieldOptions:
    """The parsed arguments. The fields, in HSETEX with their values, are at `first` up to `end`."""

    __slots__ = ("condition", "deadline_ms", "end", "expiry", "first", "time_at")

    def __init__(self) -> None:
        self.first = self.end = 0
        self.condition = b""
        """NX, XX, GT, LT, FNX, FXX, or empty."""
        self.expiry = b""
        """EX, PX, EXAT, PXAT, KEEPTTL, PERSIST, or empty."""
        self.time_at = 0
        """The position of the time, 0 if there is none."""
        self.deadline_ms = 0


def parse_fields(arguments: Arguments, now_ms: int) -> FieldOptions:
    """Parse any of these commands. Raises CommandError."""
    name, options = arguments[0], FieldOptions()
    if name in EXPIRE_UNITS:
        options.expiry = EXPIRE_UNITS[name]
        _parse_time(arguments, 2, options, now_ms)
        _parse_expire(arguments, options)
    elif name in (b"HGETEX", b"HSETEX"):
        _parse_get_or_set(arguments, options, now_ms)
    else:
        if arguments[2].upper() != b"FIELDS":
            raise CommandError(_NO_FIELDS)
        count = _count(arguments, 3, "Number of fields must be a positive integer", INTEGER_MAX)
        options.first, options.end = 4, 4 + count
        if options.end != len(arguments):
            raise CommandError(_MISMATCH)
    return options


def _parse_expire(arguments: Arguments, options: FieldOptions) -> None:
    at, conditions = 3, 0
    while at < len(arguments):
        word = arguments[at].upper()
        if word == b"FIELDS":
            if options.first:
                raise CommandError("-ERR FIELDS keyword specified multiple times")
            if at >= len(arguments) - 2:
                raise CommandError("-ERR FIELDS requires at least numfields and one field argument")
            count = _count(arguments, at + 1, "Parameter `numFields` should be greater than 0")
            at = _take_fields(arguments, at, count, options)
        elif word in (b"NX", b"XX", b"GT", b"LT"):
            conditions += word != options.condition
            options.condition = word
            at += 1
        else:
            raise CommandError(f"-ERR unknown argument: {printable(arguments[at])}")
    if not options.first:
        raise CommandError("-ERR missing FIELDS argument")
    if conditions > 1:
        raise CommandError("-ERR Multiple condition flags specified")


def _parse_get_or_set(arguments: Arguments, options: FieldOptions, now_ms: int) -> None:
    is_set = arguments[0] == b"HSETEX"
    timeless = b"KEEPTTL" if is_set else b"PERSIST"
    at = 2
    while at < len(arguments):
        word = arguments[at].upper()
        if word == b"FIELDS":
            if options.first:
                raise CommandError("-ERR FIELDS keyword specified multiple times")
            if at + 1 >= len(arguments):
                raise CommandError("-ERR wrong number of arguments")
            count = _count(arguments, at + 1, "invalid number of fields")
            at = _take_fields(arguments, at, 2 * count if is_set else count, options)
            continue
        if word in _UNITS or word == timeless:
            if options.expiry:
                names = f"EX, PX, EXAT, PXAT or {timeless.decode()}"
                raise CommandError(f"-ERR Only one of {names} arguments can be specified")
            options.expiry = word
            if word != timeless:
                at += 1
                _parse_time(arguments, at, options, now_ms)
        elif is_set and word in (b"FNX", b"FXX"):
            if options.condition:
                raise CommandError("-ERR Only one of FXX or FNX arguments can be specified")
            options.condition = word
        else:
            raise CommandError(f"-ERR unknown argument: {printable(arguments[at])}")
        at += 1
    if not options.first:
        raise CommandError("-ERR missing FIELDS argument")


def _count(arguments: Arguments, at: int, error: str, count_max: int = (1 << 31) - 1) -> int:
    count = parse_integer(arguments[at])
    if count is None or not 1 <= count <= count_max:
        raise CommandError(f"-ERR {error}")
    return count


def _take_fields(arguments: Arguments, at: int, count: int, options: FieldOptions) -> int:
    """Take the clause that begins at `at`, and return the position after it."""
    options.first, options.end = at + 2, at + 2 + count
    if options.end > len(arguments):
        raise CommandError("-ERR wrong number of arguments")
    return options.end


def _parse_time(arguments: Arguments, at: int, options: FieldOptions, now_ms: int) -> None:
    if at == len(arguments):
        raise CommandError("-ERR missing expire time")
    amount = parse_integer(arguments[at])
    if amount is None:
        raise CommandError(NOT_AN_INTEGER)
    if amount < 0:
        raise CommandError("-ERR invalid expire time, must be >= 0")
    deadline_ms = amount * 1000 if options.expiry.startswith(b"E") else amount
    if not options.expiry.endswith(b"AT"):
        deadline_ms += now_ms
    if deadline_ms > DEADLINE_MAX:
        raise CommandError(invalid_expire(arguments[0]))
    options.time_at, options.deadline_ms = at, deadline_ms
