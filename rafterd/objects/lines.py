"""The replicated order of those who wait for a lock or a message.

Nothing is handed to a waiter, which may have died. The first ones are *called*, and have a short
time to come. If one does not, all others are called to confirm their places, so that any number of
dead waiters delay the living ones by at most twice that time.

The constants are part of the replicated behavior.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from itertools import islice
from typing import Annotated, Final, TypeAlias

from msgspec import Meta

import rafterd.objects.deadlines as deadlines
from rafterd.objects.log_time import now, signal
from rafterd.objects.ordered import Ordered

Waiter: TypeAlias = Annotated[bytes, Meta(min_length=1, max_length=64)]

CALLED_WAITER_SECONDS: Final = 2.0
"""How long a waiter that was called has to come."""
PLACE_SECONDS: Final = 180.0
"""How long a waiter keeps its place without confirming it."""
WAITERS_MAX: Final = 10_000
"""Further waiters of a group get a place when one is free."""
CALLED_MAX: Final = 256


@dataclass
class Lines:
    """Lines by name. `free` is how many of a line's waiters could be served now."""

    waiting: dict[str, dict[bytes, float]] = field(default_factory=dict)
    """In order of arrival, with the times at which they lose their places."""
    expiring: list[tuple[float, tuple[str, bytes]]] = field(default_factory=list)

    def admits(self, name: str, waiter: bytes, free: int) -> bool:
        """Tell whether a caller can be served without overtaking a waiter."""
        line = self.waiting.get(name, {})
        return len(line) < free or waiter in islice(line, min(free, CALLED_MAX))

    def join(self, name: str, waiter: bytes) -> None:
        """Take the last place, or confirm the present one."""
        if waiter in self.waiting.get(name, ()) or len(self.expiring) < WAITERS_MAX:
            self._keep_until(name, waiter, now() + PLACE_SECONDS)

    def leave(self, name: str, waiter: bytes) -> None:
        """Give up a place, if there is one."""
        if waiter in (line := self.waiting.get(name, {})):
            Ordered.around(self.expiring).discard((line.pop(waiter), (name, waiter)))
            if not line:
                del self.waiting[name]

    def call(self, name: str, free: int) -> None:
        """Call those whose turn it is."""
        self._call_first(name, min(free, CALLED_MAX))

    def is_called(self, name: str, waiter: bytes, since: float) -> bool:
        """Tell whether a waiter that has joined at a log time should come again."""
        deadline = self.waiting.get(name, {}).get(waiter)
        if deadline is None:
            return now() >= since and len(self.expiring) < WAITERS_MAX
        return now() >= since and deadline <= now() + CALLED_WAITER_SECONDS

    def expire(self) -> None:
        """Remove the waiters that have not come, and call the others of their lines."""
        due = deadlines.take_due(Ordered.around(self.expiring))
        for name, waiter in due:
            self.leave(name, waiter)
            signal(waiter)
        for name in sorted({name for name, _ in due}):
            self._call_first(name, WAITERS_MAX)

    def _call_first(self, name: str, count: int) -> None:
        for waiter, deadline in [*islice(self.waiting.get(name, {}).items(), count)]:
            if deadline > now() + CALLED_WAITER_SECONDS:
                self._keep_until(name, waiter, now() + CALLED_WAITER_SECONDS)
                signal(waiter)

    def _keep_until(self, name: str, waiter: bytes, seconds: float) -> None:
        line = self.waiting.setdefault(name, {})
        if waiter in line:
            Ordered.around(self.expiring).discard((line[waiter], (name, waiter)))
        line[waiter] = seconds
        deadlines.add(Ordered.around(self.expiring), seconds, (name, waiter))
