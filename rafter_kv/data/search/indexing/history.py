"""The recent versions of changed documents, kept while cross-group searches are in flight.

The first round of such a search gets a *ticket*: a position in the history. The second round
evaluates the query on the versions since then. If it matches none, its answer has held all along.
"""

from __future__ import annotations

import secrets
from typing import Final, NamedTuple

from rafter_kv.data.search.indexing.extraction import Extract, Text
from rafter_kv.data.search.parts import Ticket

CHANGES_MAX: Final = 512
WORDS_MAX: Final = 1 << 16
"""The history starts again at either limit, which cancels its tickets."""
TICKET_MILLISECONDS: Final = 2000


class Change(NamedTuple):
    """A document before and after an entry; None where it did not exist."""

    old: Extract | None
    new: Extract | None

    @property
    def alters_statistics(self) -> bool:
        """Whether it may change the scores of other documents."""
        return _words(self.old) != _words(self.new)


def _words(extract: Extract | None) -> list[list[bytes]] | None:
    if extract is None or extract.entries is None:
        return None
    texts = [entry.pages if isinstance(entry, Text) else [] for entry in extract.entries]
    return [[word for page in pages for word in page or ()] for pages in texts]


class History:
    """Records changes while it `is_open`."""

    def __init__(self) -> None:
        self._identity = 0
        self._changes: list[Change] = []
        self._words = self._tickets = self._last_ms = 0

    @property
    def is_open(self) -> bool:
        """Whether a ticket may still be redeemed."""
        return self._tickets > 0

    def issue(self, now_ms: int) -> Ticket:
        """Return a ticket for the present state of an index that has caught up."""
        if not self._tickets:
            self._identity = secrets.randbits(62)
        self._tickets += 1
        self._last_ms = max(self._last_ms, now_ms)
        return Ticket(self._identity, len(self._changes), now_ms)

    def redeem(self, ticket: Ticket) -> list[Change] | None:
        """Return the changes since a ticket, or None if they are not all known."""
        if not self._tickets or ticket.identity != self._identity:
            return None
        changes = self._changes[ticket.position :]
        self._tickets -= 1
        if not self._tickets:
            self.cancel()
        return changes

    def has_room(self, words: int) -> bool:
        """Account for a version of some words; if it does not fit, cancel all tickets."""
        self._words += words
        if self._words > WORDS_MAX or len(self._changes) >= CHANGES_MAX:
            self.cancel()
        return self.is_open

    def record(self, change: Change) -> None:
        """Add a change, unless no ticket is left."""
        if self._tickets:
            self._changes.append(change)

    def expire(self, now_ms: int) -> None:
        """Cancel the tickets if all are old: their searches have given up."""
        if self._tickets and now_ms > self._last_ms + TICKET_MILLISECONDS:
            self.cancel()

    def cancel(self) -> None:
        """Make all tickets invalid."""
        self._changes = []
        self._words = self._tickets = 0
