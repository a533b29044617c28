"""How long a shard's batches take. Windows allow for that time, since they cannot shorten it."""

from collections.abc import Callable
from typing import Final, final

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource

_PERIOD_SECONDS: Final = 0.5


@final
class RoundTrips:
    """The router notes each answered batch, and the connections read `seconds`."""

    __slots__ = (
        "_end_seconds", "_period_max", "failover_seconds", "is_in_vain", "overload_end_seconds",
        "seconds",
    )  # fmt: skip

    def __init__(self) -> None:
        self.seconds = 0.0
        """The longest round trip of the last two periods in which there were any."""
        self.overload_end_seconds = float("-inf")
        """The shard counts as overloaded until then."""
        self.failover_seconds = float("-inf")
        """When commands last waited for a group to get a leader."""
        self.is_in_vain: Callable[[int, CommandSource, int], bool] = lambda *_: False
        """Set by the router: whether a group would answer a new request too late for its client,
        after its queue and a number of further commands."""
        self._period_max = self._end_seconds = 0.0

    def note_overload(self, now_seconds: float) -> None:
        """Record that commands queue for a saturated leader."""
        self.overload_end_seconds = now_seconds + _PERIOD_SECONDS

    def note(self, seconds: float, now_seconds: float) -> None:
        """Take a round trip that has just ended."""
        if now_seconds >= self._end_seconds:
            self.seconds, self._period_max = self._period_max, 0.0
            self._end_seconds = now_seconds + _PERIOD_SECONDS
        self._period_max = max(self._period_max, seconds)
        self.seconds = max(self.seconds, seconds)
