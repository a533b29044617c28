"""Encodes the values that pass between a program and its state machines.

They are encoded even within a process, so every node sees the same value, and a caller shares no
object with the machine.
"""

from __future__ import annotations

from typing import Any

import msgpack

PACKED_VALUE_BYTES_MAX = 16 << 20


class ValueRefused(ValueError):
    """A value cannot be encoded."""


def pack_value(value: object) -> bytes:
    """Return a value as bytes. Raises ValueRefused."""
    try:
        packed: bytes = msgpack.packb(value)
    except (TypeError, ValueError, OverflowError) as error:
        raise ValueRefused(
            f"{error}. A value consists of None, bool, int of 64 bits, float, str, bytes, and "
            "lists and dicts of these"
        ) from error
    if len(packed) > PACKED_VALUE_BYTES_MAX:
        raise ValueRefused(f"it takes {len(packed)} bytes, {PACKED_VALUE_BYTES_MAX} are allowed")
    return packed


def unpack_value(packed: bytes) -> Any:  # noqa: ANN401 - a value of any kind
    """Decode the result of `pack_value`. Tuples become lists."""
    return msgpack.unpackb(packed, strict_map_key=False)
