"""Keeps fibers that read a group's state from running while an entry is half applied."""

from collections.abc import Callable

from rafter_core.slices import Work
from rafter_kv.evaluation.fiber import Gate
from rafter_kv.machine.machine import KeyValueMachine
from rafterd.library.engine.replica import Replica


class EntryGate(Gate):
    """Open between entries. Waiting fibers get a turn even if long entries never cease."""

    def __init__(self, replica: Replica, machine: KeyValueMachine) -> None:
        self._replica = replica
        self._machine = machine

    def is_closed(self) -> bool:
        """See `Gate`."""
        return self._machine.is_mid_entry

    def call_when_open(self, wake: Callable[[], None]) -> bool:
        """See `Gate`. Unless the replica is busy, the entry is being applied up the stack."""
        replica = self._replica
        if replica.is_busy:
            replica.add_slow_read(_give_turn(wake))
        return replica.is_busy


def _give_turn(wake: Callable[[], None]) -> Work:
    """Wake a fiber and yield, which schedules the next entry behind it."""
    wake()
    yield 1
