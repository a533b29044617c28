"""The simulated network: hosts, listeners, stream connections and their faults.

Streams behave like TCP: bytes arrive once and in order, or the connection breaks. A partition
delays traffic in its direction until it heals or the sender times out.
"""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import struct
from collections import deque
from collections.abc import Callable
from typing import Any, NoReturn, Protocol, Self

from rafter_storage.portable import TCP_USER_TIMEOUT
from rafterd.testing.world import World

MachineFactory = asyncio.Future[tuple[asyncio.Transport, asyncio.Protocol]]
PATIENCE_SECONDS = 10.0
"""How long data may be delayed before the sender's kernel drops the connection."""
KNOCK_SECONDS = 1.0
"""The first retry of an unanswered connection attempt; the delay then doubles."""

WINDOW_BYTES = 256 << 10
HIGH_BYTES = 64 << 10
_ESTABLISHED, _CLOSE_WAIT = 1, 8
_TCP_INFO = struct.Struct("=B43xI4xII")
"""The state, and the milliseconds since the last sent data, received data and received segment."""
Address = tuple[str, int]


class Process(Protocol):
    """The event loop of a process, as far as its connections need it: `SimLoop`."""

    host: str
    is_dead: bool
    unsent: list[SimTransport]
    """Connections that were written to in this turn."""
    transports: dict[int, SimTransport]
    """The open transports, by number."""

    def call_soon(self, callback: Callable[..., object], *args: Any) -> object:
        """Run a callback in the next turn."""


class FakeSocket:
    """The socket methods that callers use through a transport."""

    def __init__(self, transport: SimTransport) -> None:
        self._transport = transport

    def setsockopt(self, level: int, option: int, value: int) -> None:
        """Record TCP_USER_TIMEOUT, and ignore other options."""
        if (level, option) == (socket.IPPROTO_TCP, TCP_USER_TIMEOUT):
            self._transport.user_timeout_seconds = value / 1000

    def getsockopt(self, level: int, option: int, length: int = 0) -> bytes:
        """Return the state and the times of TCP_INFO. Raises OSError for anything else."""
        transport = self._transport
        if (level, option) == (socket.IPPROTO_TCP, socket.TCP_INFO) and length <= _TCP_INFO.size:
            state = _CLOSE_WAIT if transport.has_end_arrived else _ESTABLISHED
            times = transport.sent_at, transport.received_at, transport.heard_at
            now = transport.network.world.now
            return _TCP_INFO.pack(state, *[int(1000 * (now - each)) for each in times])[:length]
        raise OSError("not available on a simulated socket")

    def fileno(self) -> int:
        """Return the number of the transport."""
        return self._transport.number


