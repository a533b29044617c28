"""The messages of a shard that wait for a turn, or take several, in their order."""

from __future__ import annotations

from collections import deque
from typing import Final

from rafter_core.slices import Work
from rafter_kv.server.front_end.turns import Turns

BYTES_MAX: Final = 32 << 20
_MESSAGE_BYTES: Final = 600


class Backlog:
    """Runs deliveries one after the other."""

    __slots__ = ("_is_running", "_is_scheduled", "_turns", "size_bytes", "works")

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._is_running = self._is_scheduled = False
        self.works: deque[tuple[Work, int]] = deque()
        self.size_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether a producer should drop its message, or `make_room` first."""
        return self.size_bytes > BYTES_MAX

    def add(self, work: Work, size_bytes: int) -> None:
        """Queue a delivery. It never begins within this call."""
        self.works.append((work, size_bytes + _MESSAGE_BYTES))
        self.size_bytes += size_bytes + _MESSAGE_BYTES
        self._schedule()

    def make_room(self) -> None:
        """Deliver the oldest messages at once while it is full, which slows the producer down."""
        while self.is_full and not self._is_running:
            self._step()

    def _schedule(self) -> None:
        if self.works and not self._is_scheduled:
            self._is_scheduled = True
            self._turns.wait(self._run)

    def _run(self) -> None:
        while self.works:
            self._step()
            if self._turns.is_over():
                break
        self._is_scheduled = False
        self._schedule()

    def _step(self) -> None:
        work, size_bytes = self.works[0]
        self._is_running = True
        is_done = next(work, None) is None
        self._is_running = False
        if is_done:
            self.works.popleft()
            self.size_bytes -= size_bytes
