"""Express: sends snapshots of groups to shards of other nodes, and receives them.

Each transfer has a connection of its own on the peer port. So bulk data delays neither raft
messages nor other transfers. Snapshots are read from a `Source` and written to a `Sink`; express
knows neither their content nor the messages that come with them.
"""

import asyncio
import contextlib
import random
from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import NamedTuple

from rafter_transport.dial import Connect, dial
from rafter_transport.express.context import Throttle, TransferContext
from rafter_transport.express.limits import ExpressLimits
from rafter_transport.express.messages import BUSY, NUMBER_MAX, Offer
from rafter_transport.express.receive_transfer import ReceiveTransfer
from rafter_transport.express.send_machine import Ending, TransferEnd
from rafter_transport.express.send_transfer import SendAttempt, SendTransfer
from rafter_transport.express.snapshot_io import Sink, SinkError, Source
from rafter_transport.handshake import NODE_ID_MAX, U64_MAX, Hello, Lane
from rafter_transport.limits import Limits
from rafter_transport.link import SocketLink
from rafter_transport.registry import Registry
from rafter_transport.tls import PeerTls

_CONNECTIONS_PER_RECEIVE = 4

OnSent = Callable[[int, int, TransferEnd], None]
OnReceived = Callable[[int, int, bytes], None]
OpenSink = Callable[[int, bytes], Sink]


class Transfer(NamedTuple):
    """The progress of one transfer: the receiver has `chunks` of `chunk_count`."""

    group: int
    node: int
    is_sent: bool
    chunks: int
    chunk_count: int


