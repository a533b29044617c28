"""Keeps single results of a batch from their clients, from a leader's DELAY to its RELEASE.

The batch itself is answered as usual, so its other commands and later batches do not wait.
"""

from typing import Final

from rafter_core.sessions.completion import Completion
from rafterd.multiraft.routing.requests import Reply

DELAY_SECONDS_MAX: Final = 2.0
"""A RELEASE is lost with its link or its leader."""


class Delays:
    """The delays of one router. Each counts as one more result that its slots wait for."""

    def __init__(self) -> None:
        self.by_name: dict[tuple[int, int], tuple[float, list[Completion]]] = {}
        """By ticket and number: when it ends at the latest, and its slots."""

    def begin(self, reply: Reply, slots: list[Completion], now_seconds: float) -> None:
        """Handle a DELAY, given the slots of its batch."""
        name = reply.ticket, reply.start
        if name not in self.by_name:
            named = [slots[at].to_delay() for at in reply.results[0] if at < len(slots)]
            delayed = [slot for slot in named if slot.waiting > 0]
            for slot in delayed:
                slot.waiting += 1
            self.by_name[name] = now_seconds + DELAY_SECONDS_MAX, delayed

    def end(self, ticket: int, number: int) -> None:
        """Handle a RELEASE."""
        if (ticket, number) in self.by_name:
            for slot in self.by_name.pop((ticket, number))[1]:
                slot.count_down()

    def expire(self, now_seconds: float) -> None:
        """End the delays that have lasted too long."""
        for name in [name for name, delay in self.by_name.items() if delay[0] <= now_seconds]:
            self.end(name[0], name[1])
