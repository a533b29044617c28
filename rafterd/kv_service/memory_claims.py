"""Reserves memory for the admitted batches of a group until they are applied. On its leader."""

from collections.abc import Callable

from rafter_kv.machine.growth import UNLIMITED, Allowance
from rafter_kv.machine.machine import KeyValueMachine
from rafterd.library.routing.requests import Request


def _without_limit(_claimed_bytes: int) -> int:
    return UNLIMITED


class MemoryClaims:
    """Keeps short commands from adding more between two measurements than the node can hold."""

    def __init__(self, machine: KeyValueMachine) -> None:
        self.claim: Callable[[int], int] = _without_limit
        """Takes the group's size including reservations, and returns the node's free memory."""
        self._machine = machine
        self._reserved: list[tuple[Request, int]] = []

    def free_bytes(self, pending: list[Request]) -> int:
        """Return the bytes that the group may still add, after its pending requests."""
        if self._reserved:
            unapplied = set(pending)
            self._reserved = [each for each in self._reserved if each[0] in unapplied]
        return self.claim(self._machine.used_bytes + sum(size for _, size in self._reserved))

    def admit(self, request: Request, pending: list[Request]) -> None:
        """Replace the commands of a request that cost too much, and reserve memory for the rest."""
        allowance = Allowance(self.free_bytes(pending), len(self._reserved))
        batches = [earlier.batch for earlier in pending]
        request.replace(self._machine.admit(request.batch, batches, allowance))
        if allowance.taken_bytes:
            self._reserved.append((request, allowance.taken_bytes))
            self.free_bytes([*pending, request])
