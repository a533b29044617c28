"""Limits the time that TLS handshakes take in one iteration of the event loop.

A signature takes up to several milliseconds, and thousands of peers may connect at once.
"""

from __future__ import annotations

import time
from collections import OrderedDict
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

if TYPE_CHECKING:
    import asyncio

HANDSHAKES_TURN_SECONDS: Final = 0.005
_HELLO_BYTES_MAX: Final = 16 << 10


class _Input(NamedTuple):
    data: bytes
    process: Callable[[bytes], None]


class TlsHandshakes:
    """The input of unfinished handshakes that waits for its turn. Use it on one event loop.

    Only input that has arrived waits, so a silent peer delays nobody. Hellos alternate with later
    messages, so a handshake that has begun does not wait behind all those that have not.
    """

    __slots__ = ("_hellos", "_is_hello_next", "_is_scheduled", "_later", "_spent_seconds")

    def __init__(self) -> None:
        self._hellos: OrderedDict[asyncio.Transport, _Input] = OrderedDict()
        self._later: OrderedDict[asyncio.Transport, _Input] = OrderedDict()
        self._is_scheduled = self._is_hello_next = False
        self._spent_seconds = 0.0  # since the turn began

    def add(
        self,
        transport: asyncio.Transport,
        data: bytes,
        process: Callable[[bytes], None],
        *,
        is_hello: bool,
    ) -> None:
        """Call `process` with the data: now, or in a later turn unless the transport is closing.

        `is_hello` marks the first input of an accepted connection. Reading goes on while it waits,
        so that a peer that gives up costs no signature. Any other input pauses reading, since the
        end of the stream must not overtake it.
        """
        self._schedule()
        if not (self._hellos or self._later) and self._spent_seconds < HANDSHAKES_TURN_SECONDS:
            self._run(process, data)
            return
        queue = self._hellos if is_hello or transport in self._hellos else self._later
        if transport in queue:
            data = queue[transport].data + data
        queue[transport] = _Input(data, process)
        if queue is self._later or len(data) > _HELLO_BYTES_MAX:
            transport.pause_reading()

    def forget(self, transport: asyncio.Transport) -> None:
        """Drop the input of a lost connection."""
        self._hellos.pop(transport, None)
        self._later.pop(transport, None)

    def _schedule(self) -> None:
        if not self._is_scheduled:
            import asyncio  # the supervisor has none, and reads the TLS files

            self._is_scheduled = True
            asyncio.get_running_loop().call_soon(self._turn)

    def _turn(self) -> None:
        self._is_scheduled, self._spent_seconds = False, 0.0
        while (self._hellos or self._later) and self._spent_seconds < HANDSHAKES_TURN_SECONDS:
            self._schedule()
            self._step()

    def _run(self, process: Callable[[bytes], None], data: bytes) -> None:
        began_seconds = time.perf_counter()
        process(data)
        self._spent_seconds += time.perf_counter() - began_seconds

    def _step(self) -> None:
        self._is_hello_next = not self._is_hello_next
        queue = (
            (self._hellos if self._is_hello_next else self._later) or self._hellos or self._later
        )
        transport, (data, process) = queue.popitem(last=False)
        if transport.is_closing():
            return
        transport.resume_reading()
        try:
            self._run(process, data)
        except Exception:
            transport.abort()  # as the loop does if `data_received` fails
            raise
