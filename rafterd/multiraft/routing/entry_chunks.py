"""A batch of megabytes goes into the log in several entries: see `rafter_core.sessions.batch`.

One entry would be copied whole many times on its way to the replicas, each time for milliseconds.
"""

from typing import Final

from rafter_core.long_bytes import ChunkReader, chunks_of
from rafter_core.sessions.batch import Batch, pack_chunk

ENTRY_CHUNK_BYTES: Final = 64 << 10
"""A leader copies a chunk several times for each follower, in the round that proposes it."""
CHUNKS_IN_FLIGHT_MAX: Final = 32
"""Together they are as long as the full entries that may be in flight."""


class EntryChunks:
    """A leader's progress in proposing the chunks of one batch.

    `asked` is the batch of the request, and `batch` what the leader proposes for it.
    """

    __slots__ = ("_chunk_bytes", "_offset", "_reader", "asked", "batch")

    def __init__(self, asked: Batch, batch: Batch, chunk_bytes: int) -> None:
        self.asked = asked
        self.batch = batch
        self._reader = ChunkReader(chunks_of(batch.blob))
        self._chunk_bytes = chunk_bytes
        self._offset = 0

    @property
    def are_proposed(self) -> bool:
        """Whether all chunks are in the log: the entry of the batch itself is next."""
        return self._offset >= len(self.batch.blob)

    def payload(self, timestamp_ms: int) -> bytes:
        """Return the payload of the entry with the next chunk."""
        return pack_chunk(timestamp_ms, self._offset, self._reader.peek(self._chunk_bytes))

    def advance(self) -> None:
        """Record that this entry was proposed."""
        self._reader.take(self._chunk_bytes)
        self._offset += self._chunk_bytes
