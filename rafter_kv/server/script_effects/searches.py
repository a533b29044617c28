"""Searches within scripts and interactive transactions, and the permissions of any search.

Such a search holds all groups. A long one runs in portions, and asks the leaders in between whether
other requests wait. While none does, it goes on. Otherwise it gives way:

- If nothing needs its result before the commit, it is *postponed* until after that: once the groups
  have taken its values, and at the latest when a request has waited for `HOLD_SECONDS`.
- If it cannot be postponed by then, it fails. That undoes a script.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from typing import Any, Final, TypeAlias

from rafter_core.slices import Incremental
from rafter_kv.costs import keeping_result
from rafter_kv.data.algorithms.patterns import literal_prefix
from rafter_kv.data.commands.search import INDEX_POSITIONS
from rafter_kv.data.lua_runtime.stopped import ScriptStopped
from rafter_kv.data.search.coordination import Groups, checking, releasing, searching
from rafter_kv.data.search.portions import HOLD_SECONDS, PORTION_SECONDS
from rafter_kv.data.search.protocol import (
    INTERRUPTED,
    OBSTRUCTING,
    OUTDATED,
    REQUEST,
    WAITERS,
    deletes_documents,
    pack_grants,
)
from rafter_kv.data.search.results.replies import BOTH
from rafter_kv.results import Arguments, CommandError, Result
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.commands.user_rules import parse_user
from rafter_kv.server.front_end.acl.user import READ, READ_WRITE, WRITE, User
from rafter_kv.server.script_effects.fiber import Fiber
from rafter_kv.slot_table import MOVED

CHECK_SECONDS: Final = 0.15
"""The time of searching between two questions for waiters."""
ASSURED_SECONDS: Final = 0.3
"""A transaction or script may search for this long, however long others have waited before."""

Ask: TypeAlias = Callable[[list[list[bytes]]], list[Result]]
"""Runs a request in each group for which it is not empty. It may suspend the fiber."""


@lru_cache(maxsize=256)
def unpack_user(packed: bytes) -> User:
    """Undo `User.packed_rules`."""
    name, *rules = packed.split(b" ")
    return parse_user(name, rules, COMMANDS)


def grants_of(user: User | None, command: Arguments) -> bytes:
    """Return the keys whose indexes a user may give a command. None may do anything.

    Searching needs read access, deleting documents write access, and other changes either.
    """
    if user is None or not user.is_restricted:
        return b""
    return pack_grants(_patterns_of(user, command))


def _patterns_of(user: User, command: Arguments) -> list[list[bytes]]:
    """Return the key patterns of each selector that allows a command."""
    access = READ
    if command[0] in INDEX_POSITIONS:
        access = WRITE if deletes_documents(command) else READ_WRITE
    names = (command[0], b"%b %b" % (command[0], b"".join(command[1:2]).lower()))
    return [
        [*each.patterns, *[pattern for pattern, given in each.limited_patterns if given & access]]
        for each in (user, *user.selectors)
        if each.commands is None or not each.commands.isdisjoint(names)
    ]


def _beyond_grants(user: User, command: Arguments) -> list[bytes]:
    """Return a user's patterns, if they may allow a change of an index that its grants do not."""
    selectors = [] if deletes_documents(command) else _patterns_of(user, command)
    patterns = [each for some in selectors for each in some if each.endswith(b"*")]
    has_globs = any(literal_prefix(each) != each[:-1] for each in patterns)
    return patterns if has_globs or len(selectors) > 1 else []


