"""Lets a crowd of new connections share a reply to INFO.

Clients such as ioredis send INFO on each connection, only to see whether the server is loading.
The reply costs more than all the rest of the connection, and they reconnect when it is saturated.
"""

from typing import Final

FRESH_PER_SECOND: Final = 20
"""So many greetings in each second get a reply of their own."""
AGE_SECONDS_MAX: Final = 0.1
"""The counts of the other shards are as old in any reply."""


class GreetingInfo:
    """The last reply to a greeting on one port of a shard."""

    def __init__(self) -> None:
        self._text = b""
        self._made_seconds = self._counted_since = 0.0
        self._count = 0

    def shared(self, now_seconds: float) -> bytes:
        """Count a greeting. Return the text to answer with; empty if it needs a new one."""
        if now_seconds >= self._counted_since + 1:
            self._counted_since, self._count = now_seconds, 0
        self._count += 1
        is_recent = now_seconds < self._made_seconds + AGE_SECONDS_MAX
        return self._text if is_recent and self._count > FRESH_PER_SECOND else b""

    def keep(self, text: bytes, now_seconds: float) -> None:
        """Store a new text."""
        self._text, self._made_seconds = text, now_seconds
