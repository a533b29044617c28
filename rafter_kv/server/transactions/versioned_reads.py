"""Atomic reads of several groups, without locks or log entries.

The first round reads the keys and their versions. When all groups have answered, the second round
asks whether any key has changed. If none has, all values were current between the two rounds. Both
rounds wait for locked keys, so a transaction is never seen in part.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from itertools import islice
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_core.slices import Work
from rafter_kv.data.machine.steps import VERSION, keys_of
from rafter_kv.data.state.databases import split_database, with_database
from rafter_kv.results import CHANGED, OK, Result, is_error
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, CommandSource
from rafter_kv.server.front_end.in_flight.transaction import End
from rafter_kv.server.transactions.division import GroupPart
from rafter_kv.server.transactions.outcomes import (
    DONE,
    READ_CONFLICT,
    SLOTS_MOVED,
    is_batch_failure,
    outcome_of,
)
from rafter_kv.slot_table import MOVED

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups

_PAGE_ARGUMENTS: Final = 250
"""A page ends once it has this many arguments. Also the key limit of one VERSION."""


class VersionedRead:
    """Executes parts that only read. It ends with READ_CONFLICT if they need locks after all.

    With `is_pipeline` a group that is down fails only its own commands.
    """

    def __init__(
        self,
        groups: Groups,
        parts: Mapping[int, GroupPart],
        source: CommandSource,
        end: End,
        is_pipeline: bool,
    ) -> None:
        self._groups = groups
        self._table = groups.table
        self._parts = parts
        self._source = source
        self._end = end
        self._is_pipeline = is_pipeline
        # Of each page: group, database, keys, and the version followed by the results.
        self._pages: list[tuple[int, int, list[bytes], list[Result]]] = []
        self._waiting = 1
        self._is_validating = False
        self._outcome: RequestOutcome = DONE

    def begin(self) -> None:
        """Send the first round."""
        self._groups.slices.begin(self._read())

    def _read(self) -> Work:
        cost = 0
        for group, part in self._parts.items():
            for database, commands in _pages(part.commands):
                keys = keys_of(commands)
                if keys is None:
                    self._outcome = READ_CONFLICT
                    break
                request = with_database(database, [VERSION, b"", *islice(keys, _PAGE_ARGUMENTS)])
                replies = self._send(group, [request, *commands])
                self._pages.append((group, database, [*keys], replies))
                cost += len(keys)
                if cost >= _PAGE_ARGUMENTS:
                    yield cost
                    cost = 0
        self._answered([OK])

    def _validate(self) -> Work:
        for group, database, keys, replies in self._pages:
            version = replies[0]
            if not isinstance(version, bytes):
                replies[:] = [version] * len(replies)
                continue
            for at in range(0, len(keys), _PAGE_ARGUMENTS):
                request = [VERSION, version, *keys[at : at + _PAGE_ARGUMENTS]]
                self._send(group, [with_database(database, request)])
            if 4 * len(keys) >= _PAGE_ARGUMENTS:
                yield len(keys)
        self._answered([OK])

    def _send(self, group: int, commands: list[list[bytes]]) -> list[Result]:
        """Submit reads, and return the list that their results will fill."""
        if self._groups.table is not self._table:
            self._outcome = SLOTS_MOVED
            return []
        self._waiting += 1
        answers, submit = Answers(self._source, len(commands), self._answered), self._groups.submit
        for position, command in enumerate(commands):
            submit(group, command, False, answers, position)
        return answers.replies

    def _answered(self, replies: list[Result]) -> None:
        if MOVED in replies:
            self._outcome = SLOTS_MOVED
        elif replies[0] == CHANGED:
            self._outcome = READ_CONFLICT
        elif is_error(replies[0]):
            is_down = outcome_of(replies[0]).status in (Status.UNAVAILABLE, Status.UNSERVED)
            if self._is_validating or not (is_down and self._is_pipeline):
                self._outcome = outcome_of(replies[0])
        elif not self._is_pipeline:
            for reply in replies:  # a page may span batches, and each batch can fail alone
                if is_batch_failure(reply):
                    self._outcome = outcome_of(reply)
        self._waiting -= 1
        if self._waiting:
            return
        if self._outcome is DONE and not self._is_validating:
            self._is_validating, self._waiting = True, 1
            self._groups.slices.begin(self._validate())
            return
        if self._outcome is DONE:
            results: dict[int, list[Result]] = {group: [] for group in self._parts}
            for group, _, _, of_page in self._pages:
                results[group] += of_page[1:]
            for group, part in self._parts.items():
                part.deliver(results[group])
        self._end(self._outcome)


def _pages(commands: list[list[bytes]]) -> Iterator[tuple[int, list[list[bytes]]]]:
    """Yield consecutive commands of one database, with its number."""
    first = size = current = 0
    for at, command in enumerate(commands):
        database = split_database(command)[0]
        if at and (database != current or size >= _PAGE_ARGUMENTS):
            yield current, commands[first:at]
            first, size = at, 0
        current = database
        size += len(command)
    yield current, commands[first:]
