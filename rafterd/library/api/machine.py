"""The interface of a state machine that a group replicates.

Every node applies the same commands in the same order. So all replicas have the same state,
provided that `apply` is deterministic: it must not depend on clocks, random numbers, the
environment or set iteration order.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Hashable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final, Protocol, TypeAlias, runtime_checkable

if TYPE_CHECKING:
    from typing_extensions import TypeIs

Result: TypeAlias = (
    bytes | str | int | float | bool | list[Any] | tuple[Any, ...] | dict[Any, Any] | None
)
"""A value that a machine may return, possibly nested in lists and dicts; msgpack encodes it.

So a tuple arrives as a list, integers have 64 bits, and the total may be 16 MiB. Any other result
gives the caller a GroupError.
"""


@runtime_checkable
class Capture(Protocol):
    """A point-in-time view of the state, for a snapshot that is written while the machine runs."""

    def chunks(self) -> Iterable[bytes]:
        """Return the state in chunks. Called once, on a different thread from `apply`."""

    def close(self) -> None:
        """Free the state. Called once, on that thread, however far `chunks` was read."""


class Machine(Protocol):
    """A state machine in memory.

    All methods but `restore` are called in the event loop, one at a time and in the order of the
    log. They should return within a few milliseconds, since nothing else runs meanwhile,
    unless the group was opened with `threaded=True`.
    """

    def apply(self, commands: Sequence[bytes]) -> Sequence[Result]:
        """Execute commands that a majority has stored, and return a result for each.

        Report a failed command in its result. An exception takes this replica out of service, and
        the other replicas would raise it too.
        """

    def query(self, question: object) -> Result:
        """Answer a query about the state, and change nothing."""

    def snapshot(self) -> Iterable[bytes] | Capture:
        """Return the whole state, in chunks of up to some 100 KiB.

        An iterable is read to its end before the next command is applied. If that takes more than a
        few milliseconds, return a `Capture`. A large generator of a threaded or on-disk machine is
        written to disk as it is read.
        """

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state from a snapshot, whose chunk boundaries may differ.

        May be called on another thread; nothing else is called meanwhile.
        """


@runtime_checkable
class DurableMachine(Protocol):
    """A state machine on disk, such as an SQLite database.

    It stores the index of the last command with the state, in one transaction. So after a restart
    it resumes from there; only commands after `applied_index` are applied.
    """

    def applied_index(self) -> int:
        """Return the index that was stored last, 0 if the state is empty. Called at the start."""

    def apply_at(self, index: int, commands: Sequence[bytes]) -> Sequence[Result]:
        """Execute commands as `Machine.apply` does, and store `index`, all of it or nothing.

        Indexes ascend from call to call, and some are left out.
        """

    def query(self, question: object) -> Result:
        """Answer a query about the state, and change nothing."""

    def snapshot(self) -> Iterable[bytes] | Capture:
        """Return the whole state with its index, as `Machine.snapshot` does."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replace the whole state and its index from a snapshot; durable on return."""


class TimedMachine(Protocol):
    """An optional method of a machine that needs the time."""

    def set_log_time(self, seconds: float) -> None:
        """Take the time of the commands that `apply` gets next, in seconds since the epoch.

        It is the leader's timestamp: equal on all replicas, and never less than the one before.
        """


class PlanningMachine(Protocol):
    """Optional methods of a machine that proposes commands itself, for timers and upgrades."""

    def describe_program(self) -> bytes:
        """Return a short description of what this program can apply. Called once, at the start."""

    def plan_command(self, programs: Mapping[int, bytes | None]) -> tuple[float, bytes] | None:
        """Return a log time and the command to propose from then on, or None. Change nothing.

        Called on the leader, within two ticks after commands were applied or `programs` changed.
        That has the description of each present or requested member, or None if its replica is not
        running. The command may be applied late or twice, so it must check its own conditions.
        """

    def accepts_program(self, program: bytes) -> bool:
        """Tell whether a learner with this program can apply the log, and so may become a voter.

        Optional. Called on the leader's event loop, even while a threaded machine is applying.
        """


RELEASE: Final = b"\x92\xa7release\x90"
"""The command after which a replicated class accepts edited code: the call `release()`."""


class Observer:
    """Hears from a machine of `rafterd.objects`. The node replaces its attribute `observer`."""

    def error(self, where: str, error: BaseException) -> None:
        """Report an unexpected exception of the application, whose changes are undone."""

    def converted(self, change: str) -> None:
        """Report what a snapshot stores as another type, if anything. It may raise to end that."""

    def signal(self, topics: Collection[Hashable]) -> None:
        """Wake the callers that wait for queries with these topics."""


MakeMachine: TypeAlias = Callable[[], Machine | DurableMachine]


def is_capture(state: object) -> TypeIs[Capture]:
    """Do as `isinstance`, which takes hundreds of calls for a protocol."""
    return getattr(state, "chunks", None) is not None and getattr(state, "close", None) is not None
