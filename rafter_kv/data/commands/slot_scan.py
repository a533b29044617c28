"""Scans a set of slots, whichever groups own them. Sans-IO.

A position means the same in every group. So a round asks all current owners from one position, and
the next round continues at the smallest position that they return. Slots may move between rounds:
each key that exists throughout is still returned exactly once.
"""

from __future__ import annotations

from bisect import bisect
from collections.abc import Callable, Sequence
from functools import lru_cache
from typing import TYPE_CHECKING, Any, Final

from rafter_core.slices import as_list
from rafter_kv.data.commands.arguments import parse_integer
from rafter_kv.data.commands.scan_options import scan_options
from rafter_kv.data.commands.scan_walks import Pass, Slots, slots_of_groups
from rafter_kv.data.state.table.hashing import position_of
from rafter_kv.results import INVALID_CURSOR, Arguments, Result
from rafter_kv.slots import GROUPS_MAX, CursorError, decode_cursor, encode_cursor, slot_of

if TYPE_CHECKING:
    from rafter_kv.data.commands.scan_walks import ScanWalks
    from rafter_kv.slot_table import SlotTable

KEYS_PER_ROUND_MAX: Final = 2048
"""Keys that one round examines, so that other requests need not wait long."""


@lru_cache(maxsize=256)
def _owners(table: SlotTable, slots: Slots) -> tuple[list[int], bool]:
    """Return the groups that own the slots, and whether they own others too."""
    owners = {group for first, last in slots for group in table.group_by_slot[first : last + 1]}
    return sorted(owners), slots_of_groups(table, owners) != slots


class Round:
    """One step of a scan: each of `groups` executes `command`, for about `count` keys in all."""

    __slots__ = ("_has_others", "_place", "_share", "_slots", "command", "examined", "groups")

    def __init__(
        self, table: SlotTable, slots: Slots, place: int, options: Sequence[bytes], count: int
    ) -> None:
        self.groups, self._has_others = _owners(table, slots)
        self._slots = slots
        self._place = place
        self._share = -(-min(count, KEYS_PER_ROUND_MAX) // len(self.groups))
        self.command = [b"SCAN", b"%d" % place, *options, b"COUNT", b"%d" % self._share]
        self.examined = 0
        """How much of a client's COUNT the round has used. Set by `join`."""

    def join(self, pages: Sequence[Any]) -> tuple[int, list[bytes]]:
        """Return the next position (0 at the end) and the keys before it, from the replies."""
        places = [parse_integer(page[0]) or 0 for page in pages]
        place = unfinished = 0
        for each in places:
            if each:
                place, unfinished = min(each, place or each), unfinished + 1
        self.examined = self._share * max(1, unfinished)
        keys: list[bytes] = []
        for at, each in enumerate(places):
            found: list[bytes] = as_list(pages[at][1])
            if each == place:
                keys += found
            else:
                keys += [key for key in found if self._place <= position_of(key) < place]
        if self._has_others:
            borders = [border for first, last in self._slots for border in (first, last + 1)]
            keys = [key for key in keys if bisect(borders, slot_of(key)) % 2]
        return place, keys


class ScanCall:
    """One SCAN command. It runs until it has found or examined COUNT keys."""

    __slots__ = ("_count", "_examined", "_options", "_passes", "_place", "keys", "passes_done")

    def __init__(self, passes: list[Pass], place: int, options: Arguments, count: int) -> None:
        self._passes = passes
        self._place = place
        self._options = options
        self._count = count
        self._examined = 0
        self.keys: list[Result] = []
        self.passes_done = 0

    def next_round(self, table: SlotTable) -> Round:
        """Plan a round, unless the call `is_complete`."""
        _, slots = self._passes[self.passes_done]
        return Round(table, slots, self._place, self._options, self._count - len(self.keys))

    def take(self, done: Round, pages: Sequence[Any]) -> None:
        """Advance by the replies to a round."""
        self._place, keys = done.join(pages)
        self.keys += keys
        self._examined += done.examined
        self.passes_done += not self._place

    def is_complete(self) -> bool:
        """Return whether the reply is due."""
        used = max(len(self.keys), self._examined if self._place else 0)
        return used >= self._count or self.passes_done == len(self._passes)

    def cursor(self) -> bytes:
        """Return the cursor for the next call."""
        if self.passes_done == len(self._passes):
            return b"0"
        return b"%d" % encode_cursor(self._passes[self.passes_done][0], self._place)


def parse_scan(
    command: Arguments, begin: Callable[[], list[Pass]], resume: Callable[[int], list[Pass]]
) -> ScanCall | str:
    """Return the call for a SCAN command, or its error. See `ScanWalks` for the two functions."""
    try:
        number, place = decode_cursor(command[1], GROUPS_MAX)
    except CursorError:
        return INVALID_CURSOR
    passes = resume(number) if number or place else begin()
    if number and not passes:
        return INVALID_CURSOR
    options = scan_options(command)
    if isinstance(options, str):
        return options
    return ScanCall(passes, place, command[2:], options.keys_count)


def scan_now(
    walks: ScanWalks, table: SlotTable, command: Arguments, ask: Callable[[Round], Sequence[Any]]
) -> Result:
    """Execute SCAN over all slots while none can move; `ask` returns the replies to a round."""
    call = parse_scan(command, lambda: walks.begin(table), walks.resume)
    if isinstance(call, str):
        return call
    while not call.is_complete():
        planned = call.next_round(table)
        call.take(planned, ask(planned))
    return [call.cursor(), call.keys]
