"""The groups as the commands of a transaction see them: what they get is kept, by group."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.dispatch.relayed_groups import RelayedGroups
from rafter_kv.front_end.reply_slot import Replies
from rafter_kv.transactions.two_phase_commit import GroupPart

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups


class RecordedGroups(RelayedGroups):
    """Implements `rafter_kv.front_end.front_end.Groups`; `parts` has what each group is to do."""

    def __init__(self, groups: Groups) -> None:
        super().__init__(groups, 0)
        self.parts: dict[int, GroupPart] = {}

    def part(self, group: int) -> GroupPart:
        """Return what a group is to do; it is in `parts` from now on."""
        part = self.parts.get(group)
        if part is None:
            part = self.parts[group] = GroupPart()
        return part

    def submit(
        self, group: int, command: list[bytes], is_write: bool, slot: Replies, position: int
    ) -> None:
        """Keep a command for its group."""
        self.part(group).add(command, is_write, slot, position)

    def submit_together(
        self, group: int, commands: list[list[bytes]], is_write: bool, slot: Replies, first: int
    ) -> None:
        """Keep commands for their group: all that it gets is executed atomically."""
        for position, command in enumerate(commands, first):
            self.submit(group, command, is_write, slot, position)
