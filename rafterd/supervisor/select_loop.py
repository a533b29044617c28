"""A selectors loop in which each descriptor has a callback, and signals arrive on a socket."""

from __future__ import annotations

import selectors
import signal
import socket
from collections.abc import Iterable
from types import FrameType

RECEIVE_BYTES = 4096


def run_once(selector: selectors.BaseSelector, timeout_seconds: float | None = None) -> None:
    """Wait for events, and call the data of each ready descriptor with the mask of its events.

    A callback may register and unregister any descriptor. An event is skipped if an earlier
    callback of this iteration has unregistered its descriptor, or has closed it and reused its
    number.
    """
    for key, mask in selector.select(timeout_seconds):
        current = selector.get_map().get(key.fd)
        if current is not None and current.fileobj is key.fileobj:
            current.data(mask)


class SignalPipe:
    """A self-pipe: each signal writes one byte to a socket. Main thread only, one at a time.

    A full socket, with thousands of unread signals, drops the next ones. So the supervisor also
    looks for dead children without a signal, at intervals.
    """

    def __init__(self, numbers: Iterable[signal.Signals]) -> None:
        self._reader, self._writer = socket.socketpair()
        self._reader.setblocking(False)
        self._writer.setblocking(False)
        self._old_descriptor = signal.set_wakeup_fd(
            self._writer.fileno(), warn_on_full_buffer=False
        )
        # A handler in Python must exist for the wake-up byte to be written.
        self._old_handlers = {number: signal.signal(number, _ignore) for number in numbers}

    @property
    def descriptor(self) -> socket.socket:
        """The socket to register for reading."""
        return self._reader

    def read(self) -> list[int]:
        """Return each signal that arrived since the last call, once, in order of arrival."""
        arrived: dict[int, None] = {}
        try:
            while data := self._reader.recv(RECEIVE_BYTES):
                arrived.update(dict.fromkeys(data))
        except BlockingIOError:
            pass
        return list(arrived)

    def close(self) -> None:
        """Restore the earlier signal handlers and close the sockets."""
        signal.set_wakeup_fd(self._old_descriptor)
        for number, handler in self._old_handlers.items():
            signal.signal(number, handler)
        self.close_descriptors()

    def close_descriptors(self) -> None:
        """Close only the sockets. For a child process, which has its own signal handlers."""
        self._reader.close()
        self._writer.close()


def _ignore(_number: int, _frame: FrameType | None) -> None:
    """Do nothing. Python writes the byte to the socket."""
