"""One database of an overlay, as a command without keys sees it: see `CommandSpec.in_overlay`.

An overlay holds the uncommitted writes of scripts and transactions. The keys that they have reached
are *shadowed*: the overlay has their present values, and those *below* it are out of date.
"""

from typing import Any, TypeVar

from mypy_extensions import mypyc_attr

from rafter_core.slices import Incremental
from rafter_kv.data.state.keyspace import KeySpace
from rafter_kv.data.state.seeded_random import SeededRandom
from rafter_kv.results import Arguments, Result

_T = TypeVar("_T")


@mypyc_attr(allow_interpreted_subclasses=True)
class OverlayView:
    """Valid for one command. Any method may pause, and expired keys may then vanish below."""

    def __init__(self, now_ms: int, random: SeededRandom) -> None:
        self.now_ms = now_ms
        self.random = random

    def shadowed(self) -> dict[bytes, bool]:
        """Return, for reading, each shadowed key and whether it exists below."""
        raise NotImplementedError

    def shadow(self, key: bytes) -> None:
        """Copy a key into `own`, unless it is shadowed. A write must do so before it changes it."""
        raise NotImplementedError

    def own(self) -> KeySpace:
        """Return the keyspace of the shadowed keys that exist now. A lookup shadows its key."""
        raise NotImplementedError

    def below(self) -> KeySpace | None:
        """Return the applied keyspace, for reading; None after a flush. Needs feature level 2."""
        raise NotImplementedError

    def is_flushed(self) -> bool:
        """Return whether a flush has hidden all that is below."""
        raise NotImplementedError

    def count_expired(self) -> int:
        """Count the shadowed keys that are still stored below, although they have expired.

        It pauses only after it has counted.
        """
        raise NotImplementedError

    def run_own(self, command: Arguments) -> Any:  # noqa: ANN401 - by command
        """Execute a data command on `own`, count its growth, and return its whole result."""
        raise NotImplementedError

    def read_below(self, command: Arguments) -> Any:  # noqa: ANN401 - by command
        """Likewise for a read of the applied keys, or of `own` after a flush."""
        raise NotImplementedError

    def flush(self, command: Arguments, is_all: bool) -> Result:
        """Execute a command that empties this database, or all of them, if it returns OK."""
        raise NotImplementedError

    def swap(self, command: Arguments, one: int, other: int) -> Result:
        """Execute a command that exchanges two databases if it returns OK."""
        raise NotImplementedError

    def spend(self, cost: int) -> None:
        """Account for work, so that it pauses in time."""
        raise NotImplementedError

    def finish(self, work: Incremental[_T]) -> _T:
        """Run incremental work to its end."""
        raise NotImplementedError
