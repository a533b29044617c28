"""Split a command into subcommands, and combine their results.

A command of several keys is split by group; outside a transaction it becomes one instead. A large
command, of many keys or of many members of one key, is also split by size, incrementally. A group
executes its subcommands atomically, and the connection is held until they are submitted.
"""

from __future__ import annotations

from collections.abc import Iterator
from itertools import accumulate, chain
from typing import TYPE_CHECKING, Any, Final

from rafter_core.sessions.completion import deliver
from rafter_core.sessions.session import kept_bytes
from rafter_core.slices import Incremental, Slices, Work
from rafter_kv.costs import INLINE_BUDGET
from rafter_kv.data.command_spec import CommandSpec, Division, Joining, Routing
from rafter_kv.data.commands.event_scope import as_one_command
from rafter_kv.data.script_requests import RUN, is_logged
from rafter_kv.results import (
    Arguments,
    CommandError,
    PagedArray,
    Result,
    is_error,
    needs_pages,
    paginate,
    wrong_arity,
)
from rafter_kv.server.dispatch.blocking import block
from rafter_kv.server.dispatch.keyless import ask_groups, is_plain_write
from rafter_kv.server.dispatch.read_only_sort import submit_sort
from rafter_kv.server.front_end.connection_state import ConnectionHold
from rafter_kv.server.front_end.in_flight.reply_slot import Gather, combine_sum
from rafter_kv.server.front_end.overload.control import ABANDONED
from rafter_kv.server.front_end.wait_reasons import WaitReason
from rafter_kv.slot_table import SEVERAL, SlotTable
from rafter_kv.slots import slot_of, slot_of_pattern

if TYPE_CHECKING:
    from rafter_kv.server.front_end.front_end import Groups
    from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot


ARGUMENTS_PER_PART_MAX: Final = 256
"""Arguments of a command that is not split by size, and of the subcommands of a larger one."""
LONG_PART_ARGUMENTS_MAX: Final = 32_768
_LONG_PART_BYTES_MAX: Final = 1 << 20
"""The same for a `Division` that is incremental: about as much as one batch may hold."""
SPLIT_BY_KEYS: Final = {
    Routing.SPLIT_SUM: Joining.SUM,
    Routing.SPLIT_ARRAY: Joining.ARRAY,
    Routing.SAME_GROUP: Joining.FIRST,
}
BY_KEYS: Final = (*SPLIT_BY_KEYS, Routing.TOGETHER)
"""The routings of commands that name several keys, and do not block."""


class Split:
    """The subcommands of one command, by group. Their results are expected in that order."""

    __slots__ = ("_owners", "by_group", "is_enclosed", "joining")

    def __init__(self, joining: Joining) -> None:
        self.joining = joining
        self.by_group: dict[int, list[list[bytes]]] = {}
        self.is_enclosed = False
        """Whether the first and last subcommands are those that `as_one_command` adds."""
        self._owners: list[int] = []

    def add_keys(self, spec: CommandSpec, command: list[bytes], owners: list[int]) -> None:
        """Add the next keys of a command, with their values; `owners` has the group of each.

        Every subcommand ends with the arguments that follow the keys, such as a JSON path.
        """
        step, at = spec.key_step, spec.first_key + spec.key_step * len(self._owners)
        words: dict[int, list[bytes]] = {}
        for group in owners:
            own = words.get(group)
            if own is None:
                own = words[group] = []
            end = at + step
            while at < end:
                own.append(command[at])
                at += 1
        self._owners += owners
        for group, own in words.items():
            self.add_words(spec, command, group, own)

    def add_words(
        self, spec: CommandSpec, command: list[bytes], group: int, words: list[bytes]
    ) -> None:
        """Add at most a subcommand's worth of keys of one group, with their values."""
        tail = command[_end_of_keys(spec, command) :]
        parts = self.by_group.setdefault(group, [])
        # MSETNX sets all keys or none, which no subcommand can decide.
        if parts and (
            len(parts[-1]) + len(words) <= ARGUMENTS_PER_PART_MAX or spec.name == b"MSETNX"
        ):
            end = len(parts[-1]) - len(tail)
            parts[-1][end:end] = words
        else:
            parts.append([spec.name, *words, *tail])

    def combine(self, results: list[Result]) -> Result:
        """Return the result of the whole command. No subcommand may have failed."""
        if self.joining is Joining.ARRAY:
            return [*self.values(results)]
        if self.joining is Joining.SUM:
            return combine_sum(results)
        if self.joining is Joining.ANY:
            return int(1 in results)
        return results[0 if self.joining is Joining.FIRST else -1]

    def values(self, results: list[Any]) -> Iterator[Result]:
        """Iterate over the values of array results, in the order of the command's arguments."""
        arrays: list[Any] = [
            chain.from_iterable(each.pages()) if isinstance(each, PagedArray) else each
            for each in results
        ]
        if len(self.by_group) == 1:
            return chain.from_iterable(arrays)
        of_group: dict[int, Iterator[Result]] = {}
        for group, parts in self.by_group.items():
            of_group[group] = chain.from_iterable(arrays[: len(parts)])
            del arrays[: len(parts)]
        return map(next, map(of_group.__getitem__, self._owners))