class SimTransport(asyncio.Transport):
    """One end of a connection; `other` is its peer.

    Writes are sent at the end of the loop iteration. At most WINDOW_BYTES are in flight or unread.
    """

    def __init__(self, network: Network, number: int, local: Address, remote: Address) -> None:
        super().__init__()
        self.network = network
        self.number = number
        self.local = local
        self.remote = remote
        self.other: SimTransport
        self.loop: Process | None = None
        self.protocol: asyncio.Protocol | None = None
        self.user_timeout_seconds: float | None = None
        self.is_broken = False
        """Nothing arrives here any more."""
        self.has_end_arrived = False
        """Whether the end of the stream is here, read or not."""
        self.sent_at = self.received_at = self.heard_at = network.world.now
        """When data last left, when data last arrived, and when data or the end did."""
        self.arrives_at = 0.0
        """When the newest thing that was sent to here arrives: nothing overtakes it."""
        self.held: deque[bytes | None] = deque()
        """Incoming data delayed by a partition. None marks the end of the stream."""
        self.held_since = 0.0
        self._out = bytearray()
        self._on_the_way = 0
        self._arrived: deque[bytes | None] = deque()
        self._is_reading = True
        self._is_closing = False
        self._is_end_written = False
        self._is_lost = False
        self._error: Exception | None = None
        self._high = HIGH_BYTES
        self._is_writing_paused = False

    # ---- for the code above -------------------------------------------------------------------

    def begin(self, loop: Process, protocol: asyncio.Protocol) -> None:
        """Belong to a process from now on."""
        self.loop = loop
        self.protocol = protocol
        loop.transports[self.number] = self
        protocol.connection_made(self)
        if self._is_lost:
            # Broken before anybody had it.
            self._lose(self._error)
        elif self._arrived:
            loop.call_soon(self._read)

    def set_protocol(self, protocol: Any) -> None:
        """Deliver later events to another protocol."""
        self.protocol = protocol

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        """Return the socket or an address."""
        found = {
            "socket": FakeSocket(self), "peername": self.remote, "sockname": self.local
        }  # fmt: skip
        return found.get(name, default)

    def write(self, data: bytes | bytearray | memoryview) -> None:
        """Send bytes at the end of the turn."""
        if self._is_lost or self._is_closing or self._is_end_written or not data:
            return
        assert self.loop is not None
        if not self._out:
            self.loop.unsent.append(self)
        self._out += data
        if self._is_writing_paused or len(self._out) > self._high:
            self._mind_the_mark()

    def writelines(self, list_of_data: Any) -> None:
        """Send several pieces at the end of the turn."""
        self.write(b"".join(list_of_data))

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        """End the stream after the buffered data."""
        if not self._is_end_written:
            self._is_end_written = True
            self._end_when_sent()

    def get_write_buffer_size(self) -> int:
        """Return how many bytes have not left."""
        return len(self._out)

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        """Set how many bytes may wait before the protocol is paused."""
        del low
        self._high = HIGH_BYTES if high is None else high

    def is_closing(self) -> bool:
        return self._is_closing or self._is_lost

    def is_reading(self) -> bool:
        return self._is_reading

    def pause_reading(self) -> None:
        """Buffer incoming data instead of delivering it."""
        self._is_reading = False

    def resume_reading(self) -> None:
        """Deliver buffered data to the protocol."""
        self._is_reading = True
        if self._arrived and self.loop is not None:
            self.loop.call_soon(self._read)

    def close(self) -> None:
        """Close the connection after the buffered data."""
        if self._is_closing or self._is_lost:
            return
        self._is_closing = True
        self._is_reading = False
        self._end_when_sent()

    def abort(self) -> None:
        """Reset the connection at once."""
        if self._is_lost:
            return
        self._is_closing = True
        self._out.clear()
        self.network.reset(self.other)
        self._lose(None)

    # ---- sending ------------------------------------------------------------------------------

    def flush(self) -> None:
        """Pass as much buffered data to the network as the window allows."""
        if self._is_lost or not self._out:
            return
        room = WINDOW_BYTES - self._on_the_way
        if room > 0:
            data = bytes(self._out[:room])
            del self._out[:room]
            self._on_the_way += len(data)
            self.sent_at = self.network.world.now
            self.network.send(self, data)
        if self._is_writing_paused or self._out:
            self._mind_the_mark()
        if self._is_closing or self._is_end_written:
            self._end_when_sent()

    def _end_when_sent(self) -> None:
        """Send the end of the stream once the buffer is empty, which completes a close."""
        if self._out or not (self._is_closing or self._is_end_written) or self._is_lost:
            return
        self.network.send(self, None)
        if self._is_closing:
            self._lose(None)

    def _taken(self, count: int) -> None:
        """Record that the peer has read this many bytes."""
        self._on_the_way -= count
        if self._out:
            self.flush()

    def _mind_the_mark(self) -> None:
        if self._is_closing or self.protocol is None:
            return
        if not self._is_writing_paused and len(self._out) > self._high:
            self._is_writing_paused = True
            self.protocol.pause_writing()
        elif self._is_writing_paused and len(self._out) <= self._high // 4:
            self._is_writing_paused = False
            self.protocol.resume_writing()

    # ---- receiving ----------------------------------------------------------------------------

    def arrive(self, data: bytes | None) -> None:
        """Receive data from the network. None is the end of the stream."""
        if self._is_lost or self.is_broken:
            return
        self._arrived.append(data)
        if not self.has_end_arrived:
            self.heard_at = self.network.world.now
            self.received_at = self.received_at if data is None else self.heard_at
        self.has_end_arrived |= data is None
        if self.loop is not None and len(self._arrived) == 1:
            self.loop.call_soon(self._read)

    def _read(self) -> None:
        while self._arrived and self._is_reading and not self._is_lost:
            assert self.protocol is not None
            data = self._arrived.popleft()
            if data is None:
                if not self.protocol.eof_received():
                    self.close()
                return
            while self._arrived and self._arrived[0] is not None:
                data += self._arrived.popleft()  # type: ignore[operator]
            self.other._taken(len(data))
            for part in self.network.parts(data):
                if self._is_lost or self._is_closing:
                    return
                self.protocol.data_received(part)

    def broken(self, error: Exception) -> None:
        """Handle a reset from the network."""
        self.is_broken = True
        if not self._is_lost:
            self._is_closing = True
            self._out.clear()
            self._lose(error)

    def _lose(self, error: Exception | None) -> None:
        self._is_lost = True
        self._error = error
        loop = self.loop
        if loop is None:
            return
        loop.transports.pop(self.number, None)
        assert self.protocol is not None
        loop.call_soon(self.protocol.connection_lost, error)


