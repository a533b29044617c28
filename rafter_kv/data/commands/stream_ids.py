"""IDs of entries as clients write them: `ms-sequence`, `ms`, `-`, `+` and `(id`."""

import re
from typing import Final

from mypy_extensions import i64

from rafter_kv.data.commands.arguments import integer_text
from rafter_kv.data.values.id_table import ID_MAX, SEQUENCE_BITS, SEQUENCE_MAX
from rafter_kv.results import CommandError

INVALID_ID: Final = "-ERR Invalid stream ID specified as stream command argument"

_NUMBER: Final = re.compile(rb"[ \t-\r]*\+?[0-9]+")
_LENGTH_MAX: Final = 127
_NATIVE_DIGITS_MAX: Final = 18
_DASH: Final = 45
_ZERO: Final = 48


def id_text(entry_id: int) -> bytes:
    """Return an ID as clients read it."""
    return halves_text(entry_id >> SEQUENCE_BITS, entry_id & SEQUENCE_MAX)


def halves_text(ms: int, sequence: int) -> bytes:
    """Return the ID with these milliseconds and this sequence, as clients read it."""
    return b"%d-%b" % (ms, integer_text(sequence))


def parse_id(text: bytes, missing_sequence: int = 0) -> int:
    """Return the ID of one entry; without a sequence it has `missing_sequence`.

    Raises CommandError for anything else.
    """
    if len(text) <= _LENGTH_MAX:
        dash: i64 = 0
        while dash < len(text) and text[dash] != _DASH:
            dash += 1
        ms = _parse_word(text, 0, dash)
        sequence = _parse_word(text, dash + 1, len(text)) if dash < len(text) else missing_sequence
        if ms >= 0 and sequence >= 0:
            return (ms << SEQUENCE_BITS) | sequence
    raise CommandError(INVALID_ID)


def parse_bound(text: bytes, missing_sequence: int = 0) -> int:
    """Like `parse_id`, but accept `-` and `+` for the lowest and the highest ID."""
    if text == b"-":
        return 0
    if text == b"+":
        return ID_MAX
    return parse_id(text, missing_sequence)


def parse_interval(first_text: bytes, last_text: bytes) -> tuple[int, int]:
    """Return the first and the last ID of an interval; `(` before an ID leaves it out.

    Raises CommandError.
    """
    first = parse_start(first_text)
    if not _is_open(last_text):
        return first, parse_bound(last_text, SEQUENCE_MAX)
    last = parse_id(last_text[1:], SEQUENCE_MAX)
    if last == 0:
        raise CommandError("-ERR invalid end ID for the interval")
    return first, last - 1


def parse_start(text: bytes) -> int:
    """Return the first ID of an interval. Raises CommandError."""
    if not _is_open(text):
        return parse_bound(text)
    first = parse_id(text[1:])
    if first == ID_MAX:
        raise CommandError("-ERR invalid start ID for the interval")
    return first + 1


def _is_open(text: bytes) -> bool:
    return len(text) > 1 and text.startswith(b"(")


def _parse_word(whole: bytes, begin: i64, end: i64) -> int:
    """Parse a slice as an unsigned 64-bit integer, or return -1.

    Like C, accept spaces and a plus sign.
    """
    number: i64 = 0
    at = begin
    while at < min(end, begin + _NATIVE_DIGITS_MAX) and _ZERO <= whole[at] <= _ZERO + 9:
        number, at = 10 * number + whole[at] - _ZERO, at + 1
    if begin < at == end:  # the usual spelling, in native arithmetic
        return number
    text = whole[begin:end]
    if not text.isdigit() and not _NUMBER.fullmatch(text):
        return -1
    value = int(text)
    return value if value <= SEQUENCE_MAX else -1
