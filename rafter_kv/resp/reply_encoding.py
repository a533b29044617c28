"""Encode the results of commands as replies of the Redis protocol, version 2 or 3.

Results are plain values, of which `rafter_kv.results` has the list. `Verbatim` and `SetReply` are
for replies of a connection's own commands.
"""

from collections.abc import Iterator, Sequence
from typing import Any, Final

from rafter_kv.resp.double_text import double_text
from rafter_kv.resp.marked_values import LongReply, SetReply, Verbatim
from rafter_kv.results import BY_KEY, MAP, NO_ARRAY, NUMBER, OK, PAIRS, SET, Portions

RESULT_BYTES_LARGE: Final = 16 * 1024
"""Results from this size on count towards the budget of one `encode_into`."""

VALUE_BYTES: Final = 256
"""What an array and each of its values count towards that budget: such a copy takes as long."""

STRING_BYTES_MAX: Final = 512 * 1024
"""Longer strings are encoded in parts of this length: a copy of 16 MiB would take too long."""


class ErrorTally:
    """Counts the errors that were encoded: cheaper than to look through all replies for them."""

    __slots__ = ("total",)

    def __init__(self) -> None:
        self.total = 0


ERRORS: Final = ErrorTally()

_MARKS: Final = (MAP, SET, PAIRS, NO_ARRAY, NUMBER, BY_KEY)
_LINES: Final = {"+OK": b"+OK\r\n", "+PONG": b"+PONG\r\n", "+QUEUED": b"+QUEUED\r\n"}


def encode(value: object, protocol: int) -> bytes:
    """Return the reply for one result in protocol version 2 or 3."""
    parts: list[bytes] = []
    encode_into(parts, (value,), 0, protocol, 0)
    return b"".join(parts)


def encode_into(
    parts: list[bytes], results: Sequence[Any], first: int, protocol: int, budget_bytes: int
) -> tuple[int, int]:
    """Append the replies of `results[first:]`.

    Returns how many results are done by then, and the budget left. Stops early when the large
    results have used up `budget_bytes`, so that a pipeline of reads of large values is not copied
    into one buffer at once; at least one result is encoded, or a part of a `LongReply`. Where
    `results` is a list, such a reply takes the place of a very long string in it.
    """
    container = results
    if results and type(results[-1]) is str and results.count(OK) == len(results):
        # Nothing but writes: a common pipeline.
        parts.append(_LINES[OK] * (len(results) - first))
        return len(results), budget_bytes
    null = b"$-1\r\n" if protocol == 2 else b"_\r\n"
    if first:
        results = results[first:]
    done = first
    for value in results:
        kind = type(value)
        done += 1
        if kind is str:
            parts.append(_LINES.get(value) or _line(value))
        elif kind is bytes:
            size = len(value)
            if size > STRING_BYTES_MAX and type(container) is list:
                reply = LongReply(_string_chunks(value), size)
                container[done - 1] = reply
                parts.append(reply.take())
                return done - 1, 0
            parts.append(_bulk(value))
            if size > RESULT_BYTES_LARGE:
                budget_bytes -= size
        elif kind is int:
            parts.append(b":%d\r\n" % value)
        elif value is None:
            parts.append(null)
        elif kind is LongReply:
            parts.append(value.take())
            if not value.is_encoded:
                return done - 1, 0
        else:
            budget_bytes -= _encode_other(parts, value, protocol)
        if budget_bytes <= 0:
            break
    return done, budget_bytes


def _bulk(value: bytes) -> bytes:
    """Return a bulk string. Compiled code formats it much faster if it knows the type."""
    return b"$%d\r\n%b\r\n" % (len(value), value)


def _string_chunks(value: bytes) -> Iterator[bytes]:
    """Yield the parts of a bulk string that is longer than one."""
    yield b"$%d\r\n%b" % (len(value), value[:STRING_BYTES_MAX])
    for begin in range(STRING_BYTES_MAX, len(value), STRING_BYTES_MAX):
        yield value[begin : begin + STRING_BYTES_MAX]
    yield b"\r\n"


