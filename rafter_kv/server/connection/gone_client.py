"""The transport of a connection whose client has gone before its commands were executed."""

from __future__ import annotations

import asyncio
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable


class GoneClient(asyncio.Transport):
    """Discards all replies. `on_close(None)` is called once, soon after it was closed."""

    def __init__(self, on_close: Callable[[None], None]) -> None:
        super().__init__()
        self._on_close = on_close
        self._is_closing = False

    def write(self, data: object) -> None:
        """Do nothing."""

    def pause_reading(self) -> None:
        """Do nothing."""

    resume_reading = pause_reading

    def get_write_buffer_size(self) -> int:
        """Return 0."""
        return 0

    def can_write_eof(self) -> bool:
        """Return False."""
        return False

    def is_closing(self) -> bool:
        return self._is_closing

    def close(self) -> None:
        if not self._is_closing:
            self._is_closing = True
            asyncio.get_running_loop().call_soon(self._on_close, None)

    abort = close
