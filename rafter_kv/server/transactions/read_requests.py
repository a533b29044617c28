"""The requests of a versioned read: how each is spread over pages, and answered from them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any, Final

from rafter_core.sessions.outcome import RequestOutcome, Status
from rafter_core.slices import Incremental
from rafter_kv.data.machine.steps import ONLY_KEY, listed_keys
from rafter_kv.data.state.databases import split_database, with_database
from rafter_kv.results import Result, is_error, needs_pages
from rafter_kv.server.front_end.in_flight.transaction import Transaction
from rafter_kv.server.transactions.contention import size_of
from rafter_kv.server.transactions.division import Division
from rafter_kv.server.transactions.outcomes import DONE
from rafter_kv.server.transactions.planner import Method, Plan
from rafter_kv.server.transactions.read_pages import PAGE_KEYS, Page, Pages
from rafter_kv.server.transactions.stream_parts import STREAMS_PER_PART, StreamParts
from rafter_kv.slot_table import SlotTable
from rafter_kv.slots import slot_of

_SMALL_BYTES: Final = 16 << 10


class ReadRequest:
    """A transaction that only reads, in pieces that each belong to one group of `table`."""

    def __init__(self, transaction: Transaction, table: SlotTable) -> None:
        self.transaction = transaction
        self.table = table
        self.groups: list[int] = []
        """The group of each piece."""
        self.pages: list[Page] = []
        """The page of each piece in the current attempt."""
        self.positions: list[int] = []
        """Where in that page it is."""
        self.size_bytes = 0
        self.attempts = 0
        self.changes: list[int] = []
        """What `changed_pieces` has returned after the first round of this attempt."""

    @property
    def is_small(self) -> bool:
        """Whether it may share its rounds, and is cheap enough to be repeated."""
        return self.size_bytes <= _SMALL_BYTES

    def join(self, pages: Pages) -> None:
        """Begin an attempt: add all pieces to the pages of its first round."""
        self.attempts += 1
        self.pages, self.positions = [], []
        self._add_pieces(pages)

    def failure(self) -> RequestOutcome | None:
        """Return why one of its pages has no answer. Any other reason precedes a moved slot."""
        found: RequestOutcome | None = None
        for page in self.pages:
            if page.failure is not None and (found is None or found.status is Status.MOVED):
                found = page.failure
        return found

    def changed_pieces(self) -> list[int]:
        """Return the pieces with a key that has not passed the last check."""
        return [
            at
            for at, page in enumerate(self.pages)
            if page.changed is not None and not page.changed.isdisjoint(self._keys_at(at))
        ]

    def is_one_read(self, pieces: set[int]) -> bool:
        """Return whether pieces amount to one read of one key, which happens at one moment."""
        return len(pieces) == 1

    def check_again(self) -> None:
        """Add its keys to the second round, in every group that has given it values."""
        for at, page in enumerate(self.pages):
            if page.version:
                page.keys += self._keys_at(at)

    def needs_locks(self) -> bool:
        """Return whether the results in its pages cannot decide its reply, even if current."""
        return False

    def answer(self) -> None:
        """End the transaction with the results in its pages."""
        raise NotImplementedError

    def _add_pieces(self, pages: Pages) -> None:
        raise NotImplementedError

    def _keys_at(self, at: int) -> list[bytes]:
        raise NotImplementedError


class MgetRequest(ReadRequest):
    """One MGET. Its pieces are keys, which join those of other requests in one MGET per page."""

    def __init__(self, transaction: Transaction, table: SlotTable) -> None:
        super().__init__(transaction, table)
        self._keys = transaction.steps[0].command[1:]
        group_by_slot = table.group_by_slot
        self.groups = [group_by_slot[slot_of(key)] for key in self._keys]
        self.size_bytes = size_of(self._keys)

    def answer(self) -> None:
        positions = self.positions
        values: list[Result] = [page.values[positions[at]] for at, page in enumerate(self.pages)]
        ticks = 0
        for page in self.pages:
            ticks += page.ticks_per_string()
        self.transaction.steps[0].charge(ticks)
        self.transaction.finish(DONE, [values])

    def _add_pieces(self, pages: Pages) -> None:
        database = self.transaction.steps[0].database
        for at, key in enumerate(self._keys):
            page = pages.with_room(self.groups[at], database)
            self.pages.append(page)
            self.positions.append(len(page.strings))
            page.strings.append(key)
            page.keys.append(key)

    def _keys_at(self, at: int) -> list[bytes]:
        return [self._keys[at]]


class StreamsRequest(ReadRequest):
    """An XREAD with valid options. Its pieces are `StreamPart`s, whose results are joined here.

    With locks it would be an interactive transaction.
    """

    def __init__(self, transaction: Transaction, table: SlotTable) -> None:
        super().__init__(transaction, table)
        command = transaction.steps[0].command
        self._divided = divided = StreamParts(command, STREAMS_PER_PART)
        divided.divide(table, 0, len(divided.keys))
        self.groups = [part.group for part in divided.parts]
        self.size_bytes = size_of(command)

    def needs_locks(self) -> bool:
        """Different errors do not tell which of them the command meets first."""
        return len({result for result in self._results() if is_error(result)}) > 1

    def answer(self) -> None:
        for at, page in enumerate(self.pages):
            self.transaction.steps[0].charge(page.times[1 + self.positions[at]])
        results = self._results()
        errors: list[Result] = [result for result in results if is_error(result)]
        self.transaction.finish(DONE, errors[:1] or [self._divided.joined(results)])

    def is_one_read(self, pieces: set[int]) -> bool:
        return len(pieces) == len(self._keys_at(min(pieces))) == 1

    def _results(self) -> list[Any]:
        return [page.results[self.positions[at]] for at, page in enumerate(self.pages)]

    def _add_pieces(self, pages: Pages) -> None:
        database = self.transaction.steps[0].database
        for part in self._divided.parts:
            page = pages.with_room(part.group, database)
            self.pages.append(page)
            self.positions.append(len(page.commands))
            page.commands.append(with_database(database, self._divided.command_of(part)))
            page.keys += part.positions

    def _keys_at(self, at: int) -> list[bytes]:
        return [*self._divided.parts[at].positions]


class SingleKeysRequest(ReadRequest):
    """Commands of one key each, with their hash slots, as in most pipelines. Each is a piece."""

    def __init__(self, transaction: Transaction, table: SlotTable) -> None:
        super().__init__(transaction, table)
        self._keys: list[bytes] = []
        for step in transaction.steps:
            self._keys.append(step.command[ONLY_KEY[step.command[0]]])
            self.groups.append(table.group_by_slot[step.hash_slot])
            self.size_bytes += size_of(step.command)

    def answer(self) -> None:
        positions = self.positions
        results = [page.results[positions[at]] for at, page in enumerate(self.pages)]
        for at, step in enumerate(self.transaction.steps):
            step.charge(self.pages[at].times[1 + positions[at]])
        self.transaction.finish(DONE, results)

    def _add_pieces(self, pages: Pages) -> None:
        for at, step in enumerate(self.transaction.steps):
            page = pages.with_room(self.groups[at], step.database)
            self.pages.append(page)
            self.positions.append(len(page.commands))
            page.commands.append(with_database(step.database, step.command))
            page.keys.append(self._keys[at])

    def _keys_at(self, at: int) -> list[bytes]:
        return [self._keys[at]]


class DividedRequest(ReadRequest):
    """Any reads. Its pieces are consecutive commands of one database in a part of `division`."""

    def __init__(self, division: Division) -> None:
        super().__init__(division.transaction, division.table)
        self.division = division
        self._commands: list[list[list[bytes]]] = []
        self._keys: list[list[bytes]] = []

    def cutting(self) -> Incremental[bool]:
        """Make the pieces. Return False if a command may read keys that it does not name."""
        cost = 0
        for group, part in self.division.parts.items():
            for commands in _pieces(part.commands):
                keys = listed_keys(commands)
                if keys is None:
                    return False
                self.groups.append(group)
                self._commands.append(commands)
                self._keys.append(keys)
                if self.is_small:
                    self.size_bytes += sum([size_of(each) for each in commands])
                cost += max(len(keys), len(commands))
                if cost >= PAGE_KEYS:
                    yield cost
                    cost = 0
        return True

    def answer(self) -> None:
        parts = self.division.parts
        results: dict[int, list[Result]] = {group: [] for group in parts}
        times: dict[int, list[int]] = {group: [] for group in parts}
        for at, page in enumerate(self.pages):
            begin = self.positions[at]
            results[page.group] += page.results[begin : begin + len(self._commands[at])]
            times[page.group] += page.times[1 + begin : 1 + begin + len(self._commands[at])]
        for group, part in parts.items():
            part.charge(times[group])
            part.deliver(results[group])
        self.division.succeed()

    def is_one_read(self, pieces: set[int]) -> bool:
        at = min(pieces)
        commands = self._commands[at]
        return len(pieces) == len(commands) == 1 and split_database(commands[0])[1][0] in ONLY_KEY

    def _add_pieces(self, pages: Pages) -> None:
        for at, commands in enumerate(self._commands):
            page = pages.with_room(self.groups[at], split_database(commands[0])[0])
            self.pages.append(page)
            self.positions.append(len(page.commands))
            page.commands += commands
            page.keys += self._keys[at]

    def _keys_at(self, at: int) -> list[bytes]:
        return self._keys[at]


def undivided(transaction: Transaction, table: SlotTable, chosen: Plan) -> ReadRequest | None:
    """Return the request for a cross-group read that needs neither locks nor a `Division`."""
    steps, is_versioned = transaction.steps, chosen.method is Method.VERSIONED_READ
    if len(steps) == 1 and not transaction.is_atomic and not needs_pages(len(steps[0].command), 0):
        name = steps[0].command[0]
        if name == b"MGET" and is_versioned:
            return MgetRequest(transaction, table)
        if name == b"XREAD" and chosen.is_interactive and not transaction.is_interactive:
            return StreamsRequest(transaction, table)
    if not is_versioned or chosen.is_large:
        return None
    if all(step.hash_slot >= 0 and step.command[0] in ONLY_KEY for step in steps):
        return SingleKeysRequest(transaction, table)
    return None


def _pieces(commands: list[list[bytes]]) -> Iterator[list[list[bytes]]]:
    """Yield consecutive commands of one database, about a page at most."""
    first = size = current = 0
    for at, command in enumerate(commands):
        database = split_database(command)[0]
        if at and (database != current or size >= PAGE_KEYS):
            yield commands[first:at]
            first, size = at, 0
        current = database
        size += len(command)
    yield commands[first:]