@dataclass(eq=False, repr=False, kw_only=True)
class Express:
    """Sends and receives snapshots for one shard. Every method is called on `loop`, its shard's.

    `open_sink(group, manifest)` returns the sink for an offer, or raises SinkError to refuse it,
    for example if the group is not of this shard. `on_received(group, node, message)` is called
    when a snapshot of `node` is verified, durable and in use; it is called again if the sender did
    not get the answer and repeats the transfer. `on_sent(group, node, outcome)` is called exactly
    once for each `send` that returned True. Neither is called from within `send`.

    `tls` is for dialled connections; accepted connections come from the listener, to which the
    caller gives `open_lane` for Lane.EXPRESS. Invalid limits raise ValueError.
    """

    hello: Hello
    registry: Registry
    limits: ExpressLimits
    link_limits: Limits
    open_sink: OpenSink
    on_sent: OnSent
    on_received: OnReceived
    loop: asyncio.AbstractEventLoop
    generator: random.Random = field(default_factory=random.Random)
    tls: PeerTls | None = None
    connect: Connect | None = None
    throttle: Throttle | None = None
    """Replaces the fixed rate. It must allow at least `limits.bytes_per_second`."""

    def __post_init__(self) -> None:
        self._context = TransferContext(self.hello.node_id, self.limits, self.loop)
        if self.throttle is not None:
            self._context.throttle = self.throttle
        self.counters = self._context.counters
        self._sends: dict[tuple[int, int], SendTransfer] = {}
        self._waiting: deque[SendTransfer] = deque()
        self._running: set[SendTransfer] = set()
        self._accepted: set[ReceiveTransfer] = set()
        self._receives: dict[int, ReceiveTransfer] = {}
        self._links: set[SocketLink] = set()
        self._is_closed = False

    def send(self, node: int, shard: int, group: int, message: bytes, source: Source) -> bool:
        """Send the snapshot `source` of `group` to another node's shard, announced by `message`.

        If it returns True, express closes the source and calls `on_sent`. If it returns False,
        nothing happens and the caller still owns the source: this group has a transfer to this node
        already, `waiting_max` transfers wait, the message or a chunk is too long, or express is
        closed.
        """
        limits = self.limits
        if (
            self._is_closed
            or (group, node) in self._sends
            or len(message) > limits.message_bytes_max
            or source.chunk_bytes > limits.chunk_bytes_max
            or (len(self._running) >= limits.sends_max and len(self._waiting) >= limits.waiting_max)
        ):
            return False
        if node == self.hello.node_id or not 1 <= node <= NODE_ID_MAX:
            raise ValueError(f"node {node} is not another node")
        if not 0 <= group <= NUMBER_MAX:
            raise ValueError(f"group {group} is out of range")
        offer = Offer(
            self.generator.randint(0, U64_MAX), group, self.hello.node_id, node,
            source.chunk_count, message, b"",
        )  # fmt: skip
        sending = SendTransfer(
            node, shard, offer, source,
            dial=self._dial, context=self._context, generator=self.generator,
            on_outcome=self._send_ended, on_released=self._send_released,
        )  # fmt: skip
        self.counters.sends_started_total += 1
        self._sends[sending.key] = sending
        self._waiting.append(sending)
        self._start_waiting()
        return True

    def cancel(self, group: int, node: int) -> bool:
        """End the transfer of a group to a node; `on_sent` is called before this returns.

        After that another `send` for both is possible. The receiver removes its chunks. Returns
        False if there is no such transfer.
        """
        sending = self._sends.get((group, node))
        if sending is None:
            return False
        sending.cancel("by the sender")
        return True

    def cancel_receive(self, group: int) -> bool:
        """End the transfer of a group to this shard, and remove its chunks. It is not retried.

        A snapshot that is being finished at this moment may still come into use; `on_received` is
        not called for it. Returns False if there is no such transfer.
        """
        receiving = self._receives.get(group)
        if receiving is None or receiving.outcome is not None:
            return False
        receiving.cancel("by the receiver")
        return True

    def transfers(self) -> list[Transfer]:
        """Return all transfers that run or wait."""
        found = [
            Transfer(*key, True, sending.chunks, sending.offer.chunk_count)
            for key, sending in self._sends.items()
        ]
        for group, receiving in self._receives.items():
            offer = receiving.machine.offer
            if offer is not None and receiving.outcome is None:
                found.append(
                    Transfer(
                        group, offer.sender, False, receiving.machine.written, offer.chunk_count
                    )
                )
        return found

    def open_lane(self, link: SocketLink, hello: Hello) -> ReceiveTransfer:
        """Accept a connection that a peer has dialled for Lane.EXPRESS. Called by the listener."""
        self._track(link)
        receiving = ReceiveTransfer(link, hello.node_id, owner=self, context=self._context)
        if self._is_closed:
            receiving.drop()
        elif len(self._accepted) >= _CONNECTIONS_PER_RECEIVE * self.limits.receives_max:
            self.counters.lanes_over_limit_total += 1
            receiving.drop()
        else:
            self._accepted.add(receiving)
        return receiving

    async def close(self) -> None:
        """End every transfer. `on_sent` is called for each send, and `on_received` not any more.

        Both sides keep the chunks that are written, so that a later transfer of the same snapshot
        continues there. Waits at most `close_seconds` for calls to the disk. On return no socket is
        open. May be called twice.
        """
        if self._is_closed:
            return
        self._is_closed = True
        for sending in [*self._sends.values()]:
            sending.cancel("express is closing", tells_receiver=False)
        for receiving in [*self._accepted]:
            receiving.drop()
        tasks = self._tasks()
        deadline_seconds = self.loop.time() + self.limits.close_seconds
        while tasks and (left_seconds := deadline_seconds - self.loop.time()) > 0:
            await asyncio.wait(tasks, timeout=left_seconds)
            # A transfer that has ended may have started a task to clean up.
            await asyncio.sleep(0)
            tasks = self._tasks()
        for task in tasks:
            task.cancel()
        if tasks:
            await asyncio.wait(tasks)
        for link in self._links:
            link.abort()
        if self._links:
            lost = [link.lost for link in self._links]
            await asyncio.wait(lost, timeout=self.limits.close_seconds)
        self._context.executor.shutdown(wait=False, cancel_futures=True)

    # Called by the transfers ----------------------------------------------------------------------

    async def claim(self, receiving: ReceiveTransfer) -> Sink:
        """Accept an offer as one of `receives_max`, and return its sink.

        Raises SinkError to refuse the offer.
        """
        offer = receiving.machine.offer
        assert offer is not None
        older = self._receives.get(offer.group)
        if older is None or older.released.done():
            if len(self._receives) >= self.limits.receives_max:
                raise SinkError(BUSY, f"{len(self._receives)} snapshots are being received")
        elif older.peer != receiving.peer and older.outcome is None:
            raise SinkError(BUSY, f"node {older.peer} is sending a snapshot of this group")
        self._receives[offer.group] = receiving
        if older is not None:
            # The sender has a new connection before this side noticed the loss of the old one.
            older.replace()
            await asyncio.shield(older.released)
        return self.open_sink(offer.group, offer.manifest)

    def received(self, offer: Offer) -> None:
        """Report a snapshot that is in use."""
        if not self._is_closed:
            self.on_received(offer.group, offer.sender, offer.message)

    def release(self, receiving: ReceiveTransfer) -> None:
        """Forget a transfer that has ended, and count its ending."""
        self._accepted.discard(receiving)
        offer = receiving.machine.offer
        if offer is None:
            return
        assert receiving.outcome is not None
        self.counters.add(f"receives_{_name(receiving.outcome.ending)}")
        if self._receives.get(offer.group) is receiving:
            del self._receives[offer.group]

    async def _dial(self, node: int, shard: int, attempt: SendAttempt) -> SocketLink:
        link, _ = await dial(
            node,
            shard,
            Lane.EXPRESS,
            hello=self.hello,
            registry=self.registry,
            limits=self.link_limits,
            on_lost=attempt.lost,
            loop=self.loop,
            tls=self.tls,
            connect=self.connect,
        )
        link.on_frame = attempt.received
        link.set_frame_bytes_max(self.limits.frame_bytes_max)
        self._track(link)
        return link

    def _track(self, link: SocketLink) -> None:
        """Remember a connection while it is open."""
        self._links.add(link)
        link.lost.add_done_callback(lambda _: self._links.discard(link))

    def _start_waiting(self) -> None:
        while self._waiting and len(self._running) < self.limits.sends_max:
            sending = self._waiting.popleft()
            self._running.add(sending)
            sending.start()

    def _send_ended(self, sending: SendTransfer, outcome: TransferEnd) -> None:
        """Report the end of a transfer, which may still have to clean up."""
        if self._sends.get(sending.key) is sending:
            del self._sends[sending.key]
        self.counters.add(f"sends_{_name(outcome.ending)}")
        self.on_sent(*sending.key, outcome)

    def _send_released(self, sending: SendTransfer) -> None:
        """Start the next transfer in place of one that is cleaned up."""
        self._running.discard(sending)
        with contextlib.suppress(ValueError):
            self._waiting.remove(sending)
        if not self._is_closed:
            self._start_waiting()

    def _tasks(self) -> "list[asyncio.Task[None]]":
        sendings = [sending.task for sending in self._running]
        works = [receiving.work for receiving in self._accepted]
        return [task for task in (*sendings, *works) if task is not None]


def _name(ending: Ending) -> str:
    return ending.value.replace(" ", "_")
