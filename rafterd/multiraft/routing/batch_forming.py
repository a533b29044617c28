"""Chooses which waiting commands form a batch."""

from collections.abc import Callable
from itertools import chain
from typing import Final

from rafter_core.long_bytes import STRING_CHUNK_BYTES, LongBytes, array_header, chunks_of
from rafter_core.sessions.batch import Batch, blob_of, pack_commands
from rafter_transport.payload import pack_item
from rafterd.multiraft.routing.outbound import OutboundBatch, Route

BATCH_COMMANDS_MAX: Final = 4096
BATCH_BYTES_MAX: Final = 1 << 20
READS_UNWEIGHED_MAX: Final = 256
"""Read batches up to this size are not measured: they fit a frame unless their keys are huge."""
NO_WRITES: Final = pack_commands([])
_ARGUMENT_BYTES: Final = 32
"""Packing one argument costs as much as copying this many bytes."""


Boundary = Callable[[list[list[bytes]], int], int]
"""Returns a valid end for a batch of about this many commands."""


def pack_unit(route: Route) -> bool:
    """Pack some more of the oldest commands if they are a long unit of writes.

    Returns whether `form_batch` has little left to do. The route must have units.
    """
    first, count = route.units[0]
    if first or not route.writes[0]:
        return True
    begin = end = route.packed_count
    size_bytes = 0
    while end < count and size_bytes < STRING_CHUNK_BYTES:
        for argument in route.commands[end]:
            size_bytes += len(argument) + _ARGUMENT_BYTES
        end += 1
    if end - begin < count:
        head, *rest = chunks_of(blob_of(route.commands[begin:end], pack_item))
        route.packed += (head[len(array_header(end - begin)) :], *rest)
        route.packed_count = end
    return end == count


def form_batch(
    route: Route, ticket: int, count_max: int, timeout_seconds: float, boundary: Boundary
) -> OutboundBatch:
    """Dequeue a group's oldest commands as one batch.

    There must be one at least. The batch has `count_max` commands at most, and gets the next
    sequence of the route's session if it writes.
    """
    count = min(len(route.commands), count_max)
    is_unit = False
    if route.units:
        count, is_unit = route.until_unit(count)
    if count < len(route.commands) and not is_unit:
        count = boundary(route.commands, count)
    blob: bytes | LongBytes
    while True:
        commands = route.commands if count == len(route.commands) else route.commands[:count]
        flags = route.writes[:count]
        write_count = sum(flags)
        write_positions: list[int] | None
        if write_count == count:
            write_positions = None
            is_packed = route.packed_count == count
            blob = (
                LongBytes([array_header(count), *route.packed])
                if is_packed
                else blob_of(commands, pack_item)
            )
            size_bytes = len(blob)
        else:
            if write_count == 0:
                write_positions = []
                blob = NO_WRITES
            else:
                write_positions = [index for index, is_write in enumerate(flags) if is_write]
                blob = blob_of([commands[index] for index in write_positions], pack_item)
            size_bytes = len(blob)
            if count > READS_UNWEIGHED_MAX and not is_unit:
                size_bytes = sum(map(len, chain.from_iterable(commands)))
        if size_bytes <= BATCH_BYTES_MAX or is_unit:
            break
        smaller = boundary(route.commands, (count + 1) // 2)
        if smaller >= count:
            break
        count = smaller
    acknowledged_below = route.acknowledged_below()
    sequence = 0
    if write_count:
        route.sequence += 1
        sequence = route.sequence
    deadline_seconds = route.waiting_since_seconds + timeout_seconds
    taken, slots, positions, _ = route.take(count)
    batch = Batch(
        route.group, route.session, sequence, acknowledged_below, taken, write_positions, blob
    )
    outbound = OutboundBatch(route, ticket, batch, slots, positions, deadline_seconds)
    outbound.is_unit = is_unit
    return outbound


def split_off_reads(outbound: OutboundBatch, chosen: list[bool], ticket: int) -> OutboundBatch:
    """Move the chosen reads of an unsent batch into a new one, and return that."""
    old, slots, positions = outbound.batch, outbound.slots, outbound.positions
    moved = [at for at, is_moved in enumerate(chosen) if is_moved]
    kept = [at for at, is_moved in enumerate(chosen) if not is_moved]
    written = set(old.write_positions or [])
    writes = [to for to, at in enumerate(kept) if at in written]
    outbound.batch = Batch(
        old.group,
        old.session,
        old.sequence,
        old.acknowledged_below,
        [old.commands[at] for at in kept],
        None if len(writes) == len(kept) else writes,
        old.blob,
    )
    outbound.slots, outbound.positions = [slots[at] for at in kept], [positions[at] for at in kept]
    reads = [old.commands[at] for at in moved]
    return OutboundBatch(
        outbound.route,
        ticket,
        Batch(old.group, old.session, 0, old.acknowledged_below, reads, [], NO_WRITES),
        [slots[at] for at in moved],
        [positions[at] for at in moved],
        outbound.deadline_seconds,
    )
