"""Which slots the clients of each host expect at a shard's port.

A shard forwards commands instead of replying MOVED, so a cluster client may keep an old layout for
as long as it runs. The keys that it sends show that layout. Its connections come and go, so this is
remembered by host. A host that has sent nothing may expect any slot that the shard has had.

So besides its own slots, a shard covers these, which their present primary returns too:

- Those that it had when the connection was opened or last asked for the layout, and those of groups
  that the host has used through this port within a day: for SCAN, and once slots have migrated,
  for KEYS and flushes.
- Those of groups that it has led or was listed for within a day, and for a day after a restart of
  all its replicas: for SCAN. For KEYS only if it leads nothing, the pattern has a whole hash tag
  before any wildcard, or no shard leads two groups.
- Those that have migrated from such a group within a day, and for a day after a restart all, if any
  have ever migrated: for SCAN with such a tag, and as above if it leads nothing.
- Those of groups led elsewhere, of which the host has sent it a key within a minute: for KEYS with
  such a tag, or if it leads nothing and no shard leads two groups.
- All, on a connection that was opened while it led the only group: for flushes, and for the other
  commands until a split.
"""

from __future__ import annotations

from collections import OrderedDict
from typing import Final, NamedTuple

from rafter_kv.data.commands.scan_walks import ALL_SLOTS, Slots, joined, slots_of_groups
from rafter_kv.slot_table import SlotTable

ENTRIES_MAX: Final = 16_384
MEMORY_SECONDS: Final = 24 * 3600.0
STALE_SECONDS: Final = 60.0
"""For so long, a key of a group that is led elsewhere shows that its host has an old layout."""
_LEADING: Final = float("inf")


class ExpectedSlots:
    """The groups that hosts have used through one shard's port, with their slots at that time."""

    def __init__(self) -> None:
        self._used: OrderedDict[tuple[str, int], tuple[int, Slots, float]] = OrderedDict()
        self._sent_long: OrderedDict[tuple[str, int], float] = OrderedDict()
        self._led_until: dict[int, float] = {}
        self._stood_in_at: dict[int, float] = {}
        self._lost_at: OrderedDict[tuple[int, int], float] = OrderedDict()

    def note_leader(self, group: int, is_here: bool, now_seconds: float) -> None:
        """Record whether the shard leads a group from now on."""
        if is_here:
            self._led_until[group] = _LEADING
        elif self._led_until.get(group) == _LEADING:
            self._led_until[group] = now_seconds

    def note_restart(self, group: int, now_seconds: float) -> None:
        """Record a group that the shard may have led before it started, with unknown slots."""
        self._led_until.setdefault(group, now_seconds)
        self._note_lost(ALL_SLOTS[0], now_seconds)

    def note_table(self, old: SlotTable, new: SlotTable, now_seconds: float) -> None:
        """Record the ranges that a migration has changed, of groups that the shard stood for."""
        for group, first, last in {*old.ranges} - {*new.ranges}:
            if self.has_stood_for(group, now_seconds):
                self._note_lost((first, last), now_seconds)

    def _note_lost(self, slots: tuple[int, int], now_seconds: float) -> None:
        self._lost_at[slots] = now_seconds
        self._lost_at.move_to_end(slots)
        if len(self._lost_at) > ENTRIES_MAX:
            self._lost_at.popitem(last=False)

    def note_stand_in(self, group: int, now_seconds: float) -> None:
        """Record that the shard was listed as the primary of a group without a known leader."""
        self._stood_in_at[group] = now_seconds

    def has_stood_for(self, group: int, now_seconds: float) -> bool:
        """Return whether the shard may have been a group's primary within MEMORY_SECONDS."""
        led_seconds = self._led_until.get(group, -_LEADING)
        listed_seconds = self._stood_in_at.get(group, -_LEADING)
        return now_seconds - max(led_seconds, listed_seconds) < MEMORY_SECONDS

    def lost_slots(self, table: SlotTable, now_seconds: float) -> Slots:
        """Return the slots that may have migrated from such a group within MEMORY_SECONDS."""
        if not table.epoch:
            return ()
        since_seconds = now_seconds - MEMORY_SECONDS
        return joined(slots for slots, seconds in self._lost_at.items() if seconds > since_seconds)

    def is_misdirected(self, host: str, group: int, now_seconds: float) -> bool:
        """Return whether a host has recently sent a key of a group that was led elsewhere."""
        known = self._used.get((host, group))
        since_seconds = max(self._led_until.get(group, -_LEADING), now_seconds - STALE_SECONDS)
        sent_seconds = self._sent_long.get((host, group), since_seconds)
        return sent_seconds > since_seconds or (known is not None and known[2] > since_seconds)

    def note_long(self, host: str, group: int, now_seconds: float) -> None:
        """Record a command with many keys for `is_misdirected`. It widens no flush."""
        self._sent_long[host, group] = now_seconds
        self._sent_long.move_to_end((host, group))
        if len(self._sent_long) > ENTRIES_MAX:
            self._sent_long.popitem(last=False)

    def note(self, host: str, table: SlotTable, slot: int, now_seconds: float) -> None:
        """Record that a host has sent a key. At the limit, the entry unused for longest goes."""
        group = table.group_by_slot[slot]
        known = self._used.pop((host, group), None)
        slots = known[1] if known and known[0] == table.epoch else slots_of_groups(table, [group])
        self._used[host, group] = table.epoch, slots, now_seconds
        if len(self._used) > ENTRIES_MAX:
            self._used.popitem(last=False)

    def of(self, host: str, now_seconds: float) -> Slots:
        """Return the slots of the groups that a host has used within MEMORY_SECONDS."""
        return joined(
            each
            for (user, _), (_, slots, seconds) in self._used.items()
            if user == host and now_seconds - seconds < MEMORY_SECONDS
            for each in slots
        )


class ClientHost(NamedTuple):
    """The address of a client at a shard's port, and the shard's record of such hosts."""

    address: str
    expected: ExpectedSlots
