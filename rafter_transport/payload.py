"""The payload of a frame: `[[channel, [item, …]], …]` in msgpack, one entry per channel.

An item is bytes, int, str, float, bool, None or a list of such. msgpack's own decoder refuses maps,
extension types and values nested deeper than 1024, so no Python code has to look at each value. The
decoder cannot refuse a msgpack timestamp: it returns a float, which the schema of the item checks
like any other float. One extension type stands for a string that came ahead: see `long_strings`.
"""

from collections.abc import Callable, Sequence
from enum import IntEnum
from typing import Any, Final, NoReturn

import msgpack
import msgspec

from rafter_core.long_bytes import LongBytes, array_header


class Channel(IntEnum):
    """The part of the receiving shard that an item is for. At most 15 channels, below 128."""

    RAFT = 1
    REQUEST = 2
    REPLY = 3
    ADMIN = 4
    CLUSTER_MAP = 5
    MESSAGES = 6
    WAITING = 7


class PayloadError(Exception):
    """The peer's payload breaks the format. Handlers raise it too, for items that do."""


PAYLOAD_OVERHEAD_BYTES: Final = 1
CHANNEL_OVERHEAD_BYTES: Final = 1 + 1 + 5
"""Array of two, channel number, and the longest header of an array of items."""

ITEM_OVERHEAD_BYTES: Final = PAYLOAD_OVERHEAD_BYTES + CHANNEL_OVERHEAD_BYTES
"""The overhead of a frame with a single item."""

_CHANNEL_HEADERS: Final = [array_header(2) + bytes((channel,)) for channel in range(128)]

ExtHook = Callable[[int, bytes], Any]


def _whole(item: object) -> bytes:
    if not isinstance(item, LongBytes):
        raise TypeError(f"an item cannot hold {type(item).__name__}")
    return item.whole()


def _refuse_ext(code: int, _data: bytes) -> NoReturn:
    raise ValueError(f"extension type {code} is not allowed")


_encoder: Final = msgspec.msgpack.Encoder(enc_hook=_whole)
_unpackb: Final = msgpack.unpackb

pack_item: Final = _encoder.encode
"""Encode one item. Raises TypeError, OverflowError or ValueError for an error of the caller."""


def join_payload(channels: dict[int, list[bytes]]) -> bytes:
    """Join packed items into one payload; channels and items stay in their order."""
    parts = [array_header(len(channels))]
    for channel, items in channels.items():
        parts.append(_CHANNEL_HEADERS[channel])
        parts.append(array_header(len(items)))
        parts += items
    return b"".join(parts)


def unpack(data: bytes, ext_hook: ExtHook = _refuse_ext) -> Any:  # noqa: ANN401 - unchecked so far
    """Decode msgpack that holds only the types above. Raises PayloadError.

    msgpack checks the announced length of each array and string against the length of `data`
    (arrays since 1.2.4).
    """
    try:
        return _unpackb(data, object_pairs_hook=_refuse_map, ext_hook=ext_hook, timestamp=1)
    except (ValueError, TypeError, RecursionError, MemoryError) as error:
        raise PayloadError(f"undecodable payload: {error or type(error).__name__}") from error


def unpack_payload(payload: bytes, ext_hook: ExtHook = _refuse_ext) -> list[list[Any]]:
    """Decode a frame's payload into its [channel, items] parts. Raises PayloadError.

    Only the two outer levels are checked here; the handler of a channel checks its items.
    """
    parts = unpack(payload, ext_hook)
    if type(parts) is not list:
        raise PayloadError("payload is not an array of channels")
    for part in parts:
        if (
            type(part) is not list
            or len(part) != 2
            or type(part[0]) is not int
            or type(part[1]) is not list
        ):
            raise PayloadError("payload must hold pairs of [channel, items]")
    return parts


def _refuse_map(_pairs: Sequence[object]) -> NoReturn:
    raise ValueError("maps are not allowed")
