"""Orders the appends of change feeds with transactions, at the leader of a group.

An append is a write to the stream, which any entry may make. So a transaction that uses a stream in
any way first waits for the entries in flight. From then until it ends, entries list the stream as
paused, and changes wait in the outbox.
"""

from collections.abc import Collection
from typing import Final

from rafter_kv.data.machine.feed_writer import can_append
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.data.machine.steps import HoldStep, Unit
from rafter_kv.data.slot_transfer.commands import prepared_handover
from rafterd.kv_service.leader.lock_admission import LockedKeys, ended_by, keys_of_request
from rafterd.multiraft.routing.requests import Request

UNLOCKED: Final = 0
"""Stands for transactions that take no locks. They end with the entry that contains them."""


class FeedPauses:
    """The streams that transactions use, by transaction number."""

    def __init__(self, machine: KeyValueMachine, locks: LockedKeys) -> None:
        self._machine = machine
        self._locks = locks
        self._pauses: dict[int, set[bytes]] = {}

    def unpaused(self, transaction: int, keys: Collection[bytes] | None) -> list[bytes]:
        """Return the streams among some keys that a transaction has not paused. None means all."""
        streams, own = self._machine.databases.feeds.streams, self._pauses.get(transaction, ())
        return [each for each in streams if each not in own and (keys is None or each in keys)]

    def add(self, transaction: int, keys: Collection[bytes] | None) -> None:
        """Pause the streams among some keys, in the entries that are proposed from now on."""
        if streams := self.unpaused(transaction, keys):
            self._pauses.setdefault(transaction, set()).update(streams)

    def admit(self, request: Request, unit: Unit, is_next: bool) -> bool:
        """Pause what a batch locks or watches; return False if it must wait until it `is_next`."""
        keys: Collection[bytes] | None = unit.watched_keys
        if isinstance(unit, HoldStep):
            number, keys = unit.number, keys_of_request(request)
        else:
            number = UNLOCKED
        if is_next:
            self.add(number, keys)
        return is_next or not self.unpaused(number, keys)

    def of_entry(
        self, writes: list[Request], has_evaluated: bool
    ) -> tuple[list[bytes], list[bytes]]:
        """Return the streams that are paused in an entry, and those that resume at its end.

        `has_evaluated` tells whether the effects of scripts await a later entry.
        """
        numbers = [ended_by(request) for request in writes]
        handover = prepared_handover(self._machine.holds)  # whose entry must change no key
        ending = [each for each in numbers if each and each != handover]
        paused = self._paused([])
        staying = (
            self._paused(ending if has_evaluated else [UNLOCKED, *ending]) if paused else paused
        )
        return sorted(paused), sorted(paused - staying)

    def end_unlocked(self) -> None:
        """Record that all transactions without locks are proposed."""
        self._pauses.pop(UNLOCKED, None)

    def has_buffered_changes(self, now_ms: int) -> bool:
        """Return whether changes wait for a stream that is free. No evaluation may be pending."""
        databases = self._machine.databases
        if self._machine.is_mid_entry:
            return False
        due = [feed.stream for feed in databases.feeds.feeds if can_append(databases, feed, now_ms)]
        return bool(due) and not self._paused([UNLOCKED]).issuperset(due)

    def _paused(self, ignored: list[int]) -> set[bytes]:
        paused: set[bytes] = set()
        for number, streams in [*self._pauses.items()]:
            if number != UNLOCKED and not self._locks.is_held(number):
                del self._pauses[number]
            elif number not in ignored:
                paused |= streams
        if self._machine.holds:  # including those that earlier leaders have prepared
            for stream in self._machine.databases.feeds.streams:
                holder = self._locks.holder_of([stream])
                if holder and holder not in ignored:
                    paused.add(stream)
        return paused
