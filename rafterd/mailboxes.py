"""The sockets and shared memory through which the shards of a node pass client connections.

The supervisor creates them before the first fork and keeps them open. So they outlive a shard: a
connection that is on its way to a shard that dies is served after the restart.
"""

from __future__ import annotations

import mmap
import socket
import struct
from collections.abc import Callable
from typing import TYPE_CHECKING, NamedTuple

if TYPE_CHECKING:
    import asyncio

STATE_BYTES_MAX = 4096
_WORD_BYTES = 8
_LOAD = struct.Struct("5d2?6x")


class Load(NamedTuple):
    """What a shard's event loop did in the last second, in parts of a core, and what it wants."""

    busy: float = 0.0
    connections: float = 0.0
    """The part of `busy` for connections to the shared port and the Unix socket."""
    movable: float = 0.0
    """The part of `connections` for those that can move."""
    traffic: float = 0.0
    """The system calls and commands of all its connections, weighted by their usual cost."""
    published_seconds: float = 0.0
    takes: bool = True
    gathers: bool = False

    @property
    def groups(self) -> float:
        """The work that follows the slots: that of groups, and of connections to the shard port."""
        return self.busy - self.connections


class Mailboxes:
    """A queue of connections for each shard, bounded by the size of a socket buffer.

    Each shard also has a `Load` and a word in `highest_id` and `stopped_until`, which only that
    shard writes.
    """

    def __init__(self, shards: int) -> None:
        self._pairs = self._make_pairs(shards)
        for pair in self._pairs:
            for end in pair:
                end.setblocking(False)
        self._loads = mmap.mmap(-1, shards * _LOAD.size)
        self.highest_id = memoryview(mmap.mmap(-1, shards * _WORD_BYTES)).cast("Q")
        """The highest id of a client that has left a shard, which must not use it again."""
        self.stopped_until = memoryview(mmap.mmap(-1, shards * _WORD_BYTES)).cast("d")
        """The `time.monotonic()` before which a shard wants no established connection to move."""

    def _make_pairs(self, shards: int) -> list[tuple[socket.socket, socket.socket]]:
        return [socket.socketpair(socket.AF_UNIX, socket.SOCK_DGRAM) for _ in range(shards)]

    def publish(self, shard: int, load: Load) -> None:
        """Store a shard's load. A reader may see parts of two consecutive ones."""
        # Not `pack_into`, which clears the record first.
        self._loads[shard * _LOAD.size : (shard + 1) * _LOAD.size] = _LOAD.pack(*load)

    def load(self, shard: int) -> Load:
        """Return what a shard has published last."""
        return Load._make(_LOAD.unpack_from(self._loads, shard * _LOAD.size))

    def watch(
        self, shard: int, loop: asyncio.AbstractEventLoop, receive: Callable[[], None] | None
    ) -> None:
        """Call `receive` while connections wait for a shard; None ends that."""
        descriptor = self._pairs[shard][0].fileno()
        if receive is None:
            loop.remove_reader(descriptor)
        else:
            loop.add_reader(descriptor, receive)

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
            state, descriptors, _, _ = socket.recv_fds(self._pairs[shard][0], STATE_BYTES_MAX, 1)
        except BlockingIOError:
            return None
        return (socket.socket(fileno=descriptors[0]), state) if descriptors else None

    def close(self) -> None:
        """Close the sockets in this process."""
        for pair in self._pairs:
            for end in pair:
                end.close()