def _append_marked(parts: list[bytes], value: Sequence[Any], protocol: int) -> None:
    """Encode what follows the mark of a list; see `rafter_kv.results`."""
    mark, size = value[0], len(value) - 1
    if mark == NO_ARRAY:
        parts.append(b"_\r\n" if protocol > 2 else b"*-1\r\n")
        return
    if mark == NUMBER:
        text = value[1]
        parts.append(b",%b\r\n" % text if protocol > 2 else _bulk(text))
        return
    if protocol == 2:
        parts.append(b"*%d\r\n" % (size // 2 if mark == BY_KEY else size))
    elif mark in (MAP, BY_KEY):
        parts.append(b"%%%d\r\n" % (size // 2))
    elif mark == SET:
        parts.append(b"~%d\r\n" % size)
    else:
        parts.append(b"*%d\r\n" % (size // 2))
    has_pairs = mark == PAIRS if protocol > 2 else mark == BY_KEY
    for at in range(1, size + 1):
        if has_pairs and at % 2:
            parts.append(b"*2\r\n")
        _append_item(parts, value[at], protocol)


def error_text(data: bytes) -> str:
    """Decode bytes of a request for quoting in an error; `encode` restores them exactly."""
    return data.decode("utf-8", "surrogateescape")


def _line(value: str) -> bytes:
    if value.startswith("-"):
        ERRORS.total += 1
    # A line end inside would let one reply pass for two; Redis puts spaces there as well.
    if "\r" in value or "\n" in value:
        value = value.replace("\r", " ").replace("\n", " ")
    return value.encode("utf-8", "surrogateescape") + b"\r\n"


def _encode_other(parts: list[bytes], value: object, protocol: int) -> int:
    """Append the reply of any result; return what it counts towards the budget."""
    values: list[bytes] = []
    if isinstance(value, Portions):
        value = value.whole()
    _append(values, value, protocol)
    encoded = b"".join(values)
    parts.append(encoded)
    size = len(encoded) if len(encoded) > RESULT_BYTES_LARGE else 0
    return size + VALUE_BYTES * len(values) if isinstance(value, list) else size


def _append_item(parts: list[bytes], item: object, protocol: int) -> None:
    """Do as `_append`, and quickly for what most arrays are made of."""
    if type(item) is bytes:
        parts.append(_bulk(item))
    elif type(item) is str:
        parts.append(_LINES.get(item) or _line(item))
    elif type(item) is int:
        parts.append(b":%d\r\n" % item)
    elif type(item) is list and item and type(item[0]) is bytes:  # most nested arrays
        items: list[object] = item
        parts.append(b"*%d\r\n" % len(items))
        for each in items:
            _append_item(parts, each, protocol)
    else:
        _append(parts, item, protocol)


def _append(parts: list[bytes], value: object, protocol: int) -> None:
    is_new = protocol > 2
    match value:
        case list() | tuple():
            if value and type(value[0]) is str and value[0] in _MARKS:
                _append_marked(parts, value, protocol)
                return
            sign = b"~" if is_new and type(value) is SetReply else b"*"
            parts.append(b"%b%d\r\n" % (sign, len(value)))
            for item in value:
                _append_item(parts, item, protocol)
        case float():
            text = double_text(value)
            parts.append(b",%b\r\n" % text if is_new else _bulk(text))
        case Verbatim():
            parts.append(b"=%d\r\ntxt:%b\r\n" % (len(value) + 4, value) if is_new else _bulk(value))
        case bytes():
            parts.append(_bulk(value))
        case str():
            parts.append(_line(value))
        case bool():
            parts.append((b"#t\r\n" if value else b"#f\r\n") if is_new else b":%d\r\n" % value)
        case int():
            parts.append(b":%d\r\n" % value)
        case None:
            parts.append(b"_\r\n" if is_new else b"$-1\r\n")
        case dict():
            parts.append(b"%%%d\r\n" % len(value) if is_new else b"*%d\r\n" % (2 * len(value)))
            for key, item in value.items():
                _append(parts, key, protocol)
                _append(parts, item, protocol)
        case _:
            raise TypeError(f"{type(value).__name__} is no result of a command")
