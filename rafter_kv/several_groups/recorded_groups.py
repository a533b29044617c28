"""The groups as the commands of a transaction see them: what they get is kept, by group.

A command whose keys are in several groups comes for the group SEVERAL. It is executed beside the
groups, see `JointCommands`, and so are all others that touch one of its keys.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.front_end.reply_slot import Replies
from rafter_kv.scripting.level1.script_reach import SCRIPTS
from rafter_kv.several_groups.joint_commands import JointCommands
from rafter_kv.several_groups.joint_names import JOINT_KEYLESS, Place
from rafter_kv.several_groups.relayed_groups import RelayedGroups
from rafter_kv.several_groups.transaction import GroupPart
from rafter_kv.state.databases import without_mark

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups


SEVERAL: Final = 0
"""The group of a command that no group can execute alone."""


class _Recorded(NamedTuple):
    """What `submit` got."""

    group: int
    command: list[bytes]
    is_write: bool
    slot: Replies
    position: int


class RecordedGroups(RelayedGroups):
    """Implements `rafter_kv.front_end.front_end.Groups`; `parts` has what each group is to do."""

    def __init__(self, groups: Groups) -> None:
        super().__init__(groups, 0)
        self.parts: dict[int, GroupPart] = {}
        self._recorded: list[_Recorded] = []
        self._wholes: list[tuple[int, int, _Recorded]] = []

    @property
    def count(self) -> int:
        """The number of commands that are kept."""
        return len(self._recorded)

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
        self._recorded.append(_Recorded(group, command, is_write, slot, position))
        if group != SEVERAL:
            self.part(group)

    def submit_together(
        self, group: int, commands: list[list[bytes]], is_write: bool, slot: Replies, first: int
    ) -> None:
        """Keep commands for their group: all that it gets is executed at one moment."""
        for position, command in enumerate(commands, first):
            self.submit(group, command, is_write, slot, position)

    def keep_whole(self, begin: int, command: list[bytes], slot: Replies, position: int) -> None:
        """Keep a command of which the groups have got parts, from a number of commands on.

        It takes their place if there are commands that no group can execute alone.
        """
        whole = _Recorded(SEVERAL, command, False, slot, position)
        self._wholes.append((begin, len(self._recorded), whole))

    def clear(self) -> None:
        """Forget all commands, and the places of their results."""
        self.parts, self._recorded, self._wholes = {}, [], []

    def divide(self) -> JointCommands | None:
        """Complete `parts`, and return the commands that no group can execute alone.

        Raises ValueError if there is such a command and another that cannot be joined with it.
        """
        is_joint = any(each.group == SEVERAL for each in self._recorded)
        if is_joint:
            for begin, end, whole in reversed(self._wholes):
                self._recorded[begin:end] = [whole]
        needed = self._needed() if is_joint else {}
        joint = JointCommands(self.group_by_slot)
        for place in needed:
            joint.add_key(place)
        for group, command, is_write, slot, position in self._recorded:
            if group == SEVERAL or any(place in needed for place in _places(command)):
                joint.add(command, slot, position)
            else:
                self.part(group).add(command, is_write, slot, position)
        for group in joint.keys:
            self.part(group)
        if is_joint and not self.parts:
            self.part(self.groups[0])  # a script has not said what it needs
        return joint if is_joint else None

    def _needed(self) -> dict[Place, None]:
        """Return all keys that the commands for SEVERAL touch, or depend on through others."""
        places = [(each.group, _places(each.command)) for each in self._recorded]
        if any(group != SEVERAL and not keys for group, keys in places):
            raise ValueError("a command without keys")
        if any(each.group == SEVERAL and _may_read_any(each.command) for each in self._recorded):
            return {place: None for _, keys in places for place in keys}
        needed: dict[Place, None] = {}
        count = -1
        while len(needed) != count:
            count = len(needed)
            for group, keys in places:
                if group == SEVERAL or any(place in needed for place in keys):
                    needed.update(dict.fromkeys(keys))
        return needed


def _may_read_any(marked: list[bytes]) -> bool:
    """Tell whether a command may read keys that it does not name, and that others write."""
    name = without_mark(marked)[1][0]
    spec = DATA_COMMANDS[name]
    return name in SCRIPTS or name in JOINT_KEYLESS or spec.find_patterns is not None


def _places(marked: list[bytes]) -> list[Place]:
    database, command = without_mark(marked)
    return [(database, key) for key in DATA_COMMANDS[command[0]].keys(command)]
