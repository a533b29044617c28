"""Repeats the reads of a connection whose replies have found no room: see `client_memory`.

A plain read may be executed later, provided that all commands after it are too. So this works
unless the client has sent another kind of command behind it. Then it gets the refusal.
"""

from __future__ import annotations

from typing import Final

from rafter_kv.data.machine.plain_reads import PLAIN_READS
from rafter_kv.data.state.databases import split_database
from rafter_kv.server.connection.reply_queue import ReplyQueue, free_replies
from rafter_kv.server.front_end.client_memory import NO_ROOM
from rafter_kv.server.front_end.connection_state import Activity
from rafter_kv.server.front_end.front_end import ClientConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot

FAILURES_MAX: Final = 30
_REPEATABLE: Final = PLAIN_READS | {b"PING", b"ECHO"}


class PostponedReads:
    """The first `count` of a connection's held commands.

    They are repeated in steps that double from one command, so that few replies are built in vain.
    """

    __slots__ = ("count", "failures", "has_failed", "is_final", "since_seconds", "step")

    def __init__(self, now_seconds: float) -> None:
        self.count = 0
        self.step = 1
        self.since_seconds = now_seconds
        self.failures = 0
        self.has_failed = False
        """Whether a reply of the current step was dropped."""
        self.is_final = False
        """Whether refusals go to the client."""

    def end_step(self, now_seconds: float) -> bool:
        """Choose the size of the next step; return whether the last one has succeeded."""
        has_failed, self.has_failed = self.has_failed, False
        if has_failed:
            self.step, self.failures = 1, self.failures + 1
        else:
            self.step, self.failures, self.since_seconds = 2 * self.step, 0, now_seconds
        return not has_failed

    def begin_step(self, is_futile: bool) -> int:
        """Return how many commands to repeat now."""
        self.is_final = self.is_final or is_futile or self.failures >= FAILURES_MAX
        count = self.count if self.is_final else min(self.step, self.count)
        self.count -= count
        return count


def take_back(
    connection: ClientConnection, replies: ReplyQueue, slot: ReplySlot
) -> list[list[bytes]]:
    """Return the commands from a complete slot's first refusal on, if all can be repeated.

    Their replies are discarded. The slots stay in the queue, since pushes may wait for them.
    """
    state, tracking = connection.state, connection.tracking
    if not state.is_open or state.activity is Activity.BLOCKED or NO_ROOM not in slot.replies:
        return []
    if (tracking is not None and tracking.mode) or slot not in replies.slots:
        return []  # CLIENT CACHING has applied to the first attempt only
    first = slot.replies.index(NO_ROOM)
    slots = [*replies.slots][replies.slots.index(slot) :]
    commands: list[list[bytes]] = []
    for each in slots:
        end = len(each.replies) if each.kept_count < 0 else each.kept_count
        if end and (type(each) is not ReplySlot or each.is_shortened or len(each.requests) < end):
            return []
        for request in each.requests[first if each is slot else 0 : end]:
            command = [*split_database(request)[1]]
            if command[0] not in _REPEATABLE:
                return []
            commands.append(command)
    for each in slots:
        each.kept_count = first if each is slot else 0
        if not each.waiting:
            discard_taken(connection, replies, each)
    return commands


def discard_taken(connection: ClientConnection, replies: ReplyQueue, slot: ReplySlot) -> None:
    """Remove the replies to the commands that were taken back from a slot, once it is complete."""
    count = slot.kept_count
    kept = slot.replies[:count]
    del slot.replies[:count]
    replies.commands -= len(slot.replies)
    free_replies(slot, connection.front_end.slices)
    slot.replies[:] = kept
    slot.held_bytes = -1
    if not count:
        slot.command, slot.commands = b"", None
    elif slot.commands is not None:
        del slot.commands[count:]
