"""The functions of APPLY and FILTER expressions. Times are Unix seconds, in UTC."""

from __future__ import annotations

import math
import re
from collections.abc import Callable
from datetime import UTC, datetime
from typing import Final, NamedTuple

from rafter_kv.data.search.language.arguments import error
from rafter_kv.data.search.language.points import EARTH_METERS, point_of
from rafter_kv.data.search.language.tokens import folded
from rafter_kv.data.search.language.values import Value, as_number, as_text, maybe_number

STRING_BYTES_MAX: Final = 1 << 20
"""The longest result of `format`."""
_PARTS_MAX: Final = 1024
_TIME_FORMAT_BYTES_MAX: Final = 128
_PLACEHOLDERS: Final = re.compile(rb"(%.?)", re.DOTALL)
_TIME_DIRECTIVES: Final = re.compile(rb"(?:[^%\0]|%[aAbBCdDeFGHIjmMnprRStTuUVwWyYzZ%])*+")


class Function(NamedTuple):
    """A function and its numbers of arguments. It is not called if one of them is missing."""

    call: Callable[..., Value]
    least: int = 1
    most: int = 1


def _numeric(call: Callable[[float], float]) -> Function:
    def checked(value: Value) -> Value:
        number = as_number(value)
        try:
            return float(call(number))
        except OverflowError:
            return math.copysign(math.inf, number)
        except ValueError:
            return -math.inf if number == 0 else math.nan

    return Function(checked)


def _time_of(value: Value) -> datetime | None:
    try:
        return datetime.fromtimestamp(as_number(value), UTC)
    except (OverflowError, OSError, ValueError):
        return None


def _of_time(call: Callable[[datetime], float]) -> Function:
    def checked(value: Value) -> Value:
        time = _time_of(value)
        return None if time is None else float(call(time))

    return Function(checked)


def _time_format(value: Value) -> str:
    text = as_text(value)
    if len(text) > _TIME_FORMAT_BYTES_MAX or not _TIME_DIRECTIVES.fullmatch(text):
        raise error("the time format is too long, or has an unknown directive")
    return text.decode("utf-8", "replace").replace("%F", "%Y-%m-%d").replace("%T", "%H:%M:%S")


def _format_time(value: Value, form: Value = b"%FT%TZ") -> Value:
    time = _time_of(value)
    return None if time is None else time.strftime(_time_format(form)).encode()


def _parse_time(value: Value, form: Value) -> Value:
    text = as_text(value)[: 2 * _TIME_FORMAT_BYTES_MAX].decode("utf-8", "replace")
    try:
        time = datetime.strptime(text, _time_format(form))
    except (ValueError, re.error):
        return None
    return time.replace(tzinfo=time.tzinfo or UTC).timestamp()


def _upper(value: Value) -> Value:
    return (
        as_text(value).decode("utf-8", "surrogateescape").upper().encode("utf-8", "surrogateescape")
    )


def _substring(value: Value, offset: Value, count: Value) -> Value:
    text = as_text(value)
    begin, length = (int(max(-1e18, min(1e18, as_number(each)))) for each in (offset, count))
    rest = text[begin:]
    return rest[:length] if length >= 0 else rest[: max(0, len(rest) + length + 1)]


def _format(form: Value, *values: Value) -> Value:
    parts, unused = _PLACEHOLDERS.split(as_text(form), _PARTS_MAX), [*reversed(values)]
    for at in range(1, len(parts), 2):
        if parts[at] not in (b"%%", b"%s") or (parts[at] == b"%s" and not unused):
            raise error("format takes only `%%`, and one `%s` for each further argument")
        parts[at] = b"%" if parts[at] == b"%%" else as_text(unused.pop())
    if sum(map(len, parts)) > STRING_BYTES_MAX:
        raise error(f"the result of format is longer than {STRING_BYTES_MAX} bytes")
    return b"".join(parts)


def _split(value: Value, separators: Value = b",", stripped: Value = b" ") -> Value:
    text, marks = as_text(value), as_text(separators)[:256]
    if marks:
        text = text.translate(bytes.maketrans(marks, marks[:1] * len(marks)))
    parts = text.split(marks[:1], _PARTS_MAX) if marks else [text]
    if len(parts) > _PARTS_MAX:
        raise error(f"split returns at most {_PARTS_MAX} values")
    return tuple(filter(None, [part.strip(as_text(stripped)[:256]) for part in parts]))


def _geo_distance(*values: Value) -> Value:
    """Return the meters between two points, each a string or two numbers."""
    degrees: list[float] = []
    for value in values:
        point = point_of(value) if isinstance(value, bytes) else None
        number = maybe_number(value)
        degrees += point or ([] if number is None else [number])
    if len(degrees) != 4 or not all(map(math.isfinite, degrees)):
        return math.nan
    east, north, other_east, other_north = map(math.radians, degrees)
    across = math.cos(north) * math.cos(other_north) * math.sin((other_east - east) / 2) ** 2
    chord = math.sin((other_north - north) / 2) ** 2 + across
    return round(2 * EARTH_METERS * math.asin(math.sqrt(max(0, min(chord, 1)))), 2)


FUNCTIONS: Final = {
    b"abs": _numeric(abs),
    b"ceil": _numeric(math.ceil),
    b"floor": _numeric(math.floor),
    b"exp": _numeric(math.exp),
    b"log": _numeric(math.log),
    b"log2": _numeric(math.log2),
    b"sqrt": _numeric(math.sqrt),
    b"to_number": Function(as_number),
    b"to_str": Function(as_text),
    b"lower": Function(lambda text: folded(as_text(text))),
    b"upper": Function(_upper),
    b"strlen": Function(lambda text: float(len(as_text(text)))),
    b"startswith": Function(lambda a, b: float(as_text(a).startswith(as_text(b))), 2, 2),
    b"contains": Function(lambda a, b: float(as_text(a).count(as_text(b))), 2, 2),
    b"substr": Function(_substring, 3, 3),
    b"format": Function(_format, 1, 64),
    b"split": Function(_split, 1, 3),
    b"timefmt": Function(_format_time, 1, 2),
    b"parsetime": Function(_parse_time, 2, 2),
    b"minute": _of_time(lambda time: time.timestamp() // 60 * 60),
    b"hour": _of_time(lambda time: time.timestamp() // 3600 * 3600),
    b"day": _of_time(lambda time: time.timestamp() // 86400 * 86400),
    b"month": _of_time(lambda time: datetime(time.year, time.month, 1, tzinfo=UTC).timestamp()),
    b"dayofweek": _of_time(lambda time: time.isoweekday() % 7),
    b"dayofmonth": _of_time(lambda time: time.day),
    b"dayofyear": _of_time(lambda time: time.timetuple().tm_yday - 1),
    b"monthofyear": _of_time(lambda time: time.month - 1),
    b"year": _of_time(lambda time: time.year),
    b"geodistance": Function(_geo_distance, 2, 4),
}
