"""The interface of a state machine that routers send batches to."""

from typing import Any

from mypy_extensions import mypyc_attr


@mypyc_attr(allow_interpreted_subclasses=True)
class ServedMachine:
    """A state machine that gets batches of commands, and executes each batch once."""

    @property
    def timestamp_ms(self) -> int:
        """The log's time: the latest timestamp of an applied entry. It never goes back."""
        raise NotImplementedError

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