class Server:
    """What `create_server` returns."""

    def __init__(self, network: Network, listener: Listener) -> None:
        self._network = network
        self._listener = listener
        self.sockets = (self,)

    def getsockname(self) -> Address:
        return self._listener.address

    def dup(self) -> Server:
        return self

    def accept(self) -> NoReturn:
        """No connection ever waits here."""
        raise BlockingIOError

    def setsockopt(self, *_: int) -> None:
        """Keepalive finds clients that have vanished; here none does without a reset."""

    async def start_serving(self) -> None:
        """Do nothing: it serves from the start."""
        return

    def close(self) -> None:
        self._network.unlisten(self._listener)

    async def wait_closed(self) -> None:
        """Do nothing: nothing is left open."""
        return


class Listener:
    """A listening socket."""

    def __init__(
        self, loop: Process, factory: Callable[[], asyncio.Protocol], address: Address
    ) -> None:
        self.loop = loop
        self.factory = factory
        self.address = address


class PairEnd(socket.socket):
    """One end of a connection between two processes of a host, for `connect_accepted_socket`."""

    transport: SimTransport

    def __new__(cls, _transport: SimTransport) -> Self:
        """Open no real socket."""
        return super().__new__(cls)

    def __init__(self, transport: SimTransport) -> None:
        # Not the socket's own: it would be opened.
        self.transport = transport

    def setblocking(self, flag: bool) -> None:
        """Do nothing: no call blocks."""
        del flag

    def close(self) -> None:
        """Reset the connection."""
        self.transport.abort()


