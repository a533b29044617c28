"""The deadlines of a shard's transactions."""

from collections.abc import Callable

from rafter_kv.front_end.in_flight.transaction import Transaction
from rafter_kv.script_requests import reserve_seconds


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
        """Tell whether a transaction has too little time left to share the timeout of a batch."""
        return self.left_seconds(transaction) < self.timeout_seconds - self._reserve_seconds

    def is_expired(self, transaction: Transaction) -> bool:
        """Tell whether it is too late to begin an attempt."""
        return self.left_seconds(transaction) < self._reserve_seconds
