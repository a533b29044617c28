"""Commands that move one member or a whole value between keys of two groups.

No value is built at the coordinator: each group answers two reads, and gets a plain command. So the
length of a list costs LMOVE no time.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_kv.data.command_spec import Trait
from rafter_kv.data.commands.dump import EXACT_DUMP
from rafter_kv.data.commands.newer_payloads import permitted
from rafter_kv.data.commands.table import names_with
from rafter_kv.results import NO_ARRAY, NO_SUCH_KEY, OK, WRONG_TYPE, Result

if TYPE_CHECKING:
    from rafter_kv.results import Arguments

Answers = tuple[Result, Result]
"""The results of the two reads for a key."""

_RENAMES: Final = names_with(Trait.RENAMES)
_ENDS: Final = {b"LEFT", b"RIGHT"}


class Moved(NamedTuple):
    """The result of a move, and the commands that make it; each has its key at [1]."""

    result: Result
    commands: tuple[list[bytes], ...] = ()
    events: tuple[bytes, ...] = ()
    """The keyspace event of each command, unless they emit the right ones themselves."""


class Move:
    """A command with a source and a destination, which differ."""

    def __init__(self, command: Arguments) -> None:
        self._command = command
        self.source, self.destination = command[1:3]

    def keeps_destination(self) -> bool:
        """Return whether the result is 0 if both keys exist. Then no value has to travel."""
        return False

    def reads(self, key: bytes) -> list[list[bytes]]:
        """Return the two reads for one of the keys."""
        raise NotImplementedError

    def execute(self, source: Answers, destination: Answers) -> Moved:
        """Compute the command's effects from the results of `reads`."""
        raise NotImplementedError


class _ElementMove(Move):
    """LMOVE and RPOPLPUSH, and one attempt of their blocking forms."""

    def __init__(self, command: Arguments, from_end: bytes, to_end: bytes) -> None:
        super().__init__(command)
        self._from_left, self._to_left = from_end == b"LEFT", to_end == b"LEFT"

    def reads(self, key: bytes) -> list[list[bytes]]:
        length, end = [b"LLEN", key], [b"LINDEX", key, b"0" if self._from_left else b"-1"]
        return [length, end if key == self.source else length]

    def execute(self, source: Answers, destination: Answers) -> Moved:
        _, element = source
        if element is None:
            return Moved([NO_ARRAY] if self._command[0].startswith(b"B") else None)
        if not isinstance(element, bytes) or WRONG_TYPE in destination:
            return Moved(WRONG_TYPE)
        pop = [b"LPOP" if self._from_left else b"RPOP", self.source]
        push = [b"LPUSH" if self._to_left else b"RPUSH", self.destination, element]
        return Moved(element, (pop, push))


class _MemberMove(Move):
    """SMOVE."""

    def reads(self, key: bytes) -> list[list[bytes]]:
        return [[b"SCARD", key], [b"SISMEMBER", key, self._command[3]]]

    def execute(self, source: Answers, destination: Answers) -> Moved:
        count, is_member = source
        if count and (WRONG_TYPE in source or WRONG_TYPE in destination):
            return Moved(WRONG_TYPE)
        if not is_member:
            return Moved(0)
        member = self._command[3]
        return Moved(1, ([b"SREM", self.source, member], [b"SADD", self.destination, member]))


class _ValueMove(Move):
    """RENAME, RENAMENX, and COPY within a database."""

    def keeps_destination(self) -> bool:
        return self._command[0] != b"RENAME" and len(self._command) == 3

    def reads(self, key: bytes) -> list[list[bytes]]:
        return [[EXACT_DUMP if key == self.source else b"EXISTS", key], [b"PEXPIRETIME", key]]

    def execute(self, source: Answers, destination: Answers) -> Moved:
        name, (payload, deadline_ms) = self._command[0], source
        if not isinstance(payload, bytes):
            return Moved(0 if name == b"COPY" else NO_SUCH_KEY)
        if destination[0] and self.keeps_destination():
            return Moved(0)
        restore = restoring(self.destination, payload, deadline_ms)
        if name == b"COPY":
            return Moved(1, (restore,), (b"copy_to",))
        commands = [b"DEL", self.source], restore
        return Moved(OK if name == b"RENAME" else 1, commands, (b"rename_from", b"rename_to"))


def move_of(command: Arguments) -> Move | None:
    """Return the move for a command without a database prefix; None for other commands."""
    if len(command) < 3 or command[1] == command[2]:
        return None
    name = command[0]
    if name in (b"LMOVE", b"BLMOVE") and len(command) >= 5:
        one, other = command[3].upper(), command[4].upper()
        return _ElementMove(command, one, other) if {one, other} <= _ENDS else None
    if name in (b"RPOPLPUSH", b"BRPOPLPUSH"):
        return _ElementMove(command, b"RIGHT", b"LEFT")
    if name == b"SMOVE":
        return _MemberMove(command)
    if (name in _RENAMES or name == b"COPY") and len(command) == 3:
        return _ValueMove(command)
    if name == b"COPY" and len(command) == 4 and command[3].upper() == b"REPLACE":
        return _ValueMove(command)
    return None


def restoring(key: bytes, payload: bytes, deadline_ms: Result) -> list[bytes]:
    """Return the command that restores a key from the replies of RAFTER.DUMP and PEXPIRETIME."""
    time = max(0, deadline_ms) if isinstance(deadline_ms, int) else 0
    return [*permitted([b"RESTORE", key, b"%d" % time, payload, b"REPLACE", b"ABSTTL"])]
