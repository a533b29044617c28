"""The options of a change feed."""

from typing import Final

import msgspec

from rafter_core.features import FEED_UNREAD_LEVEL

MAXLEN_DEFAULT: Final = 100_000


class FeedDefinition(msgspec.Struct, frozen=True, array_like=True):
    """What RAFTER.FEED CREATE has specified. Its field order is a stored format."""

    database: int
    stream: bytes
    pattern: bytes = b"*"
    classes: str = "A"
    has_values: bool = False
    maxlen: int = MAXLEN_DEFAULT
    ttl_seconds: int = 0
    maxbytes: int = 0
    """From feature level 4 on. 0 stands for no limit, and is not stored."""
    is_noevict: bool = False
    """Whether the memory limit never trims the stream. From level 5 on; False is not stored."""

    def keeps_unread(self, level: int) -> bool:
        """Return whether `maxlen` spares unread entries at a feature level.

        The stored form does not tell the default from the same number given as MAXLEN.
        """
        return self.is_noevict and self.maxlen == MAXLEN_DEFAULT and level >= FEED_UNREAD_LEVEL

    def pack(self) -> bytes:
        """Return the form for log entries and snapshots."""
        fields = msgspec.structs.astuple(self)
        unused = 0 if self.is_noevict else 1 if self.maxbytes else 2
        return msgspec.msgpack.encode(fields[: len(fields) - unused])


def unpack_definition(packed: bytes) -> FeedDefinition:
    """Reverse `FeedDefinition.pack`."""
    return msgspec.msgpack.decode(packed, type=FeedDefinition)
