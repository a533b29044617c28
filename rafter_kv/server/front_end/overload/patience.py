"""Learns the timeouts of applications, so that a saturated shard does no work in vain.

An *application* is the connections with the same host, user, library and name. It has a timeout if
several of them close, at different times, after about the same wait for a reply. Clients that send
and close at once do not show that pattern, nor does a process that is killed.
"""

from __future__ import annotations

from typing import Final, final

CLOSE_SECONDS: Final = 0.1
"""How long a refusal waits, to see whether its client closes without reading."""
TIMEOUT_SECONDS_MIN: Final = 0.2
"""A connection that closes sooner did not want the reply."""
MEMORY_SECONDS: Final = 3.0
"""A timeout is forgotten this long after it was last seen, or last got a request refused."""
MEMORY_SECONDS_MAX: Final = 60.0
"""Refusals keep it for no longer after it was last seen: they may hit a program without one."""
_VOTES_MIN: Final = 5
_VOTES_MAX: Final = 20
_TOLERANCE: Final = 1.4
_USABLE_SHARE: Final = 0.6
"""The rest of a timeout is for slow batches, and for the time in sockets, which nobody sees."""
_APPLICATIONS_MAX: Final = 4096


def application_of(address: str, user: bytes, library: bytes, name: bytes) -> int:
    """Identify an application. Names may differ in decimal or hexadecimal numbers."""
    host = address.rpartition(":")[0]
    return hash((host, user, library, name.translate(None, b"0123456789abcdef")))


@final
class _Timeout:
    """The commonest wait after which an application's connections close, by majority vote."""

    __slots__ = ("end_seconds", "first_seconds", "last_seconds", "seconds", "votes")

    def __init__(self, seconds: float, now_seconds: float) -> None:
        self.seconds = seconds
        self.first_seconds = self.last_seconds = now_seconds
        self.end_seconds = now_seconds + MEMORY_SECONDS
        self.votes = 1

    def is_known(self, now_seconds: float) -> bool:
        return (
            self.votes >= _VOTES_MIN
            and self.last_seconds - self.first_seconds >= TIMEOUT_SECONDS_MIN
            and now_seconds < self.end_seconds
        )


@final
class Patience:
    """The timeouts that one shard has seen, by application."""

    __slots__ = ("_timeouts",)

    def __init__(self) -> None:
        self._timeouts: dict[int, _Timeout] = {}

    def note_close(self, application: int, waited_seconds: float, now_seconds: float) -> None:
        """Take a connection that closed after waiting for a reply for so long."""
        if waited_seconds < TIMEOUT_SECONDS_MIN:
            return
        timeout = self._timeouts.pop(application, None)
        if timeout is None or not timeout.votes or now_seconds >= timeout.end_seconds:
            timeout = _Timeout(waited_seconds, now_seconds)
        elif timeout.seconds / _TOLERANCE <= waited_seconds <= timeout.seconds * _TOLERANCE:
            timeout.votes = min(timeout.votes + 1, _VOTES_MAX)
            timeout.seconds += (waited_seconds - timeout.seconds) / timeout.votes
            timeout.last_seconds, timeout.end_seconds = now_seconds, now_seconds + MEMORY_SECONDS
        else:
            timeout.votes -= 1
        if len(self._timeouts) >= _APPLICATIONS_MAX:
            del self._timeouts[next(iter(self._timeouts))]
        self._timeouts[application] = timeout

    def has_given_up(self, application: int, waited_seconds: float, now_seconds: float) -> bool:
        """Return whether a connection that closed after this wait did so for its timeout."""
        timeout = self._timeouts.get(application)
        if timeout is None or not timeout.is_known(now_seconds):
            return False
        return waited_seconds >= timeout.seconds / _TOLERANCE

    def usable_seconds(self, application: int) -> float:
        """Return how long a reply can wait and still come in time; 0 if that is not known."""
        timeout = self._timeouts.get(application)
        return 0.0 if timeout is None else _USABLE_SHARE * timeout.seconds

    def will_give_up(
        self, application: int, opened_seconds: float, wait_seconds: float, now_seconds: float
    ) -> bool:
        """Return whether a wait is too long for an open connection, and if so renew the timeout.

        One that is older than the first timeout has shown no impatience, and may belong to another
        program on that host.
        """
        timeout = self._timeouts.get(application)
        if timeout is None or not timeout.is_known(now_seconds):
            return False
        is_new = opened_seconds >= timeout.first_seconds
        if not is_new or wait_seconds <= _USABLE_SHARE * timeout.seconds:
            return False
        timeout.end_seconds = min(
            now_seconds + MEMORY_SECONDS, timeout.last_seconds + MEMORY_SECONDS_MAX
        )
        return True
