"""The deadline of a request that polls for a condition."""

from typing import Final

DELAY_SECONDS_MAX: Final = 120.0


class PollDeadline:
    """Ends a wait after `seconds`, plus the time by which the server is late with its polls.

    A slow node or a distant leader delays the awaited event too, so the request gets that time
    back, up to `DELAY_SECONDS_MAX` in all.
    """

    def __init__(self, seconds: float, now_seconds: float) -> None:
        self._left_ms = round(1000 * seconds)
        self._latest_seconds = now_seconds + seconds + DELAY_SECONDS_MAX

    def has_passed(self, now_seconds: float) -> bool:
        """Return whether the request has to give up."""
        return self._left_ms <= 0 or now_seconds >= self._latest_seconds

    def pause(self, seconds: float) -> float:
        """Record a pause before the next poll, and return its length."""
        self._left_ms -= round(1000 * seconds)
        return seconds