def splitting(spec: CommandSpec, command: list[bytes], table: SlotTable) -> Incremental[Split]:
    """Split a command incrementally: by members if it has a `Division`, otherwise by keys."""
    group_by_slot = table.group_by_slot
    if spec.division is not None:
        split = Split(spec.division.joining)
        parts = yield from _by_members(spec.division, command)
        split.is_enclosed = spec.is_write and len(parts) > 1
        group = group_by_slot[slot_of(command[spec.first_key])]
        split.by_group[group] = as_one_command(parts) if split.is_enclosed else parts
        return split
    split = Split(SPLIT_BY_KEYS[spec.routing])
    step, end = spec.key_step, _end_of_keys(spec, command)
    size = (ARGUMENTS_PER_PART_MAX + spec.last_key) // step * step  # besides the name and the tail
    for begin in range(spec.first_key, end, size):
        stop = min(begin + size, end)
        if len(table.groups) == 1:
            split.add_words(spec, command, table.groups[0], command[begin:stop])
            yield (stop - begin) // 8
        else:
            keys = command[begin:stop:step]
            split.add_keys(spec, command, [group_by_slot[slot_of(key)] for key in keys])
            yield len(keys)
    return split


def _end_of_keys(spec: CommandSpec, command: list[bytes]) -> int:
    """Return the position after the keys and values of a command that is split by keys."""
    return len(command) + spec.last_key + 1


