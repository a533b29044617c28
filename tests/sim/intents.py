"""A simulated client's command, and its meaning for the history."""

from __future__ import annotations

from itertools import compress
from typing import Any, NamedTuple

from tests.linear.marks import READS

COUNTERS = ("counter", "hash")
"""The kinds of keys whose values are numbers."""
FILTER_ITEMS = tuple(b"a%02d" % number for number in range(12))


class Intent(NamedTuple):
    """One command, and what it means for the history. Without a kind it is not in it."""

    key: str
    kind: str | None
    arguments: tuple[Any, ...]
    command: tuple[bytes, ...]

    @property
    def is_read(self) -> bool:
        return self.kind in READS

    def problem(self, reply: Any) -> str:
        """Return what is wrong with a reply by itself, or nothing."""
        if self.command[0] == b"ECHO" and reply != self.command[1]:
            return f"{self.command} was answered with {reply!r}: replies are out of order"
        return ""

    def result(self, reply: Any) -> Any:
        """Return a reply as the history has it."""
        match self.kind:
            case "write" | "write_many" | "push" | "put":
                return None
            case "add_member" if isinstance(reply, list):
                return bool(reply[0])
            case "read_all" if self.key.startswith("filter"):
                return tuple(compress(FILTER_ITEMS, reply))
            case "delete" | "add_member" | "remove_member" | "has_member":
                return bool(reply)
            case "set_if_absent":
                return reply is not None
            case "read_many" | "read_part":
                return tuple(reply)
            case "read_all":
                return tuple(sorted(reply) if self.key.startswith("set") else reply)
            case "take" if isinstance(reply, list):
                return reply[1]
            case "read" if self.key.startswith(COUNTERS):
                return None if reply is None else int(reply)
        return reply

    def __str__(self) -> str:
        return b" ".join(self.command).decode("latin-1")


def selection(database: int) -> Intent:
    """Return the command that chooses a database for the connection."""
    return Intent("", None, (), (b"SELECT", b"%d" % database))
