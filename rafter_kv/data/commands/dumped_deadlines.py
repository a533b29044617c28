"""Converts the field deadlines in DUMP payloads between wall-clock time and group time."""

from typing import Final

from rafter_kv.data.rdb.checksum import crc64

AHEAD: Final = b"RAFTER.AHEAD"
"""An option that the leader adds to RESTORE: milliseconds to add to the deadlines of fields."""

_READ_TYPES: Final = range(22, 26)
_WRITTEN_TYPE: Final = b"\x18"
"""The earliest deadline follows in 8 bytes, and the others are relative to it."""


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
