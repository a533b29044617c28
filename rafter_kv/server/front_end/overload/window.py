"""The window of a connection: how much of its pipeline is executed at a time.

It bounds the time that the commands queue, and the memory of their replies. The rest of a pipeline
waits in the socket, where no timeout runs. Sizes are sums of *weights*: a write with a short reply
has 1, and a command whose reply or cost depends on the data has `HEAVY`.
"""

from __future__ import annotations

from typing import Final, final

from rafter_kv.server.front_end.client_memory import WINDOW_BYTES, ClientMemory

HEAVY: Final = 32
JOINED: Final = 4
"""A factor for a long pipeline of scripts that form transactions, which no router can divide."""
COMMANDS_FIRST: Final = 32
COMMANDS_MAX: Final = 256
"""The first and the largest window, in heavy commands."""
SCALE_MAX: Final = 64
"""While memory is free, the window of a long pipeline grows by up to this factor."""
QUEUE_SECONDS: Final = 0.2
"""Commands may take this long, besides `_ROUND_TRIPS`, before the window shrinks."""
_ROUND_TRIPS: Final = 2.5
_SIZE_FIRST: Final = HEAVY * COMMANDS_FIRST
_SIZE_MAX: Final = HEAVY * COMMANDS_MAX
_SIZE_UNDER_LOAD: Final = HEAVY * 4
"""Latency shrinks no window below this, so that short pipelines stay whole."""
_SIZE_PER_SCALE: Final = _SIZE_MAX // 4
_GROWTH_MAX: Final = 3.0
_BYTES_SCALE_MAX: Final = 8
_FREE_BYTES_PER_SCALE: Final = 128 << 20
"""Leaves 512 KiB for each reply of a scaled window, in case they suddenly get larger."""


@final
class Window:
    """A command may start while `used` is below `size`."""

    __slots__ = ("_memory", "_pipelined", "size", "used")

    def __init__(self, memory: ClientMemory) -> None:
        self._memory = memory
        self.size = _SIZE_FIRST
        self.used = 0
        self._pipelined = 0  # what has left the window since the pipeline began

    def begin_pipeline(self) -> None:
        """Note that all earlier commands are answered."""
        if self._pipelined and self.size > _SIZE_MAX:  # memory may have run short meanwhile
            self.size = min(self.size, _SIZE_MAX * self._scale())
        self._pipelined = 0

    def leave(self, weight: int, reply_bytes: int, seconds: float, trip_seconds: float) -> None:
        """Take commands that were answered after `seconds`, while a batch takes `trip_seconds`."""
        self.used -= weight
        self._pipelined += weight
        size_max, window_bytes = _SIZE_MAX, WINDOW_BYTES
        if self._pipelined > _SIZE_PER_SCALE:
            scale = self._scale()
            size_max *= scale
            window_bytes *= min(scale, _BYTES_SCALE_MAX)
        # The time of the round trips is no reason to grow more slowly.
        queued_seconds = seconds - _ROUND_TRIPS * trip_seconds
        if queued_seconds * (1.0 + _GROWTH_MAX) <= QUEUE_SECONDS:
            size = self.size + int(_GROWTH_MAX) * weight
            if weight >= HEAVY and seconds < QUEUE_SECONDS:
                size = max(size, _SIZE_FIRST)
        else:
            change = (QUEUE_SECONDS - queued_seconds) / seconds
            # A window that was not used up would take long to shrink.
            size = self.size if change >= 0 else min(self.size, self.used + weight)
            size = max(size + int(weight * change), _SIZE_UNDER_LOAD)
        fitting = window_bytes * weight // (1 + reply_bytes)
        size = min(size, fitting - fitting % HEAVY)
        self.size = max(HEAVY, min(size, size_max))

    def _scale(self) -> int:
        """Return a factor for the limits, by the pipeline's length and the free memory."""
        wanted = min(self._pipelined // _SIZE_PER_SCALE, SCALE_MAX)
        if wanted <= 1:
            return 1
        return max(1, min(wanted, self._memory.free_share_bytes // _FREE_BYTES_PER_SCALE))
