"""The leader's record of the feed streams that log entries must not append to.

A script's writes are replayed from the log, and must then find a stream as the script saw it.
"""

from typing import Final

from rafter_kv.machine.effects import EFFECTS
from rafter_kv.machine.feed_writer import can_append
from rafter_kv.machine.machine import KeyValueMachine
from rafter_kv.slot_transfer.commands import prepared_handover
from rafterd.kv_service.lock_admission import LockedKeys

EVALUATION: Final = 0
"""Stands for the scripts of this group alone, which have no transaction number."""


class FeedPauses:
    """Each pause lasts until its transaction has ended."""

    def __init__(self, machine: KeyValueMachine, locks: LockedKeys) -> None:
        self._machine = machine
        self._locks = locks
        self._pauses: set[tuple[bytes, int]] = set()

    def begin_term(self) -> None:
        """Pause the streams of the scripts that earlier leaders have prepared."""
        self._pauses.clear()
        for stream in self._machine.databases.feeds.streams:
            number = self._locks.holder_of([stream])
            if number and any(each[0] == EFFECTS for each in self._machine.holds[number].commands):
                self.add(stream, number)

    def add(self, stream: bytes, transaction: int) -> None:
        """Pause a stream in the entries that are proposed from now on."""
        self._pauses.add((stream, transaction))

    def streams(self, has_evaluated: bool) -> list[bytes]:
        """Return the paused streams. `has_evaluated` tells whether effects await their entry."""
        if prepared_handover(self._machine.holds):
            return sorted(self._machine.databases.feeds.streams)
        for stream, number in [*self._pauses]:
            if not (has_evaluated if number == EVALUATION else self._locks.is_held(number)):
                self._pauses.remove((stream, number))
        return sorted({stream for stream, _ in self._pauses})

    def has_backlog(self, now_ms: int) -> bool:
        """Return whether an empty entry would append changes. No evaluation may be pending."""
        machine = self._machine
        if machine.is_mid_entry:
            return False
        databases, paused = machine.databases, self.streams(False)
        return any(
            feed.stream not in paused and can_append(databases, feed, now_ms)
            for feed in databases.feeds.feeds
        )