class LockedGroups(Groups):
    """The groups of a transaction, for one command. If its commit `is_shared`, others wait."""

    def __init__(self, count: int, ask: Ask, is_shared: bool = False) -> None:
        super().__init__(count, True)
        self.can_resume = True
        self.ask, self.is_shared = ask, is_shared

    def asking(self, requests: list[list[bytes]]) -> Incremental[list[Result]]:
        yield len(requests)
        return self.ask(requests)

    def waiters(self) -> tuple[float, bool]:
        """Return the longest wait for a group in seconds, and whether any is taking values."""
        results = self.ask([[REQUEST, WAITERS, b"", b"", b""] for _ in range(self.count)])
        pairs: list[Any] = [each for each in results if isinstance(each, list)]
        return max([ms for ms, _ in pairs], default=0) / 1000, any(taking for _, taking in pairs)

    def refusal(self, fiber: Fiber, command: Arguments, user: User | None) -> str | None:
        """Return the error for a change of an index, unless the user has access to its keys."""
        try:
            if user is not None and (grants := grants_of(user, command)):
                patterns = _beyond_grants(user, command)
                fiber.finish(checking(self, command, INDEX_POSITIONS[command[0]], grants, patterns))
        except CommandError as error:
            return error.line
        return None


class LockedSearch:
    """A command that reads an index. When its `work` ends, `results` has its whole result."""

    def __init__(self, groups: LockedGroups, command: Arguments, user: User | None) -> None:
        self.groups = groups
        self.results: list[Result] = []
        work = _replying(groups, command, grants_of(user, command))
        self.work = keeping_result(work, self.results)

    def conclude(self, fiber: Fiber, ask: Ask) -> Result:
        """Return the result of a postponed search. `ask` reaches the groups without locks."""
        self.groups.ask = ask
        return fiber.finish(self.work)

    def abandon(self, fiber: Fiber) -> None:
        """Fail, and free what the groups keep."""
        self.work.close()
        self.results.append(OBSTRUCTING)
        fiber.finish(releasing(self.groups))


def _replying(groups: Groups, command: Arguments, grants: bytes) -> Incremental[Result]:
    try:
        return (yield from searching(groups, command, grants, BOTH))
    except CommandError as error:
        return INTERRUPTED if error.line in (OUTDATED, MOVED) else error.line


class SearchBudget:
    """Runs the searches of one transaction or script, within the time that others may wait."""

    def __init__(self, fiber: Fiber, now_seconds: Callable[[], float]) -> None:
        self._fiber, self._now_seconds = fiber, now_seconds
        self._is_awaited = self._is_spent = False
        self._seconds = self._checked_seconds = self._waited_seconds = 0.0

    def run_in_script(self, search: LockedSearch) -> Result:
        """Return the result of a search. Raises ScriptStopped if it has to give way."""
        self.run(search, may_postpone=False)
        if self._is_spent:
            raise ScriptStopped(f"{OBSTRUCTING}. The script has changed nothing")
        return search.results[0]

    def run(self, search: LockedSearch, *, may_postpone: bool) -> None:
        """Run a search until it has a result, or is postponed."""
        groups, began_seconds = search.groups, self._now_seconds()
        while not self._is_spent:
            cost = next(search.work, None)
            if cost is None:
                return
            self._fiber.spend(cost)
            seconds = self._now_seconds() - began_seconds
            began_seconds += seconds
            # A few slow steps, such as loading the libraries, do not make a search long.
            self._seconds += min(seconds, PORTION_SECONDS)
            self._waited_seconds += seconds if self._is_awaited else 0.0
            is_due = self._seconds >= self._checked_seconds + CHECK_SECONDS
            if is_due and self._should_let_go(groups) and may_postpone and groups.is_answering:
                return
        search.abandon(self._fiber)

    def _should_let_go(self, groups: LockedGroups) -> bool:
        """Ask for waiters. One that has left still counts, since its router may send it again."""
        self._checked_seconds = self._seconds
        seconds, is_taking = groups.waiters()
        self._is_awaited |= seconds > 0 or groups.is_shared
        self._waited_seconds = max(self._waited_seconds, seconds)
        self._is_spent = self._waited_seconds > HOLD_SECONDS and self._seconds >= ASSURED_SECONDS
        return self._is_spent or (self._is_awaited and not is_taking)
