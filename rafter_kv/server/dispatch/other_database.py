"""The groups as seen by a connection that has selected a database other than 0."""

from __future__ import annotations

from typing import TYPE_CHECKING

from rafter_kv.data.machine.steps import TRANSACTION
from rafter_kv.data.state.databases import DATABASE_PREFIXES
from rafter_kv.server.dispatch.relayed_groups import RelayedGroups

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups
    from rafter_kv.server.front_end.in_flight.reply_slot import Replies


class OtherDatabase(RelayedGroups):
    """Implements `rafter_kv.server.front_end.front_end.Groups`: it prefixes each command."""

    def __init__(self, groups: Groups, number: int) -> None:
        super().__init__(groups, number)
        self._mark = DATABASE_PREFIXES[number]

    def submit(
        self, group: int, command: list[bytes], is_write: bool, slot: Replies, position: int
    ) -> None:
        if command[0] != TRANSACTION:
            command.insert(0, self._mark)
        self._groups.submit(group, command, is_write, slot, position)

    def submit_together(
        self, group: int, commands: list[list[bytes]], is_write: bool, slot: Replies, first: int
    ) -> None:
        for command in commands:
            command.insert(0, self._mark)
        self._groups.submit_together(group, commands, is_write, slot, first)
