"""The limit of replies that wait while a client sends requests and does not read."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.resp.reply_encoding import held_bytes

if TYPE_CHECKING:
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

_FACTOR: Final = 4
"""Waiting replies may hold this many times the bytes of the write buffer."""


class UnreadReplies:
    """The replies that wait behind the full write buffer of one connection.

    Most clients read replies only after they have sent all requests. If the server stopped reading,
    both ends would wait for each other. So it executes the requests and keeps the replies, up to a
    limit.
    """

    __slots__ = (
        "_bytes_max",
        "_waiting_bytes",
        "is_refusing",
        "is_restrained",
        "write_buffer_bytes_max",
    )

    def __init__(self, write_buffer_bytes_max: int) -> None:
        self.write_buffer_bytes_max = write_buffer_bytes_max
        self.is_refusing = False
        """Whether the limit is reached and further requests are refused."""
        self.is_restrained = False
        """Whether the node has no memory for further replies."""
        self._bytes_max = _FACTOR * write_buffer_bytes_max
        self._waiting_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether further requests should only be refused."""
        return (
            self.is_restrained or self._waiting_bytes > self._bytes_max
        ) and not self.is_refusing

    def add(self, slot: ReplySlot) -> None:
        """Count the replies of a complete slot that were not sent."""
        self._waiting_bytes += held_bytes(slot.replies[slot.replies_sent :])
