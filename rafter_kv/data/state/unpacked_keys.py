"""Decides which collections stay unpacked, by the second-chance algorithm. Not replicated."""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, TypeAlias

from rafter_kv.data.state.table.key_table import KeyTable
from rafter_kv.data.values.collection import Collection

TINY_BYTES: Final = 192
"""Decoding a packed collection of this size costs less than storing it unpacked."""
_USES_PER_UNPACKING: Final = 61
"""One use in this many keeps the unpacked value, so hot collections end up unpacked."""
_SHARE: Final = 8
"""Unpacked collections may take 1/N of the data size."""
_ONCE_SHARE: Final = 32
"""Collections that were used only once get 1/N of that share."""
_IDLE_CHECKS: Final = 16
_SAVING_BYTES_MAX: Final = 128 << 10
"""About the most that packing or compacting saves, however large a collection is."""

_Queue: TypeAlias = OrderedDict[bytes, None]
"""Keys, the oldest first."""


class UnpackedKeys:
    """The keys of unpacked collections. Methods return keys for the caller to pack.

    Collections that are too large to pack have their own queue once they are used again. They may
    grow tenfold or not at all, so tiny ones must neither shield them nor be packed for them.
    """

    __slots__ = ("_uses", "keys", "reused")

    def __init__(self) -> None:
        self.keys: _Queue = OrderedDict()
        """Those that are new or were packed."""
        self.reused: _Queue = OrderedDict()
        """Those that were compacted."""
        self._uses = 0

    def has(self, key: bytes) -> bool:
        """Return whether a key is in either queue."""
        return key in self.keys or key in self.reused

    def discard(self, key: bytes) -> None:
        """Remove a key, if it is there."""
        self.keys.pop(key, None)
        if self.reused:
            self.reused.pop(key, None)

    def stays_packed(self, is_cheap: bool) -> bool:
        """Count a use of a packed collection, and return whether to leave it packed."""
        self._uses = (self._uses + 1) % _USES_PER_UNPACKING
        return is_cheap and self._uses != 0

    def add(self, key: bytes, table: KeyTable, bytes_max: int, is_reused: bool) -> list[bytes]:
        """Add a key, and remove others of its queue if they exceed `bytes_max` and their share.

        A queue may use half of that limit, and what the other one leaves of the rest.
        """
        keys, others = (self.reused, self.keys) if is_reused else (self.keys, self.reused)
        limit = max(bytes_max, table.used_bytes // _SHARE)
        self.discard(key)
        if others:
            limit -= min(limit // 2, len(others) * _saving_bytes(table, next(iter(others)), 0))
        keys[key] = None
        removed: list[bytes] = []
        added_bytes = _saving_bytes(table, key, 0)
        count = passed_bytes = 0
        # At least one more than was added, and as many tiny ones as it outweighs.
        while count < 2 or passed_bytes < added_bytes:
            oldest = next(iter(keys))
            if oldest is key:
                break
            size_bytes = _saving_bytes(table, oldest, -1)
            estimate = limit if size_bytes < 0 else len(keys) * size_bytes
            # A tiny oldest one must not stand for many large ones.
            if _ONCE_SHARE * max(estimate, len(keys) * added_bytes) <= limit:
                break
            _advance(keys, table, estimate <= limit, removed)
            count += 1
            passed_bytes += max(size_bytes, TINY_BYTES)
        return removed

    def take_idle(self, table: KeyTable) -> list[bytes]:
        """Check a few keys, and remove those that were not used since their last check."""
        removed: list[bytes] = []
        for keys in (self.keys, self.reused):
            for _ in range(min(len(keys), _IDLE_CHECKS)):
                _advance(keys, table, True, removed)
        return removed


def _advance(keys: _Queue, table: KeyTable, has_space: bool, removed: list[bytes]) -> None:
    key = keys.popitem(last=False)[0]
    value = table.get_object(key)
    if has_space and isinstance(value, Collection) and value.is_used:
        value.is_used = False
        keys[key] = None
    else:
        removed.append(key)


def _saving_bytes(table: KeyTable, key: bytes, default: int) -> int:
    """Return about what packing a collection would save, or `default` for other keys."""
    value = table.get_object(key)
    return min(value.size_bytes, _SAVING_BYTES_MAX) if isinstance(value, Collection) else default
