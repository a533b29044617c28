"""Commands that name very many members of one key, such as an SADD of a million.

They are divided into parts of some hundred members, in slices, and the parts are executed together:
nobody sees the key between two of them. What each command does with its members is its `Division`.
"""

from __future__ import annotations

from collections.abc import Generator
from typing import TYPE_CHECKING, Final

from rafter_core.slices import Work
from rafter_kv.command_spec import CommandSpec, Division, Joining
from rafter_kv.data_commands.event_scope import EVENTS_LEVEL, as_one_command
from rafter_kv.dispatch.large_commands import (
    ARGUMENTS_PER_PART_MAX,
    PartsOfCommand,
    end_dividing,
)
from rafter_kv.front_end.reply_slot import Combine, combine_sum
from rafter_kv.resp.long_array import LongArray
from rafter_kv.results import CommandError, Result
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot

COMBINES: Final[dict[Joining, Combine]] = {
    Joining.SUM: combine_sum,
    Joining.ANY: lambda results: int(1 in results),
    Joining.FIRST: lambda results: results[0],
    Joining.LAST: lambda results: results[-1],
}


def divide_members(
    front_end: Groups,
    spec: CommandSpec,
    division: Division,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
) -> None:
    """Submit a command of many members in parts."""
    slot.connection.hold()
    front_end.slices.begin(_divide(front_end, spec, division, command, slot, position))


def _divide(
    front_end: Groups,
    spec: CommandSpec,
    division: Division,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
) -> Work:
    parts = yield from parts_of(division, command)
    group = front_end.group_by_slot[slot_of(command[spec.first_key])]
    combine = COMBINES.get(division.joining) or _Joining(slot.protocol)
    kind: type[PartsOfCommand] = PartsOfCommand
    if spec.is_write and len(parts) > 1 and front_end.feature_level >= EVENTS_LEVEL:
        kind, parts = _EnclosedParts, as_one_command(parts)
    gather = kind(slot, position, [parts], combine, spec.is_write, front_end.slices)
    front_end.submit_together(group, parts, spec.is_write, gather, 0)
    end_dividing(front_end, command, slot)


def parts_of(division: Division, command: list[bytes]) -> Generator[int, None, list[list[bytes]]]:
    """Return the parts of a large command; if it is wrong, one that fails in the same way."""
    first = division.first if division.find_first is None else division.find_first(command)
    step = division.step
    parts: list[list[bytes]] = []
    if not first or (len(command) - first) % step:
        # The operation says what is wrong, and for that it needs no more than this.
        surplus = (ARGUMENTS_PER_PART_MAX - len(command)) % step
        parts = [command[: ARGUMENTS_PER_PART_MAX - surplus]]
    else:
        head = command[:first]
        size = max(1, (ARGUMENTS_PER_PART_MAX - first) // step) * step
        for begin in range(first, len(command), size):
            members = command[begin : begin + size]
            wrong = _find_wrong(division, members)
            if wrong is not None:
                parts = [head + wrong]
                break
            parts.append(head + members)
            yield size if division.check is None else 4 * size
    return parts


def _find_wrong(division: Division, members: list[bytes]) -> list[bytes] | None:
    """Return the arguments of the first member for which the whole command fails."""
    check, step = division.check, division.step
    if check is not None:
        for at in range(0, len(members), step):
            words = members[at : at + step]
            try:
                check(words)
            except CommandError:
                return words
    return None


class _EnclosedParts(PartsOfCommand):
    """The parts of a write, between the two commands that `as_one_command` adds."""

    __slots__ = ()

    def complete(self) -> None:
        """Combine the results of the parts alone."""
        self.replies = self.replies[1:-1]
        super().complete()


class _Joining:
    """Makes one array of those of all parts."""

    __slots__ = ("_protocol",)

    def __init__(self, protocol: int) -> None:
        self._protocol = protocol

    def __call__(self, results: list[Result]) -> Result:
        whole = LongArray()
        for part in results:
            assert isinstance(part, list)
            whole.add(part)
        return whole.reply(self._protocol)
