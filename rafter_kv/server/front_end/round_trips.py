"""How long a shard's batches take. Windows allow for that time, since they cannot shorten it."""

from typing import Final, final

_PERIOD_SECONDS: Final = 0.5


@final
class RoundTrips:
    """The router notes each answered batch, and the connections read `seconds`."""

    __slots__ = ("_end_seconds", "_period_max", "queued_seconds", "seconds")

    def __init__(self) -> None:
        self.seconds = 0.0
        """The longest round trip of the last two periods in which there were any."""
        self.queued_seconds = float("-inf")
        """When commands were last seen to queue for a saturated leader."""
        self._period_max = self._end_seconds = 0.0

    def is_overloaded(self, now_seconds: float) -> bool:
        """Return whether commands have just queued for a saturated leader."""
        return now_seconds < self.queued_seconds + _PERIOD_SECONDS

    def note(self, seconds: float, now_seconds: float) -> None:
        """Take a round trip that has just ended."""
        if now_seconds >= self._end_seconds:
            self.seconds, self._period_max = self._period_max, 0.0
            self._end_seconds = now_seconds + _PERIOD_SECONDS
        self._period_max = max(self._period_max, seconds)
        self.seconds = max(self.seconds, seconds)
