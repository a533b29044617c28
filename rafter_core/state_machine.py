"""The state machine, which a user of the library implements: it applies the committed entries.

All methods are called on one task, in the order of the log, with two exceptions. `save_snapshot`
may run on another thread, with what `prepare_snapshot` captured, while updates go on.
`recover_from_snapshot` may run on another thread too, and no other method that changes the state is
called meanwhile.

The result of `update` must not depend on a clock, on random numbers, on the order of a set, or on
`Update.context`: every replica must reach the same state.
"""

from __future__ import annotations

from collections.abc import Generator, Iterable
from typing import NamedTuple, Protocol

from mypy_extensions import mypyc_attr


class Update(NamedTuple):
    """One committed entry.

    `context` is an object that was attached when the entry was proposed on this node. It is None on
    the other replicas and after a restart. It can save work, as a payload that is decoded already
    does, but must not change the result.
    """

    index: int  # type: ignore[assignment]  # shadows tuple.index on purpose
    payload: bytes
    context: object | None = None


@mypyc_attr(native_class=False)
class StateMachine(Protocol):
    """The state that a group replicates, and the operations on it."""

    def open(self) -> int:
        """Load what is durable and return the index of the last applied entry, 0 for one in memory.

        Called once before anything else. The log is applied from the next index on.
        """
        ...

    def update(self, updates: list[Update]) -> list[object]:
        """Apply committed entries in order, exactly once; return one result for each, in order.

        An empty payload is a leader's no-op. An exception stops the process: report a wrong command
        by its result instead.
        """
        ...

    def lookup(self, query: object) -> object:
        """Answer a query from the current state, without side effects."""
        ...

    def prepare_snapshot(self) -> object:
        """Capture the current state cheaply, for `save_snapshot`, between two updates."""
        ...

    def save_snapshot(self, prepared: object) -> Generator[bytes, None, None]:
        """Yield the captured state in chunks. Updates may continue concurrently.

        The generator may be closed before its end. If the machine recovers from another snapshot
        meanwhile, the output is discarded.
        """
        ...

    def recover_from_snapshot(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state with snapshot data. Chunk boundaries are arbitrary.

        After an exception the machine is only closed.
        """
        ...

    def close(self) -> None:
        """Release resources. Nothing is called afterwards."""
        ...

    def hash(self) -> int:
        """Return a digest of the state: equal on every replica that applied the same index."""
        ...
