"""What indexes get from the shard that hosts them: memory, a clock and a log."""

from __future__ import annotations

from typing import Final

from rafter_kv.data.growth_rules import UNLIMITED

GRANT_BYTES: Final = 256 << 10
"""Builds may grow by this much before they ask the host again."""


class IndexEnvironment:
    """The surroundings of one replica. In this base class, memory is unlimited and time stands."""

    def free_bytes(self) -> int:
        """Return by how much the indexes may still grow; negative if they are past the limit."""
        return UNLIMITED

    def makes_space(self) -> bool:
        """Return whether keys are evicted to free memory."""
        return False

    def now_seconds(self) -> float:
        """Return a monotonic time."""
        return 0.0

    def unix_seconds(self) -> float:
        """Return a time by which the indexing failures of several nodes can be ordered."""
        return self.now_seconds()

    def longest_wait_ms(self) -> int:
        """Return how long a transaction or script has kept another request waiting; 0 if none."""
        return 0

    def report(self, _name: bytes, _reason: str, _error: Exception | None, /) -> None:
        """Tell the operator that an index, or a search of it, has failed."""


class Account:
    """The memory of the indexes of one keyspace."""

    def __init__(self, host: IndexEnvironment) -> None:
        self.host = host
        self.used_bytes = 0
        self._granted_bytes = GRANT_BYTES

    def add(self, size_bytes: int) -> None:
        """Count growth or, if negative, memory that was freed."""
        self.used_bytes += size_bytes
        self._granted_bytes -= max(0, size_bytes)

    def has_room(self) -> bool:
        """Return whether a build may go on."""
        if self._granted_bytes <= 0:
            self._granted_bytes = min(GRANT_BYTES, self.host.free_bytes())
        return self._granted_bytes > 0
