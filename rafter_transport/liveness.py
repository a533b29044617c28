"""Closes peer connections that have been silent for too long.

Both ends send an empty frame, a keepalive, every second, or three times in `idle_seconds` if that
is more often. So silence means that the connection is broken. The kernel detects a host that
vanished, but neither a middlebox that acknowledges data and drops it, nor a process that hangs.
"""

import asyncio
from typing import Protocol

from rafter_transport.limits import GUEST_IDLE_SECONDS, GUEST_OTHER_IDLE_SECONDS

KEEPALIVE = b"\x90"
"""A payload without channels. A version that does not know keepalives finds no items in it."""
KEEPALIVE_SECONDS = 1.0
"""The longest keepalive interval. Two ends may have different `idle_seconds` of 3 s or more."""
KEEPALIVES_MIN = 3


class IdleError(TimeoutError):
    """A connection has been silent for `idle_seconds`."""


class WatchedLink(Protocol):
    """A link to watch. `heard_seconds` is the loop time of its last received byte."""

    heard_seconds: float

    @property
    def pending_bytes(self) -> int:
        """Buffered bytes not yet passed to the operating system."""

    def send(self, payload: bytes) -> None:
        """Send one frame."""

    def abort(self, error: Exception | None = None) -> None:
        """Close at once, for this reason."""


class Liveness:
    """Watches one connection after its handshake, until `stop` or until it aborts the link.

    Both ends must use it. While bytes wait to leave no keepalive is sent: the bytes do the same.
    """

    __slots__ = ("_due_seconds", "_idle_seconds", "_interval_seconds", "_link", "_loop",
                 "_timer")  # fmt: skip

    def __init__(
        self,
        link: WatchedLink,
        idle_seconds: float,
        loop: asyncio.AbstractEventLoop,
        *,
        guest_at: int | None = None,
    ) -> None:
        """For the link of a guest, `guest_at` is the shard that it has dialled."""
        self._link = link
        if guest_at is None:
            self._idle_seconds = idle_seconds
            self._interval_seconds = min(KEEPALIVE_SECONDS, idle_seconds / KEEPALIVES_MIN)
        else:
            self._idle_seconds = GUEST_OTHER_IDLE_SECONDS if guest_at else GUEST_IDLE_SECONDS
            self._interval_seconds = self._idle_seconds / KEEPALIVES_MIN
        self._loop = loop
        self._due_seconds = loop.time() + self._interval_seconds
        self._timer = loop.call_at(self._due_seconds, self._check)

    def stop(self) -> None:
        """Stop watching: the link is lost."""
        self._timer.cancel()

    def _check(self) -> None:
        now_seconds = self._loop.time()
        link = self._link
        if now_seconds - self._due_seconds > self._interval_seconds:
            # This process was paused or blocked, so input may still be unread.
            link.heard_seconds = now_seconds
        end_seconds = link.heard_seconds + self._idle_seconds
        if now_seconds >= end_seconds:
            link.abort(IdleError(f"nothing came for {self._idle_seconds:g} s"))
            return
        if not link.pending_bytes:
            link.send(KEEPALIVE)
        self._due_seconds = min(end_seconds, now_seconds + self._interval_seconds)
        self._timer = self._loop.call_at(self._due_seconds, self._check)
