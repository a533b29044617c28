"""An outgoing link to one shard of another node, which reconnects when it is lost."""

import asyncio
import contextlib
import logging
import random
from collections.abc import Callable

from rafter_core.log_event import LogEvent
from rafter_transport.backoff import Backoff, retry
from rafter_transport.counters import Counters
from rafter_transport.dial import FAILURES, dial
from rafter_transport.handshake import (
    HandshakeError,
    HandshakeRefusedError,
    Hello,
    Lane,
    common_version,
)
from rafter_transport.limits import Limits
from rafter_transport.link import SocketLink
from rafter_transport.liveness import KEEPALIVE, IdleError, Liveness
from rafter_transport.peer_log import PeerLog
from rafter_transport.registry import Registry
from rafter_transport.tls import PeerTls, TlsRefusedError

logger = logging.getLogger(f"rafter.{__name__}")


class PeerLink:
    """A link from this shard to one shard of another node. It carries only what this side sends.

    `run` is its one task. It tries the newest address of the node first, and after each failure the
    next of the others that the registry knows: the newest may be wrong, and all nodes of a cluster
    may have moved at once. `on_hello` is called with each hello that has passed all checks. Then
    `on_up(self)` is called: `socket_link` can send. `on_down(self)` is called once for each
    `on_up`, when that connection is lost.

    `has_tried`: at least one attempt has succeeded or failed. `refusal` is the code with which the
    peer has refused the last attempt, empty if it has not.
    """

    __slots__ = ("_backoff", "_counters", "_failures", "_hello", "_limits", "_liveness", "_log",
                 "_loop", "_on_down", "_on_hello", "_on_up", "_peer_seen", "_registry", "_tls",
                 "has_tried", "node", "refusal", "shard", "socket_link")  # fmt: skip

    def __init__(
        self,
        node: int,
        shard: int,
        *,
        hello: Hello,
        registry: Registry,
        limits: Limits,
        counters: Counters,
        on_up: Callable[["PeerLink"], None],
        on_down: Callable[["PeerLink"], None],
        on_hello: Callable[[Hello], object],
        loop: asyncio.AbstractEventLoop,
        generator: random.Random,
        tls: PeerTls | None = None,
    ) -> None:
        self.node = node
        self.shard = shard
        self.socket_link: SocketLink | None = None
        self.has_tried = False
        self.refusal = ""
        self._hello = hello
        self._registry = registry
        self._limits = limits
        self._tls = tls
        self._counters = counters
        # Failed attempts since the last connection; the number selects the address.
        self._failures = 0
        self._on_up = on_up
        self._on_down = on_down
        self._on_hello = on_hello
        self._loop = loop
        self._liveness: Liveness | None = None
        self._peer_seen = asyncio.Event()
        self._log = PeerLog(logger)
        self._backoff = Backoff(
            limits.reconnect_base_seconds,
            limits.reconnect_factor,
            limits.reconnect_cap_seconds,
            None,
            generator,
        )

    @property
    def name(self) -> str:
        """The name of the other end in logs."""
        return f"node {self.node} shard {self.shard}"

    @property
    def _facts(self) -> dict[str, object]:
        """The other end, as facts of a log event."""
        return {"peer": self.node, "peer_shard": self.shard}

    def drop(self) -> None:
        """Abort the connection, if there is one; the next attempt uses the newest address."""
        self._failures = 0
        if self.socket_link is not None:
            self.socket_link.abort()

    def retry_now(self) -> None:
        """End the delay before the next attempt, because the peer has connected to this shard."""
        if self.socket_link is None:
            self._peer_seen.set()

    async def run(self) -> None:
        """Keep the link up until cancelled. A cancelled run leaves no socket open."""
        while True:
            link = await retry(self._connect, self._backoff, self._delay, failures=FAILURES)
            up_since_seconds = self._loop.time()
            try:
                # Shielded, as the future belongs to the link and not to this wait.
                await asyncio.shield(link.lost)
            finally:
                if not link.lost.done():
                    link.close()
            if self._loop.time() - up_since_seconds > self._limits.reconnect_cap_seconds:
                self._backoff.reset()
            delay_seconds = self._backoff.next_delay()
            assert delay_seconds is not None
            # A peer that accepts and hangs up must not be dialled in a tight loop.
            least_seconds = min(delay_seconds, self._limits.reconnect_base_seconds)
            await asyncio.sleep(least_seconds)
            await self._delay(delay_seconds - least_seconds)

    async def _delay(self, seconds: float) -> None:
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._peer_seen.wait()
        self._peer_seen.clear()

    async def _connect(self) -> SocketLink:
        """Connect once, and report the link up. Counts, logs and raises a failure.

        The same failure is logged once a minute.
        """
        addresses = self._registry.peer_addresses(self.node, self.shard)
        try:
            dialled = await dial(
                self.node,
                self.shard,
                Lane.EXCHANGE,
                hello=self._hello,
                registry=self._registry,
                limits=self._limits,
                tls=self._tls,
                on_lost=self._lost,
                loop=self._loop,
                address=addresses[self._failures % len(addresses)],
            )
        except FAILURES as error:
            self._failures += 1
            self.has_tried = True
            self.refusal = ""
            if isinstance(error, HandshakeRefusedError) and error.by_peer:
                self.refusal = error.code
            self._counters.connect_failures_total += 1
            reason = type(error).__name__
            if isinstance(error, HandshakeError):
                reason = error.code
            if isinstance(error, HandshakeRefusedError):
                self._counters.handshakes_refused_total += 1
            if isinstance(error, TlsRefusedError):
                self._counters.tls_refused_total += 1
            event = LogEvent("cannot connect", **self._facts, error=str(error) or reason)
            self._log.report(self.name, reason, event)
            raise
        self._failures = 0
        self.has_tried = True
        self.refusal = ""
        link, remote = dialled
        self.socket_link = link
        version = common_version(self._hello, remote)
        facts = self._facts
        logger.info(LogEvent("connected", **facts, address=link.peer_host, version=version))
        link.on_frame = self._received
        self._liveness = Liveness(link, self._limits.idle_seconds, self._loop)
        self._on_hello(remote)
        self._on_up(self)
        return link

    def _received(self, payload: bytes) -> None:
        """Ignore a keepalive. The peer sends nothing else on this connection."""
        if payload != KEEPALIVE and self.socket_link is not None:
            self.socket_link.abort(HandshakeError("the peer sent data after its answer"))

    def _lost(self, link: SocketLink) -> None:
        """Report the link down."""
        if self._liveness is not None:
            self._liveness.stop()
        if isinstance(link.error, IdleError):
            self._counters.connections_idle_total += 1
        logger.info(LogEvent("connection lost", **self._facts, reason=link.error or "closed"))
        self._on_down(self)
        self.socket_link = None
