"""Dialling: connects to a shard of another node, with TLS and handshake.

The host name is resolved for each connection. The look-up has a deadline, the TCP connection to
each of its addresses has one, and TLS and the handshake have one together.
"""

import asyncio
from collections.abc import Awaitable, Callable
from typing import NamedTuple, cast

from rafter_transport.addresses import format_address
from rafter_transport.handshake import (
    HandshakeError,
    HandshakeRefusedError,
    Hello,
    Lane,
    check,
    decode_answer,
    encode_hello,
)
from rafter_transport.limits import HANDSHAKE_BYTES_MAX, Limits
from rafter_transport.link import SocketLink
from rafter_transport.liveness import KEEPALIVE
from rafter_transport.names import Resolver
from rafter_transport.registry import LOGIN, Registry
from rafter_transport.tls import PeerTls, TlsRefusedError

FAILURES = (OSError, HandshakeError, UnicodeError)
"""The errors of a failed attempt. An OSError is also raised for a name that cannot be resolved and
for a timeout, a UnicodeError for a host name that cannot be encoded."""

Connect = Callable[[Callable[[], SocketLink], str, int], Awaitable[object]]
"""Makes a connection; by default it is `loop.create_connection(factory, host, port)`."""

_RESOLVER = Resolver()


class Dialled(NamedTuple):
    """A connection that can carry frames, and the checked hello of the accepting side."""

    link: SocketLink
    remote: Hello


async def dial(
    node: int,
    shard: int,
    lane: Lane,
    *,
    hello: Hello,
    registry: Registry,
    limits: Limits,
    tls: PeerTls | None,
    on_lost: Callable[[SocketLink], None],
    loop: asyncio.AbstractEventLoop,
    connect: Connect | None = None,
    address: tuple[str, int] | None = None,
) -> Dialled:
    """Connect to a node's shard for `lane` and shake hands, with TLS if `tls` is given.

    `address` is by default the first of the registry's for this shard. `on_lost(link)` is called
    once, when the connection is lost after the return. A frame that comes before the caller has set
    `link.on_frame` closes the connection. Raises one of FAILURES, UnknownNodeError, or ValueError
    for a shard without a port; then the connection is closed, and `on_lost` is not called.
    """
    host, port = address or registry.peer_address(node, shard)
    untried = [*await _RESOLVER.look_up(host)]
    while True:
        attempt = _Attempt(format_address(host, port), tls, on_lost, loop)
        try:
            await attempt.open(untried.pop(0), port, limits.connect_seconds, connect)
            break
        except OSError:
            if not untried:
                raise
    link = attempt.link
    try:
        if link.is_connected_to_itself():
            raise ConnectionRefusedError(f"nobody listens at {attempt.address}")
        link.tune(limits.unacknowledged_seconds)
        try:
            async with asyncio.timeout(limits.handshake_seconds):
                if tls is not None:
                    await attempt.secure(tls, node)
                remote = await attempt.shake_hands(hello._replace(lane=lane), registry, node, shard)
        except TimeoutError:
            raise TimeoutError(f"{attempt.address} did not answer the handshake in time") from None
        refusal = check(hello, remote, expected=(node, shard)) or registry.check(remote)
        if refusal is not None:
            raise HandshakeRefusedError(refusal, by_peer=False)
        if link.is_closing:
            raise attempt.loss("after the handshake")
    except BaseException:
        link.abort()
        await asyncio.shield(link.lost)
        link.error = None  # it may be the error that is raised, whose frames refer to the link
        raise
    attempt.is_done = True
    return Dialled(link, remote)


class _Attempt:
    """One connection, until it can carry frames."""

    __slots__ = ("_answer", "_on_lost", "_secured", "address", "is_done", "link")

    def __init__(
        self,
        address: str,
        tls: PeerTls | None,
        on_lost: Callable[[SocketLink], None],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self.address = address
        self.is_done = False
        self._on_lost = on_lost
        self._answer: asyncio.Future[bytes] = loop.create_future()
        self._secured: asyncio.Future[None] = loop.create_future()
        self.link = SocketLink(
            HANDSHAKE_BYTES_MAX,
            on_frame=self._frame_received,
            on_secure=self._tls_ready,
            on_lost=self._lost,
            tls=None if tls is None else tls.session(is_server=False),
            handshakes=None if tls is None else tls.handshakes,
            sessions=None if tls is None else tls.sessions,
            loop=loop,
        )

    async def open(self, host: str, port: int, seconds: float, connect: Connect | None) -> None:
        """Make the TCP connection to an IP address. After a failure the attempt is spent."""
        link = self.link
        try:
            async with asyncio.timeout(seconds):
                if connect is None:
                    loop = asyncio.get_running_loop()
                    await loop.create_connection(lambda: cast("asyncio.Protocol", link), host, port)
                else:
                    await connect(lambda: link, host, port)
        except BaseException as error:
            link.abort()
            link.forget_owner()
            if isinstance(error, TimeoutError):
                raise TimeoutError(f"{self.address} did not accept in time") from None
            raise

    async def secure(self, tls: PeerTls, node: int) -> None:
        """Wait for TLS, and check the peer's certificate before anything else is sent."""
        await self._wait_for(self._secured, "during the TLS handshake (does it speak TLS?)")
        refusal = tls.check(self.link.peer_certificate(), node)
        if refusal is not None:
            raise TlsRefusedError(refusal.text)

    async def shake_hands(self, hello: Hello, registry: Registry, node: int, shard: int) -> Hello:
        """Send our hello, and a login if asked. Return the answer, which is not checked yet."""
        self.link.send(encode_hello(hello))
        hint = (
            "" if self.link.peer_certificate() else " (does it need TLS? see peer.tls_certificate)"
        )
        await self._wait_for(self._answer, f"during the handshake{hint}")
        try:
            return decode_answer(self._answer.result())
        except HandshakeRefusedError as error:
            if error.code != LOGIN:
                raise
            self._answer = self._answer.get_loop().create_future()
            self.link.send(registry.make_login(f"{node} {shard} {error.refusal.text}".encode()))
        await self._wait_for(self._answer, "during the login")
        return decode_answer(self._answer.result())

    def loss(self, stage: str) -> Exception:
        """Return the reason why the connection was lost at this stage."""
        error = self.link.error
        if isinstance(error, HandshakeError):
            return error
        text = f"{self.address} closed the connection {stage}"
        return ConnectionResetError(text if error is None else f"{text}: {error}")

    async def _wait_for(
        self, event: "asyncio.Future[bytes] | asyncio.Future[None]", stage: str
    ) -> None:
        """Wait for an event. Raises the reason if the connection is lost before."""
        lost = self.link.lost
        await asyncio.wait((event, lost), return_when=asyncio.FIRST_COMPLETED)
        if not event.done():
            raise self.loss(stage)

    def _frame_received(self, payload: bytes) -> None:
        if not self._answer.done():
            self._answer.set_result(payload)
        elif payload != KEEPALIVE:
            # The caller has not set its own handler yet: no frame may come.
            self.link.abort(HandshakeError("the peer sent data after its answer"))

    def _tls_ready(self, _link: SocketLink) -> None:
        self._secured.set_result(None)

    def _lost(self, link: SocketLink) -> None:
        if self.is_done:
            self._on_lost(link)
