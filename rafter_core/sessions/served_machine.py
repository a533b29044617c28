"""The interface of a state machine that routers send batches to."""

from typing import Any, Final, NamedTuple

from mypy_extensions import mypyc_attr


class ClockOffset(NamedTuple):
    """How the timestamp of an entry relates to the wall-clock time, as its leader saw that."""

    ahead_ms: int = 0
    """How far the group's time is ahead of the wall-clock time."""
    jump_ms: int = 0
    """A jump of the clocks, negative if back, that is so recent that `ahead_ms` ignores it."""


NO_OFFSET: Final = ClockOffset()


@mypyc_attr(allow_interpreted_subclasses=True)
class ServedMachine:
    """A state machine that gets batches of commands, and executes each batch once."""

    @property
    def timestamp_ms(self) -> int:
        """The log's time: the latest timestamp of an applied entry. It never goes back."""
        raise NotImplementedError

    @property
    def clock_offset(self) -> ClockOffset:
        """The offset in the last applied entry, if the machine's entries have one."""
        return NO_OFFSET

    @property
    def session_count(self) -> int:
        """The number of sessions that are remembered."""
        raise NotImplementedError

    def forgets(self, session: int, now_ms: int) -> bool:
        """Return whether a session was evicted recently, or will be by this timestamp.

        Its first batch must not be proposed again: it would run as that of a new session.
        """
        raise NotImplementedError

    def lookup(self, query: object) -> list[Any]:
        """Evaluate reads: `query` is (commands, now_ms), the result one value for each command."""
        raise NotImplementedError

    def takes_chunks(self) -> bool:
        """Return whether all replicas can apply a batch that comes in chunks."""
        return False


class SnapshotError(Exception):
    """Snapshot data is corrupt, truncated, or in a format that this build cannot read."""
