"""SCAN and KEYS for a client. See `rafter_kv.data.commands.scan_walks` for the cursors."""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from time import monotonic
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_kv.data.commands.scan_walks import Slots, joined, slots_of_groups
from rafter_kv.data.commands.slot_scan import Round, ScanCall, parse_scan
from rafter_kv.resp.reply_encoding import EncodingArray
from rafter_kv.results import Result
from rafter_kv.server.commands.slot_walk import Rounds, SlotWalk
from rafter_kv.server.front_end.wait_reasons import WaitReason

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups
    from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, ReplySlot

GROUPS_A_CALL_MAX: Final = 64
"""Passes that one SCAN completes, one after the other; all of them may be empty."""
GROUPS_AT_ONCE: Final = 8
"""Groups that one KEYS asks at a time; one shard may lead them all."""


class _ClientScan(Rounds):
    """One SCAN command of a client."""

    def __init__(self, front_end: Groups, call: ScanCall, slot: ReplySlot, position: int) -> None:
        super().__init__(front_end, slot, position)
        self._call = call

    def _plan(self) -> Round:
        return self._call.next_round(self._front_end.table)

    def _advance(self, done: Round, pages: list[Result]) -> bool:
        call = self._call
        call.take(done, pages)
        # A transaction submits all its commands at once, so it gets a single round.
        is_last = self._source.is_transaction or call.passes_done >= GROUPS_A_CALL_MAX
        return not (is_last or call.is_complete())

    def _end(self, error: str | None) -> None:
        page = error or [self._call.cursor(), self._call.keys]
        deliver((self._slot,), (self._position,), (page,))


def expected_slots(source: CommandSource) -> Slots:
    """Return the slots that a cluster client may expect at a shard's port."""
    host = source.client_host
    used = () if host is None else host.expected.of(host.address, monotonic())
    return joined(source.listed_slots + used)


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
    if source.lists_only_shard():
        begin = partial(walks.begin_for_shard, table, groups, expected_slots(source))
        call = parse_scan(command, begin, walks.resume_for_shard)
    else:
        call = parse_scan(command, partial(walks.begin, table), walks.resume)
    if isinstance(call, str) or call.is_complete():
        slot.replies[position] = call if isinstance(call, str) else [b"0", []]
        return 1
    _ClientScan(front_end, call, slot, position).ask()
    return 0


class KeysWalk:
    """One KEYS command. It scans the slots that the groups own now, wherever they move.

    So it has the guarantees of SCAN. Pages are kept encoded, which takes less memory.
    The connection is held meanwhile.
    """

    def __init__(
        self, front_end: Groups, groups: Sequence[int], pattern: bytes, slot: ReplySlot, at: int
    ) -> None:
        self._front_end = front_end
        self._table = front_end.table
        self._groups = iter(groups)
        self._pattern = pattern
        self._slot = slot
        self._position = at
        self._keys = EncodingArray("", slot.protocol)
        self._hold = slot.connection.hold(WaitReason.COMMAND)
        self._in_flight = 0
        self._error: str | None = None

    def begin(self) -> None:
        """Ask the first groups."""
        for _ in range(min(GROUPS_AT_ONCE, len(self._table.groups))):
            self._next_group()

    def _next_group(self) -> None:
        group = next(self._groups, None)
        if group is not None and self._error is None:
            self._in_flight += 1
            slots, slot, at = slots_of_groups(self._table, [group]), self._slot, self._position
            SlotWalk(
                self._front_end, slot, at, slots, self._pattern, self._take, self._walked
            ).ask()

    def _take(self, keys: list[bytes]) -> bool:
        self._keys.add_page(keys)
        return self._error is None

    def _walked(self, error: str | None) -> None:
        self._error = self._error or error
        self._in_flight -= 1
        self._next_group()
        if not self._in_flight:
            reply = self._error or self._keys.result()
            deliver((self._slot,), (self._position,), (reply,))
            self._hold.end()
