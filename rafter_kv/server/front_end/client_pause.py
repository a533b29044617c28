"""CLIENT PAUSE on one shard: some commands of its clients wait for a while."""

from __future__ import annotations

from collections import deque
from time import monotonic
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import asyncio
    from collections.abc import Callable, Mapping

    from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource

_RELEASED_AT_ONCE: Final = 64
"""Connections resumed per loop iteration; each may have many commands."""
_TIMER_ERROR_SECONDS: Final = 0.002
"""A timer can fire so much early, since uvloop rounds both its clock and the delay to 1 ms."""


class ClientPause:
    """Holds each connection at its first paused command until the pause ends.

    With `holds_all` every command has to wait, otherwise those that write. If it
    `is_for_growth`, only those writes wait that can add data.
    """

    __slots__ = (
        "_connections", "_held", "_is_scheduled", "_released", "_timer", "_until_seconds",
        "holds_all", "is_for_growth",
    )  # fmt: skip

    def __init__(self, connections: Mapping[int, CommandSource]) -> None:
        """Start unpaused. `connections` are the shard's connections, by ID."""
        self._connections = connections
        self._held: deque[Callable[[], None]] = deque()
        self._released: deque[Callable[[], None]] = deque()
        self._is_scheduled = False
        self._until_seconds = 0.0
        self._timer: asyncio.TimerHandle | None = None
        self.holds_all = False
        self.is_for_growth = False

    @property
    def is_on(self) -> bool:
        """Whether commands have to wait now."""
        return self._timer is not None

    @property
    def is_releasing(self) -> bool:
        """Whether connections still wait for their turn after a pause."""
        return bool(self._released)

    def begin(self, until_seconds: float, *, holds_all: bool, is_for_growth: bool = False) -> None:
        """Pause until a time of `time.monotonic`. A pause never shortens or weakens another."""
        if self._timer is not None:
            self._timer.cancel()
            until_seconds = max(until_seconds, self._until_seconds)
            holds_all |= self.holds_all
            is_for_growth &= self.is_for_growth
        self._until_seconds = until_seconds
        self.holds_all = holds_all
        self.is_for_growth = is_for_growth
        seconds = until_seconds - monotonic() + _TIMER_ERROR_SECONDS
        self._timer = _loop().call_later(max(0.0, seconds), self.end)
        for connection in self._connections.values():
            connection.is_checked = True

    def wait(self, go_on: Callable[[], None]) -> None:
        """Call `go_on` when the pause ends."""
        self._held.append(go_on)
        if not self.is_on:  # an earlier command of the same pipeline has ended it
            self.end()

    def end(self) -> None:
        """Resume all connections in later iterations of the event loop.

        No command runs within this call, since its caller may be a command too.
        """
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        self._released += self._held
        self._held.clear()
        self._schedule_release()

    def _schedule_release(self) -> None:
        if self._released and not self._is_scheduled:
            self._is_scheduled = True
            _loop().call_soon(self._release)

    def _release(self) -> None:
        for _ in range(min(len(self._released), _RELEASED_AT_ONCE)):
            self._released.popleft()()
        self._is_scheduled = False
        self._schedule_release()


def _loop() -> asyncio.AbstractEventLoop:
    import asyncio  # the supervisor has none, and reads the table of commands

    return asyncio.get_running_loop()
