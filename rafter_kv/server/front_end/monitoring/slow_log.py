"""The slow log of one shard: the last commands that took long."""

from __future__ import annotations

import time
from collections import deque
from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_core.entries import new_tuple

if TYPE_CHECKING:
    from collections.abc import Sequence

ENTRIES_MAX: Final = 4096
"""The largest allowed length per shard. An entry takes up to about 4 KiB."""
TIME_MAX: Final = 1 << 50
"""The largest allowed threshold, in microseconds or milliseconds."""
ARGUMENTS_MAX: Final = 32
ARGUMENT_BYTES_MAX: Final = 128


class SlowCommand(NamedTuple):
    """One entry. `arguments` are shortened; the address and the name are those of the client.

    `ended_microseconds` is a wall-clock time.
    """

    number: int
    ended_microseconds: int
    microseconds: int
    arguments: list[bytes]
    address: str
    name: bytes


class SlowLog:
    """Keeps the last `entries_max` entries. Their numbers only grow, and begin with `first`.

    IDs advance by the number of shards, so they are unique within a node.
    """

    __slots__ = ("_entries", "_next", "_step")

    def __init__(self, entries_max: int, first: int = 0, step: int = 1) -> None:
        self._entries: deque[SlowCommand] = deque(maxlen=entries_max)
        self._next = first
        self._step = step

    def __len__(self) -> int:
        return len(self._entries)

    def add(self, arguments: Sequence[bytes], microseconds: int, address: str, name: bytes) -> None:
        number = self._next
        self._next += self._step
        now = time.time_ns() // 1000
        fields = number, now, microseconds, shortened(arguments), address, name
        self._entries.append(new_tuple(SlowCommand, fields))

    def adopt(self, fields: list[object]) -> None:
        """Add an entry of another log. `fields` are those after its number."""
        self._entries.append(new_tuple(SlowCommand, (self._next, *fields)))
        self._next += self._step

    def last(self, count: int) -> list[SlowCommand]:
        """Return the last entries, the newest first; all for a count of -1."""
        entries = [*reversed(self._entries)]
        return entries if count < 0 else entries[:count]

    def resize(self, entries_max: int) -> None:
        """Change the maximum number of entries."""
        if entries_max != self._entries.maxlen:
            self._entries = deque(self._entries, entries_max)

    def clear(self) -> None:
        self._entries.clear()


def shortened(arguments: Sequence[bytes]) -> list[bytes]:
    """Return a command as the log stores it, with its arguments limited in number and length."""
    surplus = len(arguments) - ARGUMENTS_MAX
    kept = arguments if surplus <= 0 else arguments[: ARGUMENTS_MAX - 1]
    short = [
        argument
        if len(argument) <= ARGUMENT_BYTES_MAX
        else b"%b... (%d more bytes)"
        % (argument[:ARGUMENT_BYTES_MAX], len(argument) - ARGUMENT_BYTES_MAX)
        for argument in kept
    ]
    if surplus > 0:
        short.append(b"... (%d more arguments)" % (surplus + 1))
    return short
