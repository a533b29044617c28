"""Encodes out-of-band messages, such as those of Pub/Sub.

They are pushes in version 3 of the protocol, and arrays in version 2.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.resp.reply_encoding import encode

if TYPE_CHECKING:
    from rafter_kv.results import Result


def encode_push(parts: list[Result], protocol: int) -> bytes:
    """Return one push in protocol version 2 or 3."""
    encoded = encode(parts, protocol)
    return encoded if protocol == 2 else b">" + encoded[1:]


class Push:
    """One push for any number of connections, encoded at most once for each protocol version."""

    __slots__ = ("_encoded_2", "_encoded_3", "_parts")

    def __init__(self, parts: list[Result]) -> None:
        self._parts = parts
        self._encoded_2 = b""
        self._encoded_3 = b""

    def encoded(self, protocol: int) -> bytes:
        """Return its bytes in protocol version 2 or 3."""
        if protocol == 2:
            if not self._encoded_2:
                self._encoded_2 = encode_push(self._parts, 2)
            return self._encoded_2
        if not self._encoded_3:
            self._encoded_3 = encode_push(self._parts, 3)
        return self._encoded_3
