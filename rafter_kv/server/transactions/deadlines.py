"""The deadlines of a shard's transactions."""

from collections.abc import Callable
from typing import Final

from rafter_kv.data.script_requests import reserve_seconds
from rafter_kv.server.front_end.in_flight.transaction import Transaction

SHARED_PART_MIN: Final = 0.5
"""A write that is submitted again passes its deadline on to its batch, if it has this much of the
timeout left. With less it commits alone, which is slow but makes no other client time out."""


class Deadlines:
    """A transaction has `timeout_seconds` for all its queues, lock waits and attempts together."""

    def __init__(self, now_seconds: Callable[[], float], timeout_seconds: float) -> None:
        self.now_seconds = now_seconds
        self.timeout_seconds = timeout_seconds
        self._reserve_seconds = reserve_seconds(timeout_seconds)

    def start(self, transaction: Transaction) -> None:
        """Give a transaction the whole timeout from now on."""
        transaction.deadline_seconds = self.now_seconds() + self.timeout_seconds

    def left_seconds(self, transaction: Transaction) -> float:
        """Return the time until the deadline; negative once that has passed."""
        return transaction.deadline_seconds - self.now_seconds()

    def has_waited(self, transaction: Transaction) -> bool:
        """Tell whether a transaction has too little time left to share a batch."""
        return self.left_seconds(transaction) < self.timeout_seconds * SHARED_PART_MIN

    def is_expired(self, transaction: Transaction) -> bool:
        """Tell whether it is too late to begin an attempt."""
        return self.left_seconds(transaction) < self._reserve_seconds
