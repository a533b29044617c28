"""The sockets and shared words through which the shards of a node pass client connections.

The supervisor creates them before the first fork and keeps them open. So they outlive a shard: a
connection that is on its way to a shard that dies is served after the restart.
"""

from __future__ import annotations

import mmap
import socket

STATE_BYTES_MAX = 4096
_WORD_BYTES = 8


class Mailboxes:
    """A queue of connections for each shard, bounded by the size of a socket buffer.

    Each list of words has one word per shard, which only that shard writes.
    """

    def __init__(self, shards: int) -> None:
        self._pairs = [socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in range(shards)]
        for pair in self._pairs:
            for end in pair:
                end.setblocking(False)
        self.gathers = _shared_words(shards)
        """1 while a shard asks for the connections of the others."""
        self.busy_percent = _shared_words(shards)
        """The CPU time of a shard's event loop in the last second."""
        self.highest_id = _shared_words(shards)
        """The highest id of a client that has left a shard, which must not use it again."""

    def inbox(self, shard: int) -> socket.socket:
        """Return the socket that is readable while connections wait for a shard."""
        return self._pairs[shard][0]

    def send(self, shard: int, descriptor: int, state: bytes) -> bool:
        """Queue a duplicate of a descriptor; return False if there is no space for it."""
        if len(state) > STATE_BYTES_MAX:
            return False
        try:
            socket.send_fds(self._pairs[shard][1], [state], [descriptor])
        except OSError:
            return False
        return True

    def receive(self, shard: int) -> tuple[socket.socket, bytes] | None:
        """Return the next connection and its state, or None.

        If the process has no free descriptor, the kernel closes the connection.
        """
        try:
            state, descriptors, _, _ = socket.recv_fds(self.inbox(shard), STATE_BYTES_MAX, 1)
        except BlockingIOError:
            return None
        return (socket.socket(fileno=descriptors[0]), state) if descriptors else None

    def close(self) -> None:
        """Close the sockets in this process."""
        for pair in self._pairs:
            for end in pair:
                end.close()


def _shared_words(count: int) -> memoryview:
    return memoryview(mmap.mmap(-1, count * _WORD_BYTES)).cast("Q")
