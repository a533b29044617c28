"""The output buffer of a client that is behind: it leaves piece by piece.

A transport writes its whole backlog in one turn of the event loop, if the client reads fast enough.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from rafter_core.long_bytes import PIECE_BYTES

BACKLOG_BYTES_MAX: Final = 1 << 20
"""How much of the output buffer is left to the transport itself."""


class PacedTransport(asyncio.Transport):
    """Stands before a transport, and keeps what is written while that has paused writing.

    Calls `on_full` when both hold more than `bytes_max`, and then `on_room` when most has left.
    """

    def __init__(
        self,
        inner: asyncio.Transport,
        loop: asyncio.AbstractEventLoop,
        bytes_max: int,
        on_full: Callable[[], None],
        on_room: Callable[[], None],
    ) -> None:
        super().__init__()
        self._inner = inner
        self._loop = loop
        self._bytes_max = bytes_max
        self._on_full = on_full
        self._on_room = on_room
        self._pieces: deque[bytearray] = deque()
        self._kept_bytes = 0
        self._is_paused = self._is_full = self._is_scheduled = False
        self._is_eof_due = self._is_close_due = False

    def pause_writing(self) -> None:
        """Take note that the inner transport has enough."""
        self._is_paused = True

    def resume_writing(self) -> None:
        """Take note that the inner transport has room again."""
        self._is_paused = False
        self._schedule()

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes, or keep them behind those that wait."""
        pieces = self._pieces
        if not (pieces or self._is_paused):
            self._inner.write(data)
            return
        if pieces and len(pieces[-1]) < PIECE_BYTES:
            pieces[-1] += data
        else:
            pieces.append(bytearray(data))
        self._kept_bytes += len(data)
        if not self._is_full and self.get_write_buffer_size() > self._bytes_max:
            self._is_full = True
            self._on_full()

    def _schedule(self) -> None:
        if self._pieces and not (self._is_paused or self._is_scheduled):
            self._is_scheduled = True
            self._loop.call_soon(self._send_piece)

    def _send_piece(self) -> None:
        self._is_scheduled = False
        if self._inner.is_closing():
            return
        piece = self._pieces.popleft()
        self._kept_bytes -= len(piece)
        self._inner.write(piece)
        self._schedule()
        if self._is_close_due:
            self.close()
        elif self._is_eof_due:
            self.write_eof()
        if self._is_full and self._kept_bytes <= self._bytes_max // 4:
            self._is_full = False
            self._on_room()

    def write_eof(self) -> None:
        """Shut the sending half, behind all that was written."""
        self._is_eof_due = True
        if not (self._pieces or self._inner.is_closing()):
            self._inner.write_eof()

    def close(self) -> None:
        """Read no more, and close behind all that was written."""
        if self._pieces:
            self.pause_reading()
        else:
            self._inner.close()
        self._is_close_due = True

    def abort(self) -> None:
        """Close at once: what waits is lost."""
        self._inner.abort()

    def is_closing(self) -> bool:
        """Tell whether it is closed, or will be."""
        return self._is_close_due or self._inner.is_closing()

    def get_write_buffer_size(self) -> int:
        """Return how many bytes the operating system has not taken yet."""
        return self._kept_bytes + self._inner.get_write_buffer_size()

    def pause_reading(self) -> None:
        """See `asyncio.Transport`."""
        if not self.is_closing():
            self._inner.pause_reading()

    def resume_reading(self) -> None:
        """See `asyncio.Transport`."""
        if not self.is_closing():
            self._inner.resume_reading()

    def can_write_eof(self) -> bool:
        """See `asyncio.Transport`."""
        return self._inner.can_write_eof()

    def get_extra_info(self, name: str, default: Any = None) -> Any:  # noqa: ANN401 - as the base's
        """See `asyncio.Transport`."""
        return self._inner.get_extra_info(name, default)