class Network:
    """All hosts' connections."""

    def __init__(self, world: World, delay_seconds: tuple[float, float]) -> None:
        self.world = world
        self.delay_seconds = delay_seconds
        self.slowness = [1.0]
        """Factors of all delays; the largest counts."""
        self.split_chance = 0.0
        """The probability that received data is delivered in several chunks."""
        self._listeners: dict[Address, list[Listener]] = {}
        self._cuts: dict[tuple[str, str], int] = {}
        self._transports: dict[int, SimTransport] = {}
        self._hung: list[tuple[str, str, Callable[[], None]]] = []
        self._down: set[str] = set()
        self._number = 0
        self._port = 40_000

    # ---- listeners ----------------------------------------------------------------------------

    def listen(
        self,
        loop: Process,
        factory: Callable[[], asyncio.Protocol],
        address: Address,
        *,
        reuse_port: bool,
    ) -> Server:
        """Listen on an address. Raises OSError if it is in use."""
        listeners = self._listeners.setdefault(address, [])
        if listeners and not reuse_port:
            raise OSError(errno.EADDRINUSE, os.strerror(errno.EADDRINUSE))
        listener = Listener(loop, factory, address)
        listeners.append(listener)
        return Server(self, listener)

    def unlisten(self, listener: Listener) -> None:
        """Accept nothing more for a listener."""
        listeners = self._listeners.get(listener.address, [])
        if listener in listeners:
            listeners.remove(listener)

    # ---- connections --------------------------------------------------------------------------

    def connect(
        self,
        loop: Process,
        factory: Callable[[], asyncio.Protocol],
        address: Address,
        made: MachineFactory,
    ) -> None:
        """Connect a process to an address, and resolve `made`.

        A host that is down is retried as long as `made` is awaited.
        """
        self._port = 40_000 + (self._port - 39_999) % 20_000
        source = (loop.host, self._port)
        again_seconds = KNOCK_SECONDS

        def knock() -> None:
            self._send_or_hold(loop.host, address[0], arrive)

        def arrive() -> None:
            nonlocal again_seconds
            if made.done() or loop.is_dead:
                return
            if address[0] in self._down:
                self.world.after(again_seconds, knock)
                again_seconds *= 2
            else:
                self._accept(loop, factory, source, address, made)

        knock()

    def _accept(
        self,
        loop: Process,
        factory: Callable[[], asyncio.Protocol],
        source: Address,
        address: Address,
        made: MachineFactory,
    ) -> None:
        listeners = self._listeners.get(address)
        if not listeners:
            self._send_or_hold(address[0], source[0], lambda: loop.call_soon(_refuse, made))
            return
        listener = self.world.draw.choice(listeners)
        near, far = self.make_pair(source, address)
        # Both kernels know the connection, so each end notices if the other process dies.
        loop.transports[near.number] = near
        listener.loop.transports[far.number] = far

        def accepted() -> None:
            far.begin(listener.loop, listener.factory())

        def established() -> None:
            loop.call_soon(_establish, loop, near, factory, made)

        listener.loop.call_soon(accepted)
        self._send_or_hold(address[0], source[0], established)

    def make_pair(self, near: Address, far: Address) -> tuple[SimTransport, SimTransport]:
        """Make both ends of a connection."""
        self._number += 2
        first = SimTransport(self, self._number, near, far)
        second = SimTransport(self, self._number + 1, far, near)
        first.other, second.other = second, first
        for transport in (first, second):
            self._transports[transport.number] = transport
        return first, second

    def pair_ends(self, host: str) -> tuple[PairEnd, PairEnd]:
        """Return a socket pair for two processes of one host."""
        first, second = self.make_pair((host, 0), (host, 0))
        return PairEnd(first), PairEnd(second)

    def parts(self, data: bytes) -> tuple[bytes, ...]:
        """Split received data into the chunks that the reader gets."""
        if len(data) > 1 and self.world.chance(self.split_chance):
            self.world.tally["reads split"] += 1
            middle = self.world.draw.randrange(1, len(data))
            return data[:middle], data[middle:]
        return (data,)

    # ---- what is on its way -------------------------------------------------------------------

    def _delay(self, source: str, target: str) -> float:
        if source == target:
            return self.world.draw.uniform(5e-6, 50e-6)
        return self.world.draw.uniform(*self.delay_seconds) * max(self.slowness)

    def send(self, sender: SimTransport, data: bytes | None) -> None:
        """Bring bytes, or the end of the stream, to the other end."""
        receiver = sender.other
        at = self.world.now + self._delay(sender.local[0], receiver.local[0])
        if at > receiver.arrives_at:
            receiver.arrives_at = at
        self.world.at(receiver.arrives_at, self._arrive, receiver, data)

    def _arrive(self, receiver: SimTransport, data: bytes | None) -> None:
        way = receiver.remote[0], receiver.local[0]
        if receiver.local[0] in self._down:
            return
        if receiver.held or way in self._cuts:
            if not receiver.held:
                patience = receiver.other.user_timeout_seconds or PATIENCE_SECONDS
                receiver.held_since = self.world.now
                self.world.after(patience, self._lose_patience, receiver, self.world.now)
            receiver.held.append(data)
            return
        receiver.arrive(data)

    def _lose_patience(self, receiver: SimTransport, since: float) -> None:
        """Time out a stalled connection."""
        if receiver.held and receiver.held_since == since:
            receiver.other.broken(TimeoutError(errno.ETIMEDOUT, os.strerror(errno.ETIMEDOUT)))
            self.reset(receiver)

    def reset(self, transport: SimTransport) -> None:
        """Reset one end of a connection, after the data that was already sent to it."""
        delay = self._delay(transport.remote[0], transport.local[0])
        at = max(transport.arrives_at, self.world.now + delay)
        self.world.at(at, self._reset, transport)

    def _reset(self, transport: SimTransport) -> None:
        if (transport.remote[0], transport.local[0]) in self._cuts:
            self._hold(transport.remote[0], transport.local[0], lambda: self._reset(transport))
            return
        self._transports.pop(transport.number, None)
        self._transports.pop(transport.other.number, None)
        transport.broken(ConnectionResetError(errno.ECONNRESET, os.strerror(errno.ECONNRESET)))

    def _send_or_hold(self, source: str, target: str, action: Callable[[], Any]) -> None:
        def arrive() -> None:
            if (source, target) in self._cuts:
                self._hold(source, target, action)
            else:
                action()

        self.world.after(self._delay(source, target), arrive)

    def _hold(self, source: str, target: str, action: Callable[[], Any]) -> None:
        self._hung.append((source, target, action))

    # ---- what can happen ----------------------------------------------------------------------

    def cut(self, source: str, target: str) -> None:
        """Block traffic from one host to another. Cuts are reference-counted."""
        self._cuts[source, target] = self._cuts.get((source, target), 0) + 1

    def heal(self, source: str, target: str) -> None:
        """Remove one cut; delayed data then arrives."""
        count = self._cuts.get((source, target), 0) - 1
        if count > 0:
            self._cuts[source, target] = count
            return
        self._cuts.pop((source, target), None)
        for transport in list(self._transports.values()):
            if (transport.remote[0], transport.local[0]) == (source, target) and transport.held:
                held, transport.held = transport.held, type(transport.held)()
                for data in held:
                    transport.arrive(data)
        hung, self._hung = self._hung, []
        for way in hung:
            if way[:2] == (source, target):
                way[2]()
            else:
                self._hung.append(way)

    def break_some(self, host: str, chance: float) -> None:
        """Reset some of a host's connections at both ends, losing the data in flight."""
        for transport in list(self._transports.values()):
            is_local = transport.local[0] == transport.remote[0]
            if transport.local[0] == host and not is_local and self.world.chance(chance):
                self._reset(transport)
                self._reset(transport.other)

    def process_ended(self, loop: Process) -> None:
        """Close a process's sockets and notify the peers, as the kernel would."""
        for listeners in self._listeners.values():
            listeners[:] = [each for each in listeners if each.loop is not loop]
        for transport in list(loop.transports.values()):
            transport.is_broken = True
            if loop.host not in self._down:
                self.reset(transport.other)
        loop.transports.clear()

    def host_down(self, host: str) -> None:
        """Take a host down without notifying its peers."""
        self._down.add(host)

    def host_up(self, host: str) -> None:
        """Bring a host back, and reset the connections that it has forgotten."""
        self._down.discard(host)
        for transport in list(self._transports.values()):
            if transport.remote[0] == host and transport.other.is_broken:
                self.reset(transport)


def _refuse(made: MachineFactory) -> None:
    if not made.done():
        made.set_exception(
            ConnectionRefusedError(errno.ECONNREFUSED, os.strerror(errno.ECONNREFUSED))
        )


def _establish(
    loop: Process, near: SimTransport, factory: Callable[[], asyncio.Protocol], made: MachineFactory
) -> None:
    if made.done():
        # The caller has timed out.
        del loop.transports[near.number]
        near.network.reset(near.other)
        return
    protocol = factory()
    near.begin(loop, protocol)
    if not made.done():
        made.set_result((near, protocol))
