"""Which slots the clients of each host expect at a shard's port.

A shard forwards commands instead of replying MOVED, so a cluster client may keep an old layout for
as long as it runs. The keys that it sends show that layout. Its connections come and go, so this is
remembered by host.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from typing import Final

from rafter_kv.data.commands.scan_walks import Slots, joined, slots_of_groups
from rafter_kv.slot_table import SlotTable

ENTRIES_MAX: Final = 16_384
MEMORY_SECONDS: Final = 24 * 3600.0


class ExpectedSlots:
    """The groups that hosts have used through one shard's port, with their slots at that time."""

    def __init__(self) -> None:
        self._used: OrderedDict[tuple[str, int], tuple[int, Slots, float]] = OrderedDict()

    def note(self, host: str, table: SlotTable, slot: int, now_seconds: float) -> None:
        """Record that a host has sent a key. At the limit, the entry unused for longest goes."""
        group = table.group_by_slot[slot]
        known = self._used.pop((host, group), None)
        slots = known[1] if known and known[0] == table.epoch else slots_of_groups(table, [group])
        self._used[host, group] = table.epoch, slots, now_seconds
        if len(self._used) > ENTRIES_MAX:
            self._used.popitem(last=False)

    def of(self, host: str, clock: Callable[[], float]) -> Slots:
        """Return the slots of the groups that a host has used within MEMORY_SECONDS."""
        now_seconds = clock()
        return joined(
            each
            for (user, _), (_, slots, seconds) in self._used.items()
            if user == host and now_seconds - seconds < MEMORY_SECONDS
            for each in slots
        )
