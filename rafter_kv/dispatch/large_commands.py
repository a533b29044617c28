"""Commands that ask for more than a turn of the event loop may take: those of many keys, and KEYS.

A command of many keys is divided into parts of some hundred keys, in slices. The parts of one group
are executed together, at one moment, as the whole command would be. KEYS asks each group for one
page of keys after the other, so it gives the guarantees of SCAN. Replies are encoded in pieces, as
the client reads them.

The connection is held until such a command is submitted, so that later commands take effect later.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import TYPE_CHECKING, Final

from rafter_core.sessions.completion import deliver
from rafter_core.slices import STEPS_PER_SLICE, Slices, Work
from rafter_kv.command_spec import CommandSpec, Routing
from rafter_kv.front_end.reply_slot import Combine, Gather, Replies, combine_sum
from rafter_kv.front_end.scan_walks import slots_of_groups
from rafter_kv.resp.marked_values import LongReply, value_bytes
from rafter_kv.results import Result, is_error, wrong_arity
from rafter_kv.server_commands.slot_walk import SlotWalk
from rafter_kv.slots import slot_of

if TYPE_CHECKING:
    from rafter_kv.front_end.front_end import Groups
    from rafter_kv.front_end.reply_slot import ReplySlot

ARGUMENTS_PER_PART_MAX: Final = 2 * STEPS_PER_SLICE
"""Arguments of a command that is executed as it comes, and of the parts of a larger one."""
GROUPS_AT_ONCE: Final = 8
"""Groups that one KEYS asks at a time, one shard perhaps for all of them."""
CHUNK_BYTES_MAX: Final = 256 << 10
"""A chunk of a reply ends behind the value that makes it as long as this."""
_SAMPLE: Final = 4
"""Parts of a reply whose values are measured."""

_COMBINES: Final[dict[Routing, Combine]] = {
    Routing.SPLIT_SUM: combine_sum,
    Routing.SAME_GROUP: lambda results: results[0],
}


def divide(
    front_end: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> None:
    """Submit a command of many keys in parts."""
    slot.connection.hold()
    front_end.slices.begin(_divide(front_end, spec, command, slot, position))


def _divide(
    front_end: Groups, spec: CommandSpec, command: list[bytes], slot: ReplySlot, position: int
) -> Work:
    parts: dict[int, list[list[bytes]]] = {}
    owners: list[int] = []
    step, name = spec.key_step, spec.name
    # MSETNX sets all keys or none, which no part can tell.
    arguments_max = len(command) if name == b"MSETNX" else ARGUMENTS_PER_PART_MAX
    table = front_end.table
    group_by_slot = table.group_by_slot
    for begin in range(spec.first_key, len(command), ARGUMENTS_PER_PART_MAX):
        for at in range(begin, min(begin + ARGUMENTS_PER_PART_MAX, len(command)), step):
            group = group_by_slot[slot_of(command[at])]
            owners.append(group)
            of_group = parts.get(group)
            if of_group is None:
                of_group = parts[group] = [[name]]
            elif len(of_group[-1]) + step > arguments_max:
                of_group.append([name])
            of_group[-1] += command[at : at + step]
        yield 2 * ARGUMENTS_PER_PART_MAX
    if front_end.table is not table and not slot.connection.is_transaction:  # which replans itself
        front_end.slices.let_go([part for of_group in parts.values() for part in of_group])
        yield from _divide(front_end, spec, command, slot, position)
        return
    if len(command) % step != spec.first_key % step:
        deliver((slot,), (position,), (wrong_arity(name),))
    elif len(parts) > 1 and not _is_divisible(slot, spec):
        slot.connection.execute_alone(slot, position, command)  # which holds the connection on
        return
    else:
        combine = _COMBINES.get(spec.routing) or _Interleaving(parts, owners, slot.protocol)
        gather = PartsOfCommand(
            slot, position, [*parts.values()], combine, spec.is_write, front_end.slices
        )
        first = 0
        for group, of_group in parts.items():
            front_end.submit_together(group, of_group, spec.is_write, gather, first)
            first += len(of_group)
        end_dividing(front_end, command, slot)
        return
    slot.connection.release()


def end_dividing(front_end: Groups, command: list[bytes], slot: ReplySlot) -> None:
    """Let the connection go on, and empty a command in slices whose parts were submitted."""
    if not slot.connection.is_transaction:  # which keeps its commands
        front_end.slices.begin(_emptying(command))
    slot.connection.release()


def _emptying(command: list[bytes]) -> Work:
    while command:
        del command[-16 * STEPS_PER_SLICE :]  # the parts still have the arguments
        yield STEPS_PER_SLICE


def _is_divisible(slot: Replies, spec: CommandSpec) -> bool:
    """Tell whether each group may do its part: in a transaction, or where there are none yet."""
    if spec.routing is Routing.SAME_GROUP:
        return slot.connection.is_transaction and spec.name == b"MSET"
    return not slot.connection.can_execute_alone()


class PartsOfCommand(Gather):
    """The parts of a divided command. Those of one group are executed together, or not at all."""

    __slots__ = ("_parts", "_slices")

    def __init__(
        self,
        parent: ReplySlot,
        position: int,
        parts: list[list[list[bytes]]],
        combine: Combine,
        is_write: bool,
        slices: Slices,
    ) -> None:
        """`parts` are by group; `slices` free them in the end."""
        super().__init__(parent, position, sum(map(len, parts)), combine, is_write)
        self._parts = parts
        self._slices = slices

    def complete(self) -> None:
        """As for any command, errors are told by group."""
        parts, self._parts = self._parts, []
        self._slices.let_go([part for of_group in parts for part in of_group])
        firsts = [0, *accumulate(map(len, parts[:-1]))]
        of_groups = [self.replies[first] for first in firsts]
        if any(map(is_error, of_groups)):
            self.replies = of_groups
        super().complete()


class _Interleaving:
    """Puts the values of all groups in the order of their keys: MGET."""

    __slots__ = ("_counts", "_owners", "_protocol")

    def __init__(
        self, parts: dict[int, list[list[bytes]]], owners: list[int], protocol: int
    ) -> None:
        self._counts = {group: len(of_group) for group, of_group in parts.items()}
        self._owners = owners
        self._protocol = protocol

    def __call__(self, results: list[Result]) -> Result:
        sample = results[:_SAMPLE]
        size_bytes = value_bytes(sample) * len(results) // len(sample)
        values: dict[int, Iterator[Result]] = {}
        first = 0
        for group, count in self._counts.items():
            values[group] = _values(results[first : first + count])
            first += count
        results.clear()
        return LongReply(_interleaved(values, self._owners, self._protocol), size_bytes)


def _values(parts: list[Result]) -> Iterator[Result]:
    """Yield the values of all parts, and let go of each part behind its last."""
    parts.reverse()
    while parts:
        part = parts.pop()
        assert isinstance(part, list)
        yield from part


def _interleaved(
    values: dict[int, Iterator[Result]], owners: list[int], protocol: int
) -> Iterator[bytes]:
    null = b"$-1\r\n" if protocol == 2 else b"_\r\n"
    pieces = [b"*%d\r\n" % len(owners)]
    size_bytes = 0
    for owner in owners:
        value = next(values[owner])
        if value is None:
            pieces.append(null)
        else:
            assert isinstance(value, bytes)
            pieces.append(b"$%d\r\n%b\r\n" % (len(value), value))
            size_bytes += len(value)
        if len(pieces) >= STEPS_PER_SLICE or size_bytes > CHUNK_BYTES_MAX:
            yield b"".join(pieces)
            pieces = []
            size_bytes = 0
    yield b"".join(pieces)


def list_keys(
    front_end: Groups, groups: Sequence[int], pattern: bytes, slot: ReplySlot, position: int
) -> None:
    """Answer KEYS: walk the slots that the groups own now, wherever they move."""
    slot.connection.hold()
    _KeysReply(front_end, groups, pattern, slot, position).begin()


class _KeysReply:
    """One KEYS under way: the pages that have come, encoded."""

    __slots__ = (
        "_chunks",
        "_count",
        "_error",
        "_front_end",
        "_groups",
        "_open",
        "_pattern",
        "_position",
        "_slot",
        "_table",
    )

    def __init__(
        self,
        front_end: Groups,
        groups: Sequence[int],
        pattern: bytes,
        slot: ReplySlot,
        position: int,
    ) -> None:
        self._front_end = front_end
        self._table = front_end.table
        self._groups = iter(groups)
        self._pattern = pattern
        self._slot = slot
        self._position = position
        self._chunks: list[bytes] = []
        self._count = 0
        self._open = 0
        self._error: Result = None

    def begin(self) -> None:
        """Ask the first groups."""
        for _ in range(GROUPS_AT_ONCE):
            self._next_group()

    def _next_group(self) -> None:
        group = next(self._groups, None)
        if group is not None and self._error is None:
            self._open += 1
            slots, source = slots_of_groups(self._table, [group]), self._slot.connection
            SlotWalk(self._front_end, source, slots, self._pattern, self._take, self._walked).ask()

    def _take(self, keys: list[bytes]) -> bool:
        self._count += len(keys)
        if keys:
            self._chunks.append(b"".join([b"$%d\r\n%b\r\n" % (len(key), key) for key in keys]))
        return self._error is None

    def _walked(self, error: str | None) -> None:
        self._error = self._error or error
        self._open -= 1
        self._next_group()
        if not self._open:
            self._end()

    def _end(self) -> None:
        reply = self._error
        if reply is None:
            self._chunks.insert(0, b"*%d\r\n" % self._count)
            reply = LongReply(_chunks(self._chunks), sum(map(len, self._chunks)))
        deliver((self._slot,), (self._position,), (reply,))
        self._slot.connection.release()


def _chunks(chunks: list[bytes]) -> Iterator[bytes]:
    """Yield the chunks, some together, and let go of them."""
    chunks.reverse()
    while chunks:
        size_bytes = 0
        together: list[bytes] = []
        while chunks and len(together) < 4 and size_bytes < CHUNK_BYTES_MAX:
            together.append(chunks.pop())
            size_bytes += len(together[-1])
        yield b"".join(together)
