"""PUBLISH in a pipeline: the message leaves when the commands before it have taken effect.

Later commands do not wait for it, which a subscriber cannot tell from slow delivery.
"""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.commands.table import COMMANDS
from rafter_kv.server.connection.command_order import AFTER_FAILURE, has_outage
from rafter_kv.server.connection.execution import run_handler
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, ReplySlot

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import ClientConnection


def follows_others(slots: deque[ReplySlot]) -> bool:
    """Return whether commands other than messages may be unanswered, if none is deferred."""
    name = slots[-1].command
    return name is None or (len(slots) > 1 and slots[-2].command != name)


class DeferredMessages:
    """The messages of one connection; `slots` are its unsent replies.

    A slot with messages completes twice: with its other commands, and then with the messages.
    """

    def __init__(self, connection: ClientConnection, slots: deque[ReplySlot]) -> None:
        self._connection = connection
        self._slots = slots
        self._positions: dict[ReplySlot, list[int]] = {}
        self._answered: set[ReplySlot] = set()
        """The slots that wait only for their messages."""
        self._refused: set[ReplySlot] = set()
        self._is_sending = False

    @property
    def is_idle(self) -> bool:
        """Whether all messages are answered."""
        return not (self._positions or self._answered)

    def add(self, slot: ReplySlot, position: int) -> None:
        """Defer the PUBLISH or SPUBLISH at a position. The caller counts it as answered."""
        self._positions.setdefault(slot, []).append(position)

    def reopens(self, slot: ReplySlot) -> bool:
        """Return whether a completed slot must wait again. Call `send` afterwards."""
        if slot not in self._answered and has_outage(slot.replies):
            self._refused.update(self._positions)
        if slot in self._positions:
            slot.waiting = len(self._positions[slot])
            self._answered.add(slot)
            return True
        self._answered.discard(slot)
        self._refused.discard(slot)
        return False

    def send(self) -> None:
        """Send the messages whose preceding commands are done. After an outage, refuse them."""
        if self._is_sending or not self._positions:
            return
        due: list[ReplySlot] = []
        for slot in self._slots:
            if slot.waiting and slot not in self._answered:
                break
            if slot in self._positions:
                due.append(slot)
        self._is_sending = True
        for slot in due:
            for position in self._positions.pop(slot):
                command = slot.requests[position]
                result: Result = AFTER_FAILURE
                if slot not in self._refused:
                    spec = COMMANDS[command[0]]
                    result = run_handler(self._connection, spec, command, slot, position)
                if result is not PENDING:
                    deliver((slot,), (position,), (result,))
        self._is_sending = False
        if due:
            self.send()  # replies may have let further commands run
