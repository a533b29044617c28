"""A cache for compiled code, bounded in entries and bytes."""

from __future__ import annotations

from collections import deque
from typing import Generic, TypeVar

Value = TypeVar("Value")


class SourceCache(Generic[Value]):
    """Evicts the oldest entries first, so that a hit costs one lookup."""

    def __init__(self, count_max: int, bytes_max: int) -> None:
        self._count_max = count_max
        self._free_bytes = bytes_max
        self._values: dict[bytes, Value] = {}
        self._sizes: deque[tuple[bytes, int]] = deque()

    def get(self, key: bytes) -> Value | None:
        """Return the value of a key, None if it is not cached."""
        return self._values.get(key)

    def add(self, key: bytes, value: Value, size_bytes: int) -> None:
        """Cache a value, unless the key has one."""
        if key in self._values:
            return
        self._values[key] = value
        self._sizes.append((key, size_bytes))
        self._free_bytes -= size_bytes
        while self._free_bytes < 0 or len(self._values) > self._count_max:
            oldest, freed = self._sizes.popleft()
            del self._values[oldest]
            self._free_bytes += freed
