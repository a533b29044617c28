"""Limits migrations to the free memory and disk space of the target's nodes. Pure."""

from __future__ import annotations

import math
from bisect import bisect_right
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from itertools import accumulate
from typing import Final, NamedTuple

from rafter_kv.replica_placement.room import FILL_MAX, Room
from rafter_kv.slot_table import SlotTable
from rafterd.split_policy.moves import Move, even_moves, slot_sizes

MEMORY_FACTOR: Final = 2
"""Free memory per moved byte: the copy, and a reserve for buffers, writes and estimation errors."""
BUFFER_BYTES: Final = 24 << 20
"""The memory that a busy shard needs for buffers and snapshots."""
CACHE_STEP: Final = 0.04
"""The share of its limit that a full cache takes in one step. Eviction keeps 5% free."""
DISK_FACTOR: Final = 3
"""Free disk space per moved byte: the target's log and two snapshots."""
STEPS_MAX: Final = 128
"""A move is divided into at most about this many steps, as each walks all keys of the source."""

Members = Callable[[int], Sequence[int]]
"""Returns the nodes of a group, preferred leader first, even if the group does not exist yet."""


class NoSpaceError(Exception):
    """A node lacks the memory or disk space for a migration. The text has figures and advice."""


class FreeSpace(NamedTuple):
    """The free memory and disk space of a node. None means unlimited or unknown."""

    memory_bytes: int | None = None
    disk_bytes: int | None = None

    def after(self, added_bytes: int) -> FreeSpace:
        """Return the free space after the node's data grows, or shrinks, by this amount."""
        memory, disk = self
        return FreeSpace(
            None if memory is None else memory - added_bytes,
            None if disk is None else disk - added_bytes * DISK_FACTOR,
        )


def below_limit_bytes(limit_bytes: int, used_bytes: int, shards: int, is_cache: bool) -> int:
    """Return a node's memory for migrations. Buffers may take up to 3/4 of what is free.

    A cache is always nearly full, but needs no reserve for writes: it evicts as the copy arrives.
    """
    free_bytes = limit_bytes - used_bytes
    buffer_bytes = min(BUFFER_BYTES * shards, limit_bytes // 4)
    spare_bytes = max(free_bytes - buffer_bytes, free_bytes // 4)
    if is_cache and free_bytes > 0:
        return max(spare_bytes, int(MEMORY_FACTOR * CACHE_STEP * limit_bytes))
    return spare_bytes


class _Limit(NamedTuple):
    moved_bytes: int
    node: int
    factor: int
    resource: str
    advice: str


def _limits(nodes: Iterable[int], rooms: Mapping[int, FreeSpace]) -> Iterator[_Limit]:
    for node in nodes:
        memory, disk = rooms.get(node, FreeSpace())
        if memory is not None:
            advice = "raise node.maxmemory, add memory or delete keys, or trim the streams of feeds"
            yield _Limit(max(0, memory) // MEMORY_FACTOR, node, MEMORY_FACTOR, "memory", advice)
        if disk is not None:
            advice = "free space in node.data_dir or enlarge the disk"
            yield _Limit(max(0, disk) // DISK_FACTOR, node, DISK_FACTOR, "disk space", advice)


def within(
    room: Room, spaces: Mapping[int, FreeSpace], sources: Sequence[int]
) -> dict[int, FreeSpace]:
    """Reduce the measured space, so that a migration from the nodes `sources` also fits `room`.

    These nodes hold the data twice only for a while, and may use their whole limit for that.
    """
    found = dict(spaces)
    for node, space in spaces.items():
        allowed = MEMORY_FACTOR * room.spare_bytes(node, 1 if node in sources else FILL_MAX)
        if allowed < (math.inf if space.memory_bytes is None else space.memory_bytes):
            found[node] = space._replace(memory_bytes=int(allowed))
    return found


def capacity_bytes(nodes: Iterable[int], rooms: Mapping[int, FreeSpace]) -> float:
    """Return how much data one migration may bring to a group on these nodes."""
    return min((limit.moved_bytes for limit in _limits(nodes, rooms)), default=math.inf)


def fitted(
    move: Move, by_slot: Sequence[float], nodes: Sequence[int], rooms: Mapping[int, FreeSpace]
) -> Move:
    """Return a move with as many of its first slots as fit on `nodes`, and with their size.

    `by_slot` has the bytes in each slot. Raises NoSpaceError if the move cannot be done in steps.
    """
    sizes = [by_slot[slot] for slot in move.slots]
    totals, count = [*accumulate(sizes)], len(sizes)
    limit = min(_limits(nodes, rooms), default=None)
    if limit is not None:
        least_bytes = max(*sizes, totals[-1] / STEPS_MAX)
        if least_bytes > limit.moved_bytes:
            raise NoSpaceError(
                f"node {limit.node} has {_mib(limit.moved_bytes * limit.factor)} of "
                f"{limit.resource} available, but moving {_mib(totals[-1])} from group "
                f"{move.source} to group {move.target} needs at least "
                f"{_mib(least_bytes * limit.factor)}; {limit.advice}"
            )
        count = bisect_right(totals, limit.moved_bytes)
    return move._replace(slots=move.slots[:count], size_bytes=round(totals[count - 1]))


def fitted_plan(
    table: SlotTable,
    count: int,
    sizes: Mapping[int, int],
    members: Members,
    rooms: Mapping[int, FreeSpace],
    large: Mapping[int, int] = {},
) -> list[Move]:
    """Return the `even_moves` in steps that fit. Raises NoSpaceError if any step would not.

    See `slot_sizes` for `sizes` and `large`.
    """
    by_slot, left = slot_sizes(table, sizes, large), dict(rooms)
    plan: list[Move] = []
    for move in even_moves(table, count):
        slots = move.slots
        while slots:
            try:
                step = fitted(move._replace(slots=slots), by_slot, members(move.target), left)
            except NoSpaceError as error:
                if not plan:
                    raise
                moved = _mib(sum(each.size_bytes for each in plan))
                raise NoSpaceError(f"once {moved} have moved, {error}") from None
            plan.append(step)
            slots = slots[len(step.slots) :]
            for group, sign in ((move.target, 1), (move.source, -1)):
                for node in left.keys() & members(group):
                    left[node] = left[node].after(sign * step.size_bytes)
    return plan


def _mib(size_bytes: float) -> str:
    return f"{size_bytes / (1 << 20):,.2f} MiB"
