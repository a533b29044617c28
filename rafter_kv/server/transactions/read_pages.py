"""The pages of a versioned read: what one group is asked, and what it has answered.

In the first round, a page asks for the group's version, then for its reads, and then whether their
keys have changed since an earlier version. In the second, it asks only whether keys have changed
since the version of the first. The commands of one source keep this order, and wait for locks.
"""

from __future__ import annotations

from typing import Any, Final

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_kv.data.machine.steps import VERSION
from rafter_kv.data.state.databases import with_database
from rafter_kv.data.state.watched_keys import LIST_CHANGES
from rafter_kv.results import CHANGED, OK, PagedArray, Result
from rafter_kv.server.transactions.outcomes import SLOTS_MOVED, is_batch_failure, outcome_of
from rafter_kv.slot_table import MOVED

PAGE_KEYS: Final = 250
"""A page is full with this many keys or commands. Also the key limit of one VERSION."""


class Page:
    """Reads of one database in one group, on behalf of any number of requests."""

    def __init__(self, group: int, database: int) -> None:
        self.group = group
        self.database = database
        self.commands: list[list[bytes]] = []
        self.results: list[Result] = []
        """One for each of `commands`."""
        self.times: list[int] = []
        """The execution times of the first round, which begins with `reads`."""
        self.strings: list[bytes] = []
        """The keys that are read by one MGET."""
        self.values: list[Result] = []
        """One for each of `strings`."""
        self.keys: list[bytes] = []
        """The keys to check in the current round."""
        self.changed: set[bytes] | None = None
        """Those that have not passed the check, if any."""
        self.version = b""
        """The group's version before the reads; empty if it has not answered."""
        self.failure: RequestOutcome | None = None

    def reads(self) -> list[list[bytes]]:
        """Return the commands of the first round that precede its checks."""
        commands = [with_database(self.database, [VERSION, b""]), *self.commands]
        if self.strings:
            commands.append(with_database(self.database, [b"MGET", *self.strings]))
        return commands

    def ticks_per_string(self) -> int:
        """Return the share of each of `strings` in the execution time of their MGET."""
        return self.times[1 + len(self.commands)] // len(self.strings)

    def checks(self, version: bytes) -> list[list[bytes]]:
        """Return the commands that ask which of `keys` have changed since a version."""
        keys, since = self.keys, version + LIST_CHANGES
        return [
            with_database(self.database, [VERSION, since, *keys[at : at + PAGE_KEYS]])
            for at in range(0, len(keys), PAGE_KEYS)
        ]

    def take_reads(self, replies: list[Any], may_fail_in_part: bool) -> None:
        """Take the replies of the first round. Without checks, all keys count as changed.

        With `may_fail_in_part`, an outage is the result of the commands that it has hit.
        """
        version, end = replies[0], 1 + len(self.commands)
        for reply in replies:  # a page may span batches, and each batch can fail alone
            if isinstance(reply, str) and reply != OK:
                if reply == MOVED:
                    self.failure = SLOTS_MOVED
                    return
                if is_batch_failure(reply) and not may_fail_in_part:
                    self.failure = outcome_of(reply)
        if not isinstance(version, bytes):
            outcome = outcome_of(version)
            if may_fail_in_part and outcome.status in (Status.UNAVAILABLE, Status.UNSERVED):
                self.results = [version] * len(self.commands)
            else:
                self.failure = outcome
            return
        self.version, self.results = version, replies[1:end]
        if self.strings:
            self._take_values(replies[end])
            end += 1
        if end < len(replies):
            self._note_changes(replies[end:])
        else:
            self.changed = set(self.keys)

    def take_checks(self, replies: list[Any]) -> None:
        """Take the replies of the second round."""
        for reply in replies:
            if isinstance(reply, str) and reply not in (OK, CHANGED):
                self.failure = outcome_of(reply)
        self._note_changes(replies)

    def _take_values(self, reply: Any) -> None:  # noqa: ANN401 - any result value
        values: Any = reply.whole() if isinstance(reply, PagedArray) else reply
        if isinstance(values, str):
            self.failure = outcome_of(values)
        else:
            self.values = values

    def _note_changes(self, replies: list[Any]) -> None:
        changed: list[bytes] = []
        for number, reply in enumerate(replies):
            if reply != OK:
                keys = self.keys[number * PAGE_KEYS : (number + 1) * PAGE_KEYS]
                changed += [keys[at] for at in reply] if isinstance(reply, list) else keys
        self.changed = set(changed) if changed else None


class Pages:
    """The pages of a first round, while requests are added to them."""

    def __init__(self) -> None:
        self.all: list[Page] = []
        self._last: dict[int, Page] = {}

    def with_room(self, group: int, database: int) -> Page:
        """Return the page that takes the next read of a database in a group."""
        page = self._last.get(group)
        if (
            page is None
            or page.database != database
            or len(page.keys) >= PAGE_KEYS
            or len(page.commands) >= PAGE_KEYS
        ):
            page = self._last[group] = Page(group, database)
            self.all.append(page)
        return page
