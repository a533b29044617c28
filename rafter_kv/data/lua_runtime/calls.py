"""The interface through which a running script calls the server."""

from __future__ import annotations

from collections.abc import Callable

from mypy_extensions import mypyc_attr

from rafter_core.features import FEATURE_LEVEL
from rafter_kv.results import CommandError, Result


@mypyc_attr(allow_interpreted_subclasses=True)
class ScriptCalls:
    """The server side of one run of a script.

    `call` and `tick` may switch greenlets. An exception from any method ends the script, which
    cannot catch it, and `run_script` raises it unchanged.
    """

    feature_level: int = FEATURE_LEVEL  # of the cluster, at the start of the script

    def call(self, command: list[bytes]) -> Result:
        """Execute a command and return its whole result; an error is a line that starts with "-".

        The list is new and not empty. The name is spelled as in the script.
        """
        raise NotImplementedError

    def is_permitted(self, command: list[bytes]) -> bool | str:
        """Return what redis.acl_check_cmd returns, or the error line that it raises."""
        raise NotImplementedError

    def tick(self) -> None:
        """Enforce limits, or let others run. Called after each 0.1 to 1 ms of work.

        Work is counted, not timed. Only a script that has used several milliseconds of CPU time
        since its last tick, not counting `call`, gets additional ones.
        """

    def reserve_heap(self, _extra_bytes: int, /) -> bool:
        """Return whether Lua may exceed its usual memory limit by so much, to hold data."""
        return False

    def log(self, level: int, text: bytes) -> None:
        """Handle a line from redis.log. Levels range from 0 (debug) to 3 (warning)."""

    def seed(self) -> int:
        """Return the seed for math.random; the low 32 bits count. Called at most once."""
        return 0


class TickLimit:
    """Passes ticks on, and raises `CommandError(line)` after `ticks_max` of them."""

    def __init__(self, ticks_max: int, line: str, tick: Callable[[], None] | None) -> None:
        self._remaining = ticks_max
        self._line = line
        self._tick = tick

    def tick(self) -> None:
        """Count a tick."""
        self._remaining -= 1
        if self._remaining < 0:
            raise CommandError(self._line)
        if self._tick is not None:
            self._tick()
