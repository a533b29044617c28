"""Sends the rounds of a scan to the groups, again if slots have moved.

See `rafter_kv.data.commands.slot_scan` for rounds.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from rafter_core.slices import STEPS_PER_TURN
from rafter_kv.data.commands.slot_scan import Round
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import Answers, Replies, joined_error
from rafter_kv.slot_table import MOVED

if TYPE_CHECKING:
    from rafter_kv.data.commands.scan_walks import Slots
    from rafter_kv.server.front_end.front_end import Groups


class Rounds:
    """Executes one round at a time, for the command at a position of a slot."""

    def __init__(self, front_end: Groups, slot: Replies, position: int) -> None:
        self._front_end = front_end
        self._slot, self._position, self._source = slot, position, slot.connection

    def ask(self) -> None:
        """Plan the next round by the current table, and submit it."""
        planned = self._plan()
        pages = Answers(self._source, len(planned.groups), partial(self._answered, planned))
        pages.charge_to(self._slot, self._position)
        for part, group in enumerate(planned.groups):
            self._front_end.submit(group, planned.command.copy(), False, pages, part)

    def _answered(self, done: Round, pages: list[Result]) -> None:
        error = joined_error(pages, False)
        if error == MOVED or (error is None and self._advance(done, pages)):
            self.ask()
        else:
            self._end(error)

    def _plan(self) -> Round:
        """Return the next round, by the current slot table. Subclasses implement these three."""
        raise NotImplementedError

    def _advance(self, done: Round, pages: list[Result]) -> bool:
        """Process the replies to a round; return whether another is needed."""
        raise NotImplementedError

    def _end(self, error: str | None) -> None:
        """Deliver the reply, or the error of a group."""
        raise NotImplementedError


class SlotWalk(Rounds):
    """Passes the matching keys of some slots to `take`, page by page, while that returns True.

    It starts with `ask`. Finally `end` gets an error or None.
    """

    def __init__(
        self,
        front_end: Groups,
        slot: Replies,
        position: int,
        slots: Slots,
        pattern: bytes,
        take: Callable[[list[bytes]], bool],
        end: Callable[[str | None], None],
    ) -> None:
        super().__init__(front_end, slot, position)
        self._slots = slots
        self._options = [b"MATCH", pattern]
        self._take = take
        self._on_end = end
        self._place = 0

    def _plan(self) -> Round:
        table = self._front_end.table
        return Round(table, self._slots, self._place, self._options, STEPS_PER_TURN)

    def _advance(self, done: Round, pages: list[Result]) -> bool:
        self._place, keys = done.join(pages)
        return self._take(keys) and self._place != 0

    def _end(self, error: str | None) -> None:
        self._on_end(error)
