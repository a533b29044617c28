"""Links to the other shards of the same node: a pair of rings each, or a socketpair.

The supervisor makes the pairs and hands out their ends. One link carries both directions, and needs
no handshake.
"""

import asyncio
import logging
import socket
from collections.abc import Callable
from typing import Final, cast

from rafter_core.log_event import LogEvent
from rafter_transport.counters import Counters
from rafter_transport.framing import FrameError
from rafter_transport.handshake import Hello
from rafter_transport.limits import Limits
from rafter_transport.link import SocketLink
from rafter_transport.open_links import OpenLinks, ShardLink
from rafter_transport.peer_log import PeerLog
from rafter_transport.ring_link import RingLink
from rafter_transport.ring_pair import RingEnd, ShardEnd

logger: Final = logging.getLogger(f"rafter.{__name__}")


class LocalLinks:
    """The links of one shard to its sister shards. Every method is called on `loop`, its shard's.

    `receive(link, node, shard, payload)` is called for each frame. `on_up(node, shard, link)` is
    called when a link can send, and `on_down` with the same values when it is lost or replaced.
    """

    def __init__(
        self,
        *,
        hello: Hello,
        limits: Limits,
        counters: Counters,
        open_links: OpenLinks,
        receive: Callable[[ShardLink, int, int, bytes], None],
        on_up: Callable[[int, int, ShardLink], None],
        on_down: Callable[[int, int, ShardLink], None],
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        self._hello = hello
        self._limits = limits
        self._counters = counters
        self._open_links = open_links
        self._receive = receive
        self._on_up = on_up
        self._on_down = on_down
        self._loop = loop
        self._log = PeerLog(logger)
        self._links: dict[int, ShardLink] = {}
        self._connecting: set[asyncio.Task[None]] = set()
        self._is_closed = False

    def attach(self, shard: int, end: ShardEnd) -> None:
        """Create a link from one end of a pair: see `Exchanger.attach_shard`."""
        if self._is_closed:
            end.close()
            return
        if not 0 <= shard < self._hello.shards or shard == self._hello.shard:
            end.close()
            raise ValueError(f"shard {shard} is not another of this node's {self._hello.shards}")
        older = self._links.pop(shard, None)
        if older is not None:
            self._on_down(self._hello.node_id, shard, older)
            older.abort()
        try:
            link = self._make_link(shard, end)
        except (OSError, FrameError) as error:
            logger.error(LogEvent("cannot connect to shard", peer_shard=shard, error=error))
            return
        self._links[shard] = link
        task = self._open_links.start_task(self._connect(shard, end, link))
        self._connecting.add(task)
        task.add_done_callback(self._connecting.discard)

    async def wait_connected(self) -> None:
        """Wait until each attached end is in use, or has turned out to be of no use."""
        if self._connecting:
            await asyncio.wait(self._connecting)

    def close(self) -> None:
        """Stop accepting ends. `OpenLinks` closes the links themselves."""
        self._is_closed = True
        self._links.clear()

    def _make_link(self, shard: int, end: ShardEnd) -> ShardLink:
        receive, node = self._receive, self._hello.node_id

        def on_frame(payload: bytes) -> None:
            receive(link, node, shard, payload)

        def on_lost(lost: ShardLink) -> None:
            self._lost(shard, lost)

        link: ShardLink
        frame_bytes_max, on_made = self._limits.frame_bytes_max, self._open_links.add
        if isinstance(end, RingEnd):
            link = RingLink(
                end, frame_bytes_max,
                on_made=on_made, on_frame=on_frame, on_lost=on_lost, loop=self._loop,
            )  # fmt: skip
        else:
            link = SocketLink(
                frame_bytes_max,
                on_made=on_made, on_frame=on_frame, on_lost=on_lost, loop=self._loop,
            )  # fmt: skip
        return link

    async def _connect(self, shard: int, end: ShardEnd, link: ShardLink) -> None:
        """Register the end with the event loop, and report the link up."""
        try:
            if isinstance(link, RingLink):
                link.start()
            elif isinstance(end, socket.socket):
                end.setblocking(False)
                protocol = cast("asyncio.Protocol", link)
                await self._loop.connect_accepted_socket(lambda: protocol, end)
        except OSError as error:
            end.close()
            logger.error(LogEvent("cannot connect to shard", peer_shard=shard, error=error))
            if self._links.get(shard) is link:
                del self._links[shard]
            return
        if self._links.get(shard) is not link or self._is_closed:
            link.abort()
        elif not link.is_closing:
            self._on_up(self._hello.node_id, shard, link)

    def _lost(self, shard: int, link: ShardLink) -> None:
        self._open_links.discard(link)
        if isinstance(link.error, FrameError):
            self._counters.bad_frames_total += 1
            event = LogEvent("bad frame", peer_shard=shard, error=link.error)
            self._log.report(f"shard {shard}", "frame", event)
        if self._links.get(shard) is link:
            del self._links[shard]
            self._on_down(self._hello.node_id, shard, link)
