"""The interfaces between the engine, its group services and its host.

Each class says who implements it. Those that are called in every round are native classes, which
compiled code calls directly; the others are protocols.
"""

from collections.abc import Callable
from typing import Protocol

from mypy_extensions import mypyc_attr

from rafter_core import Message, Snapshot
from rafter_core.slices import Work
from rafter_storage.errors import CorruptionError
from rafterd.multiraft.engine.replica import Replica


@mypyc_attr(allow_interpreted_subclasses=True)
class RoundScheduler:
    """Runs rounds; implemented by `Engine`. Called on the loop by services, router and waves."""

    def schedule(self) -> None:
        """Run a round soon; calling it again before then changes nothing."""
        raise NotImplementedError

    def schedule_flush(self) -> None:
        """Schedule sending frames and replies, at the end of this round or the next."""
        self.schedule()

    def mark(self, replica: Replica) -> None:
        """Advance `replica` in the coming round."""
        raise NotImplementedError

    def read_slowly(self, replica: Replica, reading: Work) -> None:
        """Do incremental work between two entries of a replica, which applies nothing meanwhile."""
        raise NotImplementedError

    def call_later(self, seconds: float, callback: Callable[[], object]) -> Callable[[], object]:
        """Call `callback` on the loop after a delay; return a handle that cancels it."""
        raise NotImplementedError

    @property
    def is_disk_full(self) -> bool:
        """Whether the disk is nearly full, so that avoidable writes should be refused."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class EngineOwner:
    """Takes part in the rounds of an engine; implemented by `Rounds`."""

    def begin_round(self) -> None:
        """Submit the accumulated commands, before the groups are advanced."""
        raise NotImplementedError

    def end_round(self) -> None:
        """Send the replies of the round. Messages to other shards have left."""
        raise NotImplementedError

    def group_condemned(self, replica: Replica, error: CorruptionError) -> None:
        """Record that a replica has stopped permanently, because its log is damaged."""
        raise NotImplementedError


@mypyc_attr(native_class=False)
class SnapshotHandler(Protocol):
    """Moves snapshots for the engine; implemented by `SnapshotSender`.

    Called on the loop, within a round.
    """

    def send(self, group: int, message: Message) -> None:
        """Send `message` to its receiver, together with the snapshot that it announces.

        `Engine.report_snapshot` is called when that has ended, and never from within this call.
        """

    def install(self, replica: Replica, snapshot: Snapshot) -> None:
        """Let the state machine recover from a snapshot, on another thread.

        `Engine.snapshot_installed` is called when it has, and never from within this call.
        """


Buggify = Callable[[str], bool]
"""Decides, at a named point in the code, whether to take a correct but rare path: a small batch,
a late write, a refusal. Simulations decide at random, as with FoundationDB's macro of this name."""


def never(_point: str) -> bool:
    """Take the normal path everywhere, as in production."""
    return False
