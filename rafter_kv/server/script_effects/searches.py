"""Searches within scripts and interactive transactions, and the permissions of any search."""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache

from rafter_kv.costs import Incremental
from rafter_kv.data.search.coordination import Groups, checking, gathering, searching
from rafter_kv.data.search.protocol import deletes_documents, pack_grants
from rafter_kv.data.search.results.replies import BOTH
from rafter_kv.results import Arguments, CommandError, Result
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_user
from rafter_kv.server.front_end.acl.user import READ, WRITE, User
from rafter_kv.server.script_effects.fiber import Fiber


@lru_cache(maxsize=256)
def unpack_user(packed: bytes) -> User:
    """Undo `User.packed_rules`."""
    name, *rules = packed.split(b" ")
    return parse_user(name, rules, COMMANDS)


def grants_of(user: User | None, command: Arguments) -> bytes:
    """Return which keys a user may search or, for FT.DROPINDEX, delete. None may do anything."""
    if user is None or not user.is_restricted:
        return b""
    access = WRITE if deletes_documents(command) else READ
    names = (command[0], b"%b %b" % (command[0], b"".join(command[1:2]).lower()))
    return pack_grants(
        [*each.patterns, *[pattern for pattern, given in each.limited_patterns if given & access]]
        for each in (user, *user.selectors)
        if each.commands is None or not each.commands.isdisjoint(names)
    )


class LockedGroups(Groups):
    """The groups of a transaction. `ask` runs a request in each, and may suspend the fiber."""

    def __init__(
        self, count: int, level: int, ask: Callable[[list[list[bytes]]], list[Result]]
    ) -> None:
        super().__init__(count, True, level)
        self._ask = ask

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        yield len(requests)
        return self._ask(requests)

    def search(self, fiber: Fiber, command: Arguments, user: User | None) -> Result:
        """Execute a command that reads an index, and return its whole result."""
        try:
            return fiber.finish(searching(self, command, grants_of(user, command), BOTH))
        except CommandError as error:
            return error.line

    def gather(self, fiber: Fiber, command: Arguments, user: User | None) -> Result:
        """Return nil and the result of each group, from which the caller concludes a search."""
        try:
            return [None, *fiber.finish(gathering(self, command, grants_of(user, command)))]
        except CommandError as error:
            return error.line

    def refusal(self, fiber: Fiber, command: Arguments, user: User | None) -> str | None:
        """Return the error for an FT.DROPINDEX DD, unless the user may delete the documents."""
        try:
            if grants := grants_of(user, command):
                fiber.finish(checking(self, command, grants))
        except CommandError as error:
            return error.line
        return None
