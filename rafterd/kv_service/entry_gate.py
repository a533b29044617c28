"""Keeps fibers that read a group's state from running while an entry is half applied."""

from collections.abc import Callable
from typing import Final

from rafter_core.slices import STEPS_PER_TURN, Work
from rafter_kv.data.machine.machine import KeyValueMachine
from rafter_kv.server.script_effects.fiber import Gate
from rafterd.multiraft.engine.replica import Replica

_HELD_TURNS_MAX: Final = 16
"""Loop iterations that the next entry waits for a woken fiber, which may have been cancelled."""


class EntryGate(Gate):
    """Open between entries. Waiting fibers get a turn even if long entries never cease."""

    def __init__(self, replica: Replica, machine: KeyValueMachine) -> None:
        self._replica = replica
        self._machine = machine
        self._is_expecting = False

    def is_closed(self) -> bool:
        self._is_expecting = False
        return self._machine.is_mid_entry

    def call_when_open(self, wake: Callable[[], None]) -> bool:
        """See `Gate`. Unless the replica is busy, the entry is being applied up the stack."""
        replica = self._replica
        if replica.is_busy:
            replica.add_slow_read(self._give_turn(wake))
        return replica.is_busy

    def _give_turn(self, wake: Callable[[], None]) -> Work:
        """Wake a fiber, and delay the next entry until a fiber reaches the gate."""
        wake()
        self._is_expecting, turns = True, 0
        while self._is_expecting and turns < _HELD_TURNS_MAX:
            turns += 1
            yield STEPS_PER_TURN
