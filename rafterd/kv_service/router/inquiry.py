"""Finds out the results of timed-out writes that must not be lost, such as those of BLPOP.

An inquiry repeats the batches of an abandoned session under their sequence numbers, on a route of
its own. A batch that was executed is answered from the session. Otherwise the repetition is
executed instead. It has a no-op in place of every other write: those were answered with an error,
and should not overwrite what their clients have written since.
"""

from typing import Final

from rafter_core.sessions.batch import Batch, blob_of
from rafter_core.sessions.completion import Completion
from rafter_core.sessions.session import IDLE_MILLISECONDS_MAX
from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource, Replies
from rafterd.kv_service.kv_route import KvBatch, KvRoute
from rafterd.multiraft.routing.outbound import OutboundBatch, Route

INQUIRY_SECONDS: Final = IDLE_MILLISECONDS_MAX / 2000
"""An inquiry ends well before the group forgets the session."""
NO_OP: Final = (b"LPOP", b"", b"-1")
"""A write that fails before it touches its key. Every node that knows BLPOP accepts it."""


class _Discarded(Replies):
    """Discards any number of results at position 0."""

    __slots__ = ()

    def complete(self) -> None:
        """See `Replies`."""


def take_over(route: Route, node: int, ticket: int, now_seconds: float) -> KvRoute:
    """Return an inquiry for the commands of a timed-out route that need their outcome.

    Its batches, if any, are unsent and have the tickets after `ticket`. The caller then fails the
    batches of `route`, which no longer reaches those commands.
    """
    inquiry = KvRoute(route.group, route.members, node, route.session, route.timeout)
    if not route.sequence:  # it has formed no write: it has only reads, or is an inquiry itself
        return inquiry
    writes = [each for each in route.outstanding if not each.is_read]
    while writes and not (writes[-1].unresolved and _is_needed(writes[-1])):
        writes.pop()
    for number, old in enumerate(writes, ticket + 1):
        inquiry.outstanding.append(_repeat(old, inquiry, number, now_seconds))
    return inquiry


def _needs_outcome(slot: Completion) -> bool:
    return isinstance(slot, Replies) and slot.needs_outcome()


def _is_needed(outbound: OutboundBatch) -> bool:
    return any(_needs_outcome(slot) for slot in outbound.slots)


def _repeat(old: OutboundBatch, inquiry: KvRoute, ticket: int, now_seconds: float) -> KvBatch:
    """Return the repetition of a batch, and move the slots that need their outcome into it."""
    batch, discarded = old.batch, _Discarded(CommandSource(False), 1)
    written = batch.write_positions or [*range(len(old.slots))]
    commands = [[*NO_OP]] * len(written)
    slots: list[Completion] = [discarded] * len(written)
    positions = [0] * len(written)
    for to, at in enumerate(written):
        if _needs_outcome(old.slots[at]):
            commands[to] = [*batch.commands[at]]
            slots[to], positions[to] = old.slots[at], old.positions[at]
            old.slots[at], old.positions[at] = discarded, 0
    below, blob = batch.acknowledged_below, blob_of(commands)
    again = Batch(batch.group, batch.session, batch.sequence, below, commands, None, blob)
    new = KvBatch(inquiry, ticket, again, slots, positions, now_seconds + INQUIRY_SECONDS)
    new.epoch, new.is_unit, new.unresolved = old.epoch, old.is_unit, 1
    return new
