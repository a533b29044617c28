"""Messages between the supervisor and a shard, over a SOCK_SEQPACKET socketpair.

Each packet has one message: a msgpack array that begins with the name of the message.

From the supervisor to a shard:

- ["link", other] brings the link to shard `other`, which starts or restarts. One descriptor comes
  with the message: a stream socket.
- ["rings", other, side, generation] does the same with a `RingEnd`, which has four descriptors.
- ["log", level] sets the log level, after a reload.
- ["tls"] makes the shard read the TLS files again, after a reload.

From a shard to the supervisor:

- ["linked"] confirms a link, during the start of the node.
- ["serving"] says that the shard accepts clients.
- ["fatal", text] gives the reason why the shard is about to exit.

The receiver ignores unknown messages, so later versions can add more.
"""

from __future__ import annotations

import os
import socket
from typing import NamedTuple

import msgpack

from rafter_transport.ring_pair import RingEnd, ShardEnd, is_supported, make_ring_pair

CONTROL_BYTES_MAX = 4096
DESCRIPTORS_MAX = 4


class ControlError(Exception):
    """The other end of a control socket has sent a malformed message."""


class ControlMessage(NamedTuple):
    """A received message. The receiver owns the descriptors."""

    name: str
    arguments: list[object]
    descriptors: list[int]


def send_control(
    control: socket.socket, name: str, *arguments: object, descriptors: tuple[int, ...] = ()
) -> None:
    """Send a message. The kernel duplicates the descriptors, so the caller still owns its own.

    Raises BlockingIOError if the socket is full; nothing is sent then. Raises OSError if the
    receiver is gone.
    """
    packet = msgpack.packb([name, *arguments])
    if len(packet) > CONTROL_BYTES_MAX:
        raise ValueError(f"control message {name} of {len(packet)} bytes")
    socket.send_fds(control, [packet], list(descriptors), socket.MSG_NOSIGNAL)


def send_fatal(control: socket.socket, text: str) -> None:
    """Tell the supervisor why this shard exits. Errors are ignored: the exit code is enough."""
    try:
        send_control(control, "fatal", text[:1000])
    except OSError:
        return


def receive_control(control: socket.socket) -> ControlMessage | None:
    """Receive a message, or None at the end of file, when the other end is gone.

    Raises BlockingIOError if no message has arrived. Raises ControlError for a malformed packet,
    after closing its descriptors.
    """
    try:
        packet, descriptors, _flags, _address = socket.recv_fds(
            control, CONTROL_BYTES_MAX + 1, DESCRIPTORS_MAX
        )
    except ConnectionResetError:  # The other process died with unread packets in its queue.
        return None
    if not packet:
        return None
    try:
        items = msgpack.unpackb(packet)
    except (ValueError, msgpack.UnpackException) as error:
        _close_all(descriptors)
        raise ControlError(f"undecodable control packet of {len(packet)} bytes") from error
    if not isinstance(items, list) or not items or not isinstance(items[0], str):
        _close_all(descriptors)
        raise ControlError(f"control packet is not a named array: {items!r:.100}")
    return ControlMessage(items[0], items[1:], descriptors)


def _close_all(descriptors: list[int]) -> None:
    for descriptor in descriptors:
        os.close(descriptor)


class ShardLinks:
    """Makes rings or socketpairs between shards. `kind` is the setting `node.shard_links`.

    The supervisor makes each pair. A shard inherits its ends of the links to running shards, and
    gets the others in control messages.
    """

    def __init__(self, kind: str) -> None:
        self.has_rings = kind == "ring" or (kind == "auto" and is_supported())
        self._generation = 0

    def make(self) -> tuple[ShardEnd, ShardEnd]:
        """Make a new link between two shards, and return its ends. An end cannot be used twice.

        Raises OSError if no descriptors are left.
        """
        self._generation += 1
        if self.has_rings:
            return make_ring_pair(self._generation)
        one, other = socket.socketpair(socket.AF_UNIX, socket.SOCK_STREAM)
        one.setblocking(False)
        other.setblocking(False)
        return one, other


def send_end(control: socket.socket, other: int, end: ShardEnd) -> None:
    """Send a shard its end of the link to shard `other`. The caller still owns its own copy.

    Raises the errors of `send_control`.
    """
    if isinstance(end, RingEnd):
        send_control(control, "rings", other, end.side, end.generation, descriptors=end.descriptors)
    else:
        send_control(control, "link", other, descriptors=(end.fileno(),))


def receive_ends(control: socket.socket, count: int) -> dict[int, ShardEnd] | None:
    """Wait for the links to `count` shards, and confirm each; None if the supervisor is gone.

    Raises ControlError and OSError.
    """
    ends: dict[int, ShardEnd] = {}
    control.setblocking(True)
    for _ in range(count):
        if (message := receive_control(control)) is None:
            return None
        other, end = end_from_message(message)
        ends[other] = end
        send_control(control, "linked")
    control.setblocking(False)
    return ends


def end_from_message(message: ControlMessage) -> tuple[int, ShardEnd]:
    """Return (other shard, end) from a message that `send_end` has sent.

    The end then owns the descriptors. Raises ControlError for any other message, after closing its
    descriptors.
    """
    match message:
        case ("link", [int(other)], [descriptor]):
            stream = socket.socket(fileno=descriptor)
            stream.setblocking(False)
            return other, stream
        case ("rings", [int(other), int(side), int(generation)], [memory, event, theirs, lifeline]):
            return other, RingEnd((memory, event, theirs, lifeline), side, generation)
    _close_all(message.descriptors)
    raise ControlError(f"this is no link: {message}")
