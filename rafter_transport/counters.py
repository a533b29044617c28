"""The counters of one shard's transport, in all and for each node."""

import socket
import struct
from dataclasses import asdict, dataclass
from typing import NamedTuple

from mypy_extensions import mypyc_attr

_TCP_INFO_BYTES = 104
# struct tcp_info of linux/tcp.h: eight bytes of states, then words of 32 bits, the 16th of which is
# the smoothed round-trip time in microseconds.
_ROUND_TRIP = struct.Struct("=I")
_ROUND_TRIP_OFFSET = 68


@mypyc_attr(allow_interpreted_subclasses=True)
@dataclass(eq=False, slots=True)
class Counters:
    """Totals since the start of this shard's transport. Written on its loop only.

    `raft_dropped_total` counts refused items of the channel RAFT, `posts_refused_total` those of
    the other channels. If an item was joined from parts, each part counts. Both include
    `items_oversized_total`, the items that are too long for a frame.

    These count dialled and accepted connections: `connections_idle_total` those closed because
    nothing came for `idle_seconds`, `tls_refused_total` those where one end did not speak TLS or
    did not accept the certificate of the other.
    """

    bad_frames_total: int = 0
    bytes_received_total: int = 0
    bytes_sent_total: int = 0
    connect_failures_total: int = 0
    connections_accepted_total: int = 0
    connections_idle_total: int = 0
    connections_over_limit_total: int = 0
    frames_received_total: int = 0
    frames_sent_total: int = 0
    handshakes_refused_total: int = 0
    items_oversized_total: int = 0
    links_down_total: int = 0
    links_up_total: int = 0
    posts_refused_total: int = 0
    raft_dropped_total: int = 0
    tls_refused_total: int = 0

    def as_dict(self) -> dict[str, int]:
        """Return all totals by name."""
        return asdict(self)


@mypyc_attr(allow_interpreted_subclasses=True)
@dataclass(eq=False, slots=True)
class PeerCounters:
    """Totals of one node since the start of this shard's exchanger. Written on its loop only.

    `refused_total` counts the refused items for this node, of all channels. The local node's
    totals cover its other shards.
    """

    bytes_received_total: int = 0
    bytes_sent_total: int = 0
    frames_received_total: int = 0
    frames_sent_total: int = 0
    refused_total: int = 0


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
