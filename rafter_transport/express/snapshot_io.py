"""Where express reads a snapshot from, and where it writes a snapshot to.

Express does not know files: it reads chunks from a `Source` and gives them to a `Sink`. Their calls
that may touch the disk run on a worker thread, one at a time for each `Source` and `Sink`.
"""

from collections.abc import Awaitable, Callable
from typing import NamedTuple, Protocol, TypeVar

Result = TypeVar("Result")


class SourceError(Exception):
    """The snapshot cannot be read any further. The transfer ends, and is not tried again."""


class SinkError(Exception):
    """The snapshot cannot be accepted or stored. `code` and the text are sent to the sender.

    With a code of `messages.RETRIED_CODES` the sender tries again, with any other it does not.
    """

    def __init__(self, code: str, text: str) -> None:
        super().__init__(text)
        self.code = code


class Run(Protocol):
    """Runs a function on a worker thread; `await` gives its result or raises its exception."""

    def __call__(self, function: Callable[[], Result], /) -> Awaitable[Result]:
        """Begin at once, or as soon as a thread is free."""


class Source(Protocol):
    """One snapshot to send: its manifest and its chunks, numbered through all files from 0."""

    @property
    def chunk_count(self) -> int:
        """How many chunks there are; 0 for a snapshot without data."""

    @property
    def chunk_bytes(self) -> int:
        """The length of the longest chunk; 0 without chunks."""

    def read_manifest(self) -> bytes:
        """Return what the `Sink` needs to check the snapshot. Worker thread. Raises SourceError."""

    def read_chunk(self, number: int) -> bytes:
        """Return one chunk. Worker thread, any order. Raises SourceError."""

    def close(self) -> None:
        """Release the snapshot. Loop thread, once, while no other call runs."""


class SinkState(NamedTuple):
    """How far a `Sink` is: it has all chunks before `next_chunk`, of `chunk_count` in all.

    No chunk is longer than `chunk_bytes`.
    """

    next_chunk: int
    chunk_count: int
    chunk_bytes: int


class Sink(Protocol):
    """Stores one offered snapshot. Created on the loop thread; used for one connection.

    The last call is `suspend`, `abort`, or a `finish` that returns.
    """

    async def begin(self, run: Run) -> SinkState:
        """Check the manifest and return which chunks are stored already. Raises SinkError."""

    def write_chunk(self, number: int, data: bytes) -> None:
        """Write the next chunk. Worker thread. Raises SinkError."""

    async def finish(self, run: Run) -> None:
        """Verify the whole snapshot. On return it is durable and in use. Raises SinkError."""

    def suspend(self) -> None:
        """Keep the chunks that are written, for a later `Sink` of the same manifest.

        Loop thread; must not block. No other call runs.
        """

    async def abort(self, run: Run) -> None:
        """Remove the written data, on a best-effort basis. Also called after an error."""
