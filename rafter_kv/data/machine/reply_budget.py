"""Bounds the replies that every replica builds for one batch.

Commands are executed all the same, so the keys do not depend on it. Sessions keep the replies, so
the bound depends only on the logged commands, and not on whether an array comes in portions.
"""

from bisect import bisect_left
from typing import Final

from rafter_core.sessions.session import kept_bytes
from rafter_kv.data.command_spec import Routing, Trait
from rafter_kv.data.commands.table import DATA_COMMANDS, names_with
from rafter_kv.results import LongResult, Result

REPLY_BYTES_MAX: Final = 256 << 20
"""Part of the state machine. The reply that crosses it is still returned."""
REPLY_DROPPED: Final = (
    "-ERR The command was executed, but its reply was dropped: the replies to commands sent "
    "together exceed 256 MiB; read less at a time"
)

_SHORT_BYTES: Final = 1024
_BOUNDED: Final = names_with(Trait.DROPPABLE_REPLY) | {
    name
    for name, spec in DATA_COMMANDS.items()
    if not spec.is_write and spec.division is None and spec.routing is not Routing.SPLIT_ARRAY
}
"""Excludes pops, whose reply is the only copy, and reads with one value per argument."""


class ReplyBudget:
    """Counts the replies of the batch that is being applied."""

    __slots__ = ("_logged", "_used_bytes")

    def __init__(self) -> None:
        self._logged: list[int] | None = None
        self._used_bytes = 0

    def begin(self, logged: list[int] | None) -> None:
        """Begin a batch whose commands at these positions are in the log; None for all."""
        self._logged = logged
        self._used_bytes = 0

    def drops(self, name: bytes, result: Result, position: int) -> bool:
        """Return whether the reply at `position` is dropped, so that it need not be built."""
        return self._used_bytes > REPLY_BYTES_MAX and self._counts(name, result, position)

    def take(self, name: bytes, result: Result, position: int) -> Result:
        """Count the reply at `position`; return it, or REPLY_DROPPED."""
        if not self._counts(name, result, position):
            return result
        if self._used_bytes > REPLY_BYTES_MAX:
            return REPLY_DROPPED
        self._used_bytes += kept_bytes([result])
        return result

    def _counts(self, name: bytes, result: Result, position: int) -> bool:
        is_long_string = isinstance(result, bytes) and len(result) > _SHORT_BYTES
        if not (is_long_string or isinstance(result, (list, LongResult))) or name not in _BOUNDED:
            return False
        logged = self._logged
        if logged is None:
            return True
        at = bisect_left(logged, position)
        return at < len(logged) and logged[at] == position
