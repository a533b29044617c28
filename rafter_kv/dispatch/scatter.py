"""Divide a command of several keys among their groups, and join the results.

Outside a transaction, a command whose keys are in several groups becomes one.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from rafter_kv.command_spec import CommandSpec, Routing
from rafter_kv.data_commands.table import DATA_COMMANDS
from rafter_kv.dispatch.blocking import block
from rafter_kv.dispatch.keyless import ask_groups
from rafter_kv.dispatch.large_commands import ARGUMENTS_PER_PART_MAX, divide
from rafter_kv.dispatch.many_members import divide_members
from rafter_kv.dispatch.read_only_sort import sort_read_only
from rafter_kv.front_end.reply_slot import Combine, Gather, Replies, combine_ok, combine_sum
from rafter_kv.front_end.user import User
from rafter_kv.results import Result
from rafter_kv.script_requests import RUN, is_logged
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot


_Submit: TypeAlias = Callable[[int, list[bytes], bool, Replies, int], None]

BY_KEYS: Final = (Routing.SPLIT_SUM, Routing.SPLIT_ARRAY, Routing.SAME_GROUP, Routing.TOGETHER)
"""The routings of commands that name several keys, and do not block."""
_IN_ONE_GROUP: Final = (Routing.SAME_GROUP, Routing.TOGETHER)
_COMBINE: Final[dict[Routing, Combine]] = {
    Routing.SPLIT_SUM: combine_sum,
    Routing.SAME_GROUP: combine_ok,
}


def scatter(
    front_end: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> int:
    """Submit `command`, whose arity is right, as its routing asks.

    Returns 1 if the reply is in the slot already; the caller then reduces `slot.waiting`.
    """
    is_large = len(command) > ARGUMENTS_PER_PART_MAX
    if is_large:
        slot.shorten(position)
    if spec.division is not None and is_large:
        divide_members(front_end, spec, spec.division, command, slot, position)
        return 0
    routing = spec.routing
    if spec.is_keyless:
        return ask_groups(front_end, spec, command, slot, position)
    if routing is Routing.WAIT:
        return block(front_end, spec, command, slot, position)
    if is_large and routing is not Routing.TOGETHER:
        divide(front_end, spec, command, slot, position)
        return 0
    parts = _keys_by_group(front_end, spec, command)
    is_wide = spec.find_patterns is not None and front_end.coordinator.is_needed(command)
    if len(parts) == 1 and not is_wide:
        (group,) = parts
        if spec.name == b"SORT_RO":
            sort_read_only(front_end, group, command, slot, position)
        else:
            front_end.submit(group, command, spec.is_write, slot, position)
    elif slot.connection.can_execute_alone() or (
        routing in _IN_ONE_GROUP and not slot.connection.is_transaction
    ):
        slot.connection.execute_alone(slot, position, command)
    else:
        _split(front_end.submit, spec, command, slot, position, parts)
    return 0


def submit_by_keys(
    front_end: Groups,
    submit: _Submit,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
) -> None:
    """Pass a small command to `submit`, in one part per group. The caller makes them atomic."""
    parts = _keys_by_group(front_end, spec, command)
    if len(parts) == 1:
        submit(min(parts), command, spec.is_write, slot, position)
    else:
        _split(submit, spec, command, slot, position, parts)


def submit_run(
    front_end: Groups, user: User, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """Have the leader of the only group evaluate a scripting command."""
    run, is_write = [RUN, user.packed_rules, *command], is_logged(DATA_COMMANDS[command[0]])
    front_end.submit(front_end.groups[0], run, is_write, slot, position)


def _split(
    submit: _Submit,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
    parts: dict[int, list[int]],
) -> None:
    """Send each group its keys, with their values if the command has any."""
    combine = _COMBINE.get(spec.routing) or _ByKeyOrder(parts)
    gather = Gather(slot, position, len(parts), combine, spec.is_write)
    step = spec.key_step
    for part, (group, arguments) in enumerate(parts.items()):
        words = [word for argument in arguments for word in command[argument : argument + step]]
        submit(group, [spec.name, *words], spec.is_write, gather, part)


def is_across(front_end: Groups, spec: CommandSpec, command: list[bytes]) -> bool:
    """Tell whether a command may become a transaction: it then has to wait for those before it."""
    if spec.routing not in BY_KEYS:
        return spec.name == b"FUNCTION" or (spec.is_write and spec.is_keyless)
    if len(command) > ARGUMENTS_PER_PART_MAX:
        return True  # also with one group, which may split while the command is divided
    return len(front_end.groups) > 1 and (
        front_end.coordinator.is_needed(command)
        or len(_keys_by_group(front_end, spec, command)) > 1
    )


def _keys_by_group(
    front_end: Groups, spec: CommandSpec, command: list[bytes]
) -> dict[int, list[int]]:
    """Return the positions of the keys by group, groups in the order they are first met.

    A malformed command goes to the first group, where the operation says what is wrong.
    """
    group_by_slot = front_end.group_by_slot
    parts: dict[int, list[int]] = {}
    if spec.key_step > 1 and (len(command) - spec.first_key) % spec.key_step:
        return {front_end.groups[0]: []}
    for argument in spec.key_positions(command):
        parts.setdefault(group_by_slot[slot_of(command[argument])], []).append(argument)
    return parts or {front_end.groups[0]: []}


class _ByKeyOrder:
    """Puts the parts' array elements where their keys were in the command: MGET."""

    __slots__ = ("_arguments",)

    def __init__(self, parts: dict[int, list[int]]) -> None:
        self._arguments = list(parts.values())

    def __call__(self, results: list[Result]) -> Result:
        placed: list[Result] = [None] * sum(map(len, self._arguments))
        for arguments, result in zip(self._arguments, results, strict=True):
            assert isinstance(result, list)
            for argument, value in zip(arguments, result, strict=True):
                placed[argument - 1] = value
        return placed
