"""The latency spikes of one shard, as LATENCY reports them."""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    from collections.abc import Sequence

SAMPLES_MAX: Final = 160
"""Samples of one event, at most one for a second."""
COMMAND: Final = b"command"
FAST_COMMAND: Final = b"fast-command"
"""Commands that COMMAND flags as taking constant or logarithmic time."""


class LatencyHistory:
    """For each event the latest samples (second, milliseconds), and the longest time ever."""

    __slots__ = ("_longest", "_samples")

    def __init__(self) -> None:
        self._samples: dict[bytes, deque[tuple[int, int]]] = {}
        self._longest: dict[bytes, int] = {}

    def add(self, event: bytes, milliseconds: int) -> None:
        """Record a duration. Only the longest of each second is kept."""
        second = int(time.time())
        samples = self._samples.setdefault(event, deque(maxlen=SAMPLES_MAX))
        if samples and samples[-1][0] == second:
            samples.append((second, max(samples.pop()[1], milliseconds)))
        else:
            samples.append((second, milliseconds))
        self._longest[event] = max(self._longest.get(event, 0), milliseconds)

    def listed(self) -> list[tuple[bytes, int, list[tuple[int, int]]]]:
        """Return each event with its longest time and its samples."""
        return [
            (event, self._longest[event], [*samples]) for event, samples in self._samples.items()
        ]

    def forget(self, events: Sequence[bytes]) -> list[bytes]:
        """Reset the named events, or all; return those that existed."""
        known = [event for event in self._samples if not events or event in events]
        for event in known:
            del self._samples[event], self._longest[event]
        return known
