"""Per-node statistics of the exchanger. The local node's entry covers its other shards."""

import socket
import struct
from typing import NamedTuple

_TCP_INFO_BYTES = 104
# struct tcp_info of linux/tcp.h: eight bytes of states, then words of 32 bits, the 16th of which is
# the smoothed round-trip time in microseconds.
_ROUND_TRIP = struct.Struct("=I")
_ROUND_TRIP_OFFSET = 68


class PeerCounters:
    """Totals of one node since the start of this shard's exchanger. Written on its loop only.

    `refused_total` counts the refused items for this node, of all channels.
    """

    __slots__ = (
        "bytes_received_total",
        "bytes_sent_total",
        "frames_received_total",
        "frames_sent_total",
        "refused_total",
    )

    def __init__(self) -> None:
        self.frames_sent_total = 0
        self.bytes_sent_total = 0
        self.frames_received_total = 0
        self.bytes_received_total = 0
        self.refused_total = 0


class PeerState(NamedTuple):
    """The state of all links to the shards of one node.

    `pending_bytes` is the sum of what waits on them. `round_trip_seconds` is the longest
    round-trip time of a link, None if the kernel has measured none.
    """

    links_up: int
    pending_bytes: int
    round_trip_seconds: float | None


def round_trip_seconds(stream: socket.socket) -> float | None:
    """Return the smoothed round-trip time of a TCP connection, as its kernel measures it.

    The kernel measures it from acknowledgements, so no frame is sent for it, and the time of the
    peer's process is not included. None if the system does not support it or has no value yet.
    """
    try:
        info = stream.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _TCP_INFO_BYTES)
    except (OSError, AttributeError):
        return None
    if len(info) < _ROUND_TRIP_OFFSET + _ROUND_TRIP.size:
        return None
    (microseconds,) = _ROUND_TRIP.unpack_from(info, _ROUND_TRIP_OFFSET)
    return microseconds / 1_000_000 if microseconds else None
