"""The options of a change feed."""

from typing import Final

import msgspec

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

    def pack(self) -> bytes:
        """Return the form for log entries and snapshots."""
        return msgspec.msgpack.encode(self)


def unpack_definition(packed: bytes) -> FeedDefinition:
    """Reverse `FeedDefinition.pack`."""
    return msgspec.msgpack.decode(packed, type=FeedDefinition)
