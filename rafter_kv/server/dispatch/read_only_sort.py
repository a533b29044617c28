"""SORT within one group. Without STORE it is a read that, as in Redis, converts a compact set.

Reads must not change a replica. So the conversion is logged separately, once, if the group reports
that the set is compact.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.data.commands.sort import has_valid_options, stores_nothing
from rafter_kv.data.commands.sorted_set_encoding import IS_COMPACT, converting
from rafter_kv.server.front_end.in_flight.reply_slot import Replies
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot


def submit_sort(
    groups: Groups, group: int, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """Submit a SORT or SORT_RO whose keys are all in one group.

    A SORT in a pipeline stays a write: as a read, it would make the next command wait for it.
    """
    if command[0] == b"SORT":
        if len(slot.requests) > 1 or not stores_nothing(command):
            groups.submit(group, command, True, slot, position)
            return
        command = [b"SORT_RO", *command[1:]]
    _Conversion(groups, command, slot).begin()
    groups.submit(group, command, False, slot, position)


class _Conversion(Replies):
    """Delays a SORT_RO's reply and the commands after it until its key is converted.

    If the group refuses the write, as with a full disk, the reply is the same.
    """

    __slots__ = ("_command", "_groups", "_hold", "_key", "_slot")

    def __init__(self, groups: Groups, command: list[bytes], slot: ReplySlot) -> None:
        super().__init__(slot.connection, 1)
        self._groups = groups
        self._hold = slot.connection.hold(WaitReason.COMMAND)
        self._command = [*command]  # submitting it puts its database in front
        self._key = command[1]
        self._slot = slot

    @property
    def _group(self) -> int:
        return self._groups.group_by_slot[slot_of(self._key)]

    def begin(self) -> None:
        self._slot.waiting += 1
        self._groups.submit(self._group, [IS_COMPACT, self._key], False, self, 0)

    def complete(self) -> None:
        """Handle the query's numeric reply, or the result of the write."""
        if self.replies[0] == 1 and has_valid_options(self._command):
            self.waiting = 1
            self._groups.submit(self._group, converting(b"SORT", self._key), True, self, 0)
            return
        self._slot.waiting -= 1
        if not self._slot.waiting:
            self._slot.complete()
        self._hold.end()