def _by_members(division: Division, command: list[bytes]) -> Incremental[list[list[bytes]]]:
    """Return the parts of a large command; if it is wrong, one that fails in the same way."""
    first = division.first if division.find_first is None else division.find_first(command)
    step = division.step
    parts: list[list[bytes]] = []
    if not first or (len(command) - first) % step:
        # These arguments suffice for the operation to report the error.
        surplus = (ARGUMENTS_PER_PART_MAX - len(command)) % step
        parts = [command[: ARGUMENTS_PER_PART_MAX - surplus]]
    else:
        head, part_bytes = command[:first], 0
        size = max(1, (ARGUMENTS_PER_PART_MAX - first) // step) * step
        for begin in range(first, len(command), size):
            members = command[begin : begin + size]
            wrong = _find_wrong(division, members)
            if wrong is not None:
                parts = [head + wrong]
                break
            size_bytes = _bytes_of(members)
            part_bytes += size_bytes
            if parts and _fits_long_part(division, len(parts[-1]) + len(members), part_bytes):
                parts[-1].extend(members)
            else:
                parts.append(head + members)
                part_bytes = size_bytes
            yield size if division.check is None else 4 * size
    return parts


def _fits_long_part(division: Division, count: int, size_bytes: int) -> bool:
    is_short = count <= LONG_PART_ARGUMENTS_MAX and size_bytes <= _LONG_PART_BYTES_MAX
    return division.is_incremental and is_short


def _is_divided(division: Division, command: list[bytes]) -> bool:
    """Return whether a large command has too many members, or too long ones, for one part."""
    count = len(command)
    may_fit = _fits_long_part(division, count, 0)
    return not (may_fit and _fits_long_part(division, count, _bytes_of(command)))


def _bytes_of(words: list[bytes]) -> int:
    size_bytes = 0
    for word in words:
        size_bytes += len(word)
    return size_bytes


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


def scatter(
    front_end: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> int:
    """Route and submit `command`, whose arity has been checked.

    Returns 1 if the reply is in the slot already; the caller then reduces `slot.waiting`.
    """
    if len(command) > ARGUMENTS_PER_PART_MAX:
        slot.shorten(position)
        if is_malformed(spec, command):
            slot.replies[position] = wrong_arity(spec.name)
            return 1
        if _begins_across(front_end.table, spec, command) and _becomes_transaction(spec, slot):
            slot.connection.execute_alone(slot, position, command)  # which splits it
            return 0
        division = spec.division
        if spec.routing in SPLIT_BY_KEYS if division is None else _is_divided(division, command):
            hold = slot.connection.hold(WaitReason.COMMAND)
            front_end.slices.begin(_submit_large(front_end, spec, command, slot, position, hold))
            return 0
    if spec.is_keyless:
        return ask_groups(front_end, spec, command, slot, position)
    if spec.routing is Routing.WAIT:
        return block(front_end, spec, command, slot, position)
    owners = owners_of(front_end.table, spec, command)
    is_wide = spec.find_patterns is not None and front_end.coordinator.is_needed(command)
    if (is_wide or _differ(owners)) and _becomes_transaction(spec, slot):
        slot.connection.execute_alone(slot, position, command)
    elif spec.find_patterns is not None:
        submit_sort(front_end, owners[0], command, slot, position)
    else:
        _submit_small(front_end, spec, command, slot, position, owners)
    return 0


def submit_run(
    front_end: Groups,
    packed_rules: bytes,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
) -> None:
    """Have the leader of the only group evaluate a scripting command."""
    run = [RUN, packed_rules, *command]
    front_end.submit(front_end.groups[0], run, is_logged(spec), slot, position)


def split_small(spec: CommandSpec, command: list[bytes], owners: list[int]) -> Split | None:
    """Return one subcommand for each group of a command's keys; None if they have one group."""
    if not _differ(owners):
        return None
    split = Split(SPLIT_BY_KEYS[spec.routing])
    split.add_keys(spec, command, owners)
    return split


def _submit_small(
    front_end: Groups,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
    owners: list[int],
) -> None:
    split = split_small(spec, command, owners)
    if split is None:
        front_end.submit(owners[0], command, spec.is_write, slot, position)
        return
    gather = Gather(slot, position, len(split.by_group), split.combine, spec.is_write)
    for at, (group, parts) in enumerate(split.by_group.items()):
        front_end.submit(group, parts[0], spec.is_write, gather, at)


def _submit_large(
    front_end: Groups,
    spec: CommandSpec,
    command: list[bytes],
    slot: ReplySlot,
    position: int,
    hold: ConnectionHold,
) -> Work:
    while True:
        table = front_end.table
        split = yield from splitting(spec, command, table)
        if front_end.table is table:
            break
    if slot.connection.is_abandoned():  # the commands before it may have been dropped meanwhile
        deliver((slot,), (position,), (ABANDONED,))
    elif len(split.by_group) > 1 and _becomes_transaction(spec, slot):
        slot.connection.execute_alone(slot, position, command)
    else:
        gather, first = LargeGather(slot, position, split, spec.is_write, front_end.slices), 0
        for group, parts in [*split.by_group.items()]:
            front_end.submit_together(group, parts, spec.is_write, gather, first)
            first += len(parts)
        command.clear()  # so that the arguments are freed with the subcommands
    hold.end()


class LargeGather(Gather):
    """Combines the results of a large command, and frees its subcommands, incrementally."""

    __slots__ = ("_slices", "_split")

    def __init__(
        self, parent: ReplySlot, position: int, split: Split, is_write: bool, slices: Slices
    ) -> None:
        count = sum(map(len, split.by_group.values()))
        super().__init__(parent, position, count, split.combine, is_write)
        self._split = split
        self._slices = slices

    def complete(self) -> None:
        """See `Gather`. Errors are counted by group: its subcommands fail together."""
        split, groups = self._split, [*self._split.by_group.values()]
        if split.is_enclosed:
            self.replies = self.replies[1:-1]
        firsts = [self.replies[at] for at in (0, *accumulate(map(len, groups[:-1])))]
        if any(map(is_error, firsts)):
            self.replies = firsts
        if split.joining is Joining.ARRAY and _make_long_array(self.replies):
            self._slices.begin(self._deliver(PagedArray("", paginate(split.values(self.replies)))))
            self.replies = []
        else:
            super().complete()
        split.by_group = {}
        if len(self.times) * ARGUMENTS_PER_PART_MAX > INLINE_BUDGET:
            self._slices.lazy_free([*chain.from_iterable(groups)])

    def _deliver(self, array: PagedArray) -> Work:
        stored = yield from array.stored()
        self._parent.times[self._position] += sum(self.times)
        deliver((self._parent,), (self._position,), (stored,))


def _make_long_array(results: list[Result]) -> bool:
    """Return whether no part has failed, and their arrays together need pages."""
    if any(map(is_error, results)):
        return False
    count = size_bytes = 0
    for result in results:
        if not isinstance(result, list):
            return True
        count, size_bytes = count + len(result), size_bytes + kept_bytes(result)
        if needs_pages(count, size_bytes):
            return True
    return False


def is_across(front_end: Groups, spec: CommandSpec, command: list[bytes]) -> bool:
    """Return whether a command may become a transaction, which waits for earlier commands."""
    if spec.routing not in BY_KEYS:
        is_keyless_write = spec.is_write and spec.is_keyless
        return (spec.name == b"FUNCTION" and len(front_end.groups) > 1) or (
            is_keyless_write and not is_plain_write(front_end, spec)
        )
    if len(command) > ARGUMENTS_PER_PART_MAX:
        return True  # also with one group, which may split while the command is divided
    return len(front_end.groups) > 1 and (
        front_end.coordinator.is_needed(command)
        or (not is_malformed(spec, command) and owner_of(front_end.table, spec, command) == SEVERAL)
    )


def _begins_across(table: SlotTable, spec: CommandSpec, command: list[bytes]) -> bool:
    """Return whether the first keys of a large command that is split by keys span groups."""
    if len(table.groups) == 1 or spec.routing not in SPLIT_BY_KEYS:
        return False
    return owner_of(table, spec, command[:ARGUMENTS_PER_PART_MAX]) == SEVERAL


def is_malformed(spec: CommandSpec, command: list[bytes]) -> bool:
    """Return whether the last key of a command such as MSET lacks its value."""
    return spec.key_step > 1 and (len(command) - spec.first_key) % spec.key_step != 0


def _becomes_transaction(spec: CommandSpec, slot: ReplySlot) -> bool:
    """Return whether a cross-group command goes to `execute_alone`, which may refuse it."""
    is_atomic = spec.routing in (Routing.SAME_GROUP, Routing.TOGETHER)
    return slot.connection.can_execute_alone() or is_atomic


def owner_of(table: SlotTable, spec: CommandSpec, command: Arguments) -> int:
    """Return the group of all keys that a command may touch, SEVERAL, or 0 if it has none."""
    if spec.is_keyless:
        return SEVERAL
    owner = table.owner_of(spec.keys(command))
    for pattern in spec.patterns(command):
        slot = slot_of_pattern(pattern)
        owner = SEVERAL if slot is None else joint_owner(owner, table.group_by_slot[slot])
    return owner


def joint_owner(one: int, other: int) -> int:
    """Return the owner of two sets of keys, given the owner of each as `owner_of` returns it."""
    return SEVERAL if one and other and one != other else one or other


def owners_of(table: SlotTable, spec: CommandSpec, command: list[bytes]) -> list[int]:
    """Return the group of each key, or the only one. A malformed command gets the first."""
    if len(table.groups) == 1:
        return [table.groups[0]]
    group_by_slot = table.group_by_slot
    keys = [] if is_malformed(spec, command) else spec.keys(command)
    return [group_by_slot[slot_of(key)] for key in keys] or [table.groups[0]]


def _differ(owners: list[int]) -> bool:
    return owners.count(owners[0]) < len(owners)
