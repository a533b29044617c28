"""The limits on the work of paths. A write that exceeds them fails, so they must never change.

Steps are counted from the document and the path alone. They are not the costs that work yields.
"""

from typing import Final

from rafter_kv.results import CommandError

MATCHES_MAX: Final = 1 << 20
BYTES_PER_STEP: Final = 64
REPLY_TOO_LONG: Final = "-ERR the reply would exceed twice the document plus 64 MiB; ask for less"
_STEPS_MIN: Final = 1 << 17
_STEPS_PER_BYTE: Final = 4
_STEPS_MAX: Final = 1 << 25


class Budget:
    """The steps that one command may spend on one document."""

    __slots__ = ("_left", "_limit", "_reply_bytes_left", "_values")

    def __init__(self, text_bytes: int) -> None:
        self._limit = self._left = min(_STEPS_MIN + _STEPS_PER_BYTE * text_bytes, _STEPS_MAX)
        self._reply_bytes_left = reply_bytes_max(text_bytes)
        self._values = 0

    def reply(self, size_bytes: int) -> None:
        """Count a value of a reply. Raises CommandError once the reply is too large."""
        self._values += 1
        self._reply_bytes_left -= size_bytes
        check_matches(self._values)
        if self._reply_bytes_left < 0:
            raise CommandError(REPLY_TOO_LONG)

    @property
    def spent(self) -> int:
        """The steps so far."""
        return self._limit - self._left

    def allows(self, steps: int, matches: int) -> bool:
        """Return whether neither `spend` nor `check_matches` would raise."""
        return steps <= self._left and matches <= MATCHES_MAX

    def narrow(self) -> None:
        """Allow no more further steps than the smallest document has."""
        excess = max(self._left - _STEPS_MIN, 0)
        self._limit -= excess
        self._left -= excess

    def spend(self, steps: int) -> None:
        """Count steps. Raises CommandError once there are too many."""
        self._left -= steps
        if self._left < 0:
            raise CommandError(
                f"-ERR the path needs more than {self._limit} steps for this document; "
                "use fewer wildcards, or a simpler filter or regular expression"
            )


def check_matches(count: int) -> None:
    """Raise CommandError if a command would hold too many values at once."""
    if count > MATCHES_MAX:
        raise CommandError(f"-ERR the path selects more than {MATCHES_MAX} values; narrow it")


def reply_bytes_max(text_bytes: int) -> int:
    """Return how long the reply about a document may be. Paths and indentation can multiply it."""
    return (64 << 20) + 2 * text_bytes
