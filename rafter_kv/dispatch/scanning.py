"""SCAN for a client. See `rafter_kv.front_end.scan_walks` for what its cursors mean."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data_commands.long_replies import PORTION_VALUES, VALUES_MAX
from rafter_kv.data_commands.slot_scan import Round, ScanCall, parse_scan
from rafter_kv.resp.long_array import LongArray
from rafter_kv.results import PORTION, Result
from rafter_kv.server_commands.slot_walk import Rounds

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot

GROUPS_A_CALL_MAX: Final = 64
"""Passes that one SCAN completes, one after the other; all of them may be empty."""


class _ClientScan(Rounds):
    """One SCAN command of a client."""

    def __init__(self, front_end: Groups, call: ScanCall, slot: ReplySlot, position: int) -> None:
        super().__init__(front_end, slot.connection)
        self._call = call
        self._slot = slot
        self._position = position

    def _plan(self) -> Round:
        return self._call.next_round(self._front_end.table)

    def _advance(self, done: Round, pages: list[Result]) -> bool:
        call = self._call
        call.take(done, pages)
        # A transaction submits all its commands at once, so it gets a single round.
        is_last = self._source.is_transaction or call.passes_done >= GROUPS_A_CALL_MAX
        return not (is_last or call.is_complete())

    def _end(self, error: str | None) -> None:
        deliver((self._slot,), (self._position,), (error or self._reply(),))

    def _reply(self) -> Result:
        """Return the page. Many keys are encoded as the client takes them."""
        cursor, keys = self._call.cursor(), self._call.keys
        if len(keys) <= VALUES_MAX:
            return [cursor, keys]
        page = LongArray()
        page.add([cursor])
        for begin in range(0, len(keys), PORTION_VALUES):
            page.take(1, [[PORTION, "", begin, keys[begin : begin + PORTION_VALUES]]])
        return page.result(self._slot.protocol, self._slot.reads_values())


def scan(
    front_end: Groups,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
    groups: Sequence[int],
) -> int:
    """Answer SCAN, and return 1 if that is done already.

    On a shard's port a new walk covers `groups`, and the slots that the client may still expect
    there: nothing tells a cluster client that slots have moved.
    """
    walks, table, source = front_end.scan_walks, front_end.table, slot.connection
    if source.answers_for_shard:
        begin = partial(walks.begin_for_shard, table, groups, source.listed_slots)
        call = parse_scan(command, begin, walks.resume_for_shard)
    else:
        call = parse_scan(command, partial(walks.begin, table), walks.resume)
    if isinstance(call, str) or call.is_complete():
        slot.replies[position] = call if isinstance(call, str) else [b"0", []]
        return 1
    _ClientScan(front_end, call, slot, position).ask()
    return 0
