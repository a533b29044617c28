"""Shifts Unix times in arguments and DUMP payloads between wall-clock time and group time."""

from typing import Final

from rafter_kv.data.command_spec import ShiftTimes
from rafter_kv.data.commands.arguments import INTEGER_MAX, VALUE_CONDITIONS, parse_integer
from rafter_kv.data.rdb.checksum import crc64
from rafter_kv.results import Arguments

_WITH_VALUE: Final = (b"EX", b"PX", b"EXAT", b"PXAT", *VALUE_CONDITIONS)

AHEAD: Final = b"RAFTER.AHEAD"
"""An option that the leader adds: how far the group's time is ahead of the wall-clock time.

RESTORE adds it to the deadlines of fields, and XADD takes it from the time in a new ID.
"""

_READ_TYPES: Final = range(22, 26)
_WRITTEN_TYPE: Final = b"\x18"
"""The earliest deadline follows in 8 bytes, and the others are relative to it."""


def shifted(arguments: Arguments, at: int, unit: bytes, ahead_ms: int) -> Arguments:
    """Shift the time at a position, rounding up. It is in seconds for EXAT, else milliseconds."""
    unit_ms = 1000 if unit == b"EXAT" else 1
    time, time_max = parse_integer(arguments[at]), INTEGER_MAX // unit_ms
    if time is None or not 0 < time <= time_max:
        return arguments  # long past, or the state machine rejects it
    time -= -ahead_ms // unit_ms
    return [*arguments[:at], b"%d" % min(max(1, time), time_max), *arguments[at + 1 :]]


def shift_argument(at: int, unit: bytes) -> ShiftTimes:
    """Return `shift_times` for a time at a fixed position."""
    return lambda arguments, ahead_ms: shifted(arguments, at, unit, ahead_ms)


def shift_options(first: int, *names: bytes) -> ShiftTimes:
    """Return `shift_times` for the values of the named options, which start at `first`."""

    def shift(arguments: Arguments, ahead_ms: int) -> Arguments:
        at = first
        while at < len(arguments) - 1:
            option = arguments[at].upper()
            if option in names:
                arguments = shifted(arguments, at + 1, option, ahead_ms)
            at += 2 if option in _WITH_VALUE else 1
        return arguments

    return shift


def has_field_deadlines(payload: bytes) -> bool:
    """Return whether a payload is of a hash with deadlines."""
    return len(payload) > 0 and payload[0] in _READ_TYPES


def moved_payload(payload: bytes, by_ms: int) -> bytes:
    """Return a local DUMP payload with its field deadlines, if any, shifted."""
    if not payload.startswith(_WRITTEN_TYPE):
        return payload
    earliest_ms = max(1, int.from_bytes(payload[1:9], "little") + by_ms)
    body = b"".join((_WRITTEN_TYPE, earliest_ms.to_bytes(8, "little"), memoryview(payload)[9:-8]))
    return body + crc64(body).to_bytes(8, "little")
