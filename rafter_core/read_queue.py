"""The reads that wait on a leader, and the lease that lets it answer reads at once.

`rafter_core.reads` says how both work.
"""

from __future__ import annotations

from collections import deque
from typing import Final, final

from rafter_core.progress import Progress

_NO_LEASE: Final = -1


@final
class PendingRead:
    """A read that waits for a quorum. `requester` is the node that asked for it."""

    __slots__ = ("context", "counter", "read_index", "requester")

    def __init__(self, counter: int, read_index: int, context: bytes, requester: int) -> None:
        self.counter = counter
        self.read_index = read_index
        self.context = context
        self.requester = requester


class ReadQueue:
    """The reads of a leader in its term.

    Reads are in `held` until an entry of the term is committed, and in `pending` until a quorum has
    confirmed them. `counter` is the last number that was given to a read or a heartbeat.
    """

    __slots__ = (
        "_count_max",
        "_is_lease_void",
        "_lease_rounds",
        "_lease_start",
        "counter",
        "held",
        "pending",
        "polled_counter",
        "quickest",
    )

    def __init__(self, count_max: int) -> None:
        self._count_max = count_max
        self.counter = 0
        self.held: deque[tuple[bytes, int]] = deque()
        self.pending: deque[PendingRead] = deque()
        self.quickest: list[Progress] = []
        """The followers that are asked to confirm a read, or none if all are."""
        self.polled_counter = 0
        # (number, tick at which it was sent) of heartbeats that may still start a lease.
        self._lease_rounds: deque[tuple[int, int]] = deque()
        self._lease_start = _NO_LEASE
        self._is_lease_void = False

    @property
    def newest_pending(self) -> int:
        """Return the number of the newest read that waits for a quorum, 0 if none does."""
        return self.pending[-1].counter if self.pending else 0

    @property
    def awaits_few(self) -> bool:
        """Return whether a read waits for which only some followers were asked."""
        return len(self.quickest) > 0 and len(self.pending) > 0

    def forget_quickest(self) -> None:
        """Ask all followers for the next read."""
        self.quickest.clear()

    @property
    def is_empty(self) -> bool:
        """Return whether no read waits for anything."""
        return not self.held and not self.pending

    @property
    def is_full(self) -> bool:
        """Return whether another read would exceed the bound."""
        return len(self.held) + len(self.pending) >= self._count_max

    def clear(self) -> None:
        """Drop all reads at the start of a term. The counter is not reset."""
        self.held.clear()
        self.pending.clear()
        self.forget_quickest()
        self.void_lease()
        self._is_lease_void = False

    def void_lease(self) -> None:
        """Forget the lease and every heartbeat in flight that could renew it."""
        self._lease_rounds.clear()
        self._lease_start = _NO_LEASE

    def void_lease_for_term(self) -> None:
        """Allow no lease until the term ends."""
        self._is_lease_void = True

    def open_lease_round(self, tick: int, rounds_max: int) -> None:
        """Record that heartbeats with the present counter are sent at this tick."""
        self._lease_rounds.append((self.counter, tick))
        if len(self._lease_rounds) > rounds_max:
            # Too old to start a lease that still holds.
            self._lease_rounds.popleft()

    def confirm_lease_to(self, counter: int) -> None:
        """Start the lease at the newest heartbeat that a quorum has echoed."""
        rounds = self._lease_rounds
        while rounds and rounds[0][0] <= counter:
            self._lease_start = rounds.popleft()[1]

    def has_lease(self, tick: int, length_ticks: int) -> bool:
        """Return whether the lease holds at this tick."""
        return (
            self._lease_start != _NO_LEASE
            and not self._is_lease_void
            and tick - self._lease_start < length_ticks
        )
