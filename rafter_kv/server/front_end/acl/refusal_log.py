"""The ACL LOG of one shard: failed logins and denied commands."""

from __future__ import annotations

import itertools
import time
from collections import deque
from dataclasses import astuple, dataclass
from typing import Any, Final

ENTRIES_MAX: Final = 128
OBJECT_BYTES_MAX: Final = 128
JOINED_MS: Final = 60_000
"""A repeated refusal within this time increments the existing entry."""


@dataclass(slots=True)
class Refusal:
    """One entry. `reason` is auth, command, key or channel, and `about` names what was refused.

    `client` describes the last client, as CLIENT LIST does; times are in milliseconds.
    """

    number: int
    count: int
    reason: bytes
    context: bytes
    about: bytes
    user: bytes
    client: bytes
    created_ms: int
    updated_ms: int


class RefusalLog:
    """Keeps the newest entries. Their IDs are unique within a node, as in the slow log."""

    __slots__ = ("_entries", "_numbers")

    def __init__(self, first: int = 0, step: int = 1) -> None:
        self._entries: deque[Refusal] = deque(maxlen=ENTRIES_MAX)
        self._numbers = itertools.count(first, step)

    def add(self, reason: bytes, context: bytes, about: bytes, user: bytes, client: bytes) -> None:
        """Add a refusal, or count up the entry of the same one."""
        now_ms = time.time_ns() // 1_000_000
        subject = reason, context, about[:OBJECT_BYTES_MAX], user[:OBJECT_BYTES_MAX]
        for entry in self._entries:
            is_same = (entry.reason, entry.context, entry.about, entry.user) == subject
            if is_same and now_ms - entry.created_ms <= JOINED_MS:
                entry.count += 1
                entry.updated_ms = now_ms
                entry.client = client
                return
        self._entries.append(Refusal(next(self._numbers), 1, *subject, client, now_ms, now_ms))

    def listed(self) -> list[tuple[Any, ...]]:
        """Return the entries as the arguments of `Refusal`."""
        return [astuple(entry) for entry in self._entries]

    def clear(self) -> None:
        self._entries.clear()
