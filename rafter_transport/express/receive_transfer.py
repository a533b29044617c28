"""Receives one snapshot: connects `ReceiveMachine` with a connection, a sink and the clock."""

import asyncio
from collections.abc import Coroutine
from typing import Any, Protocol

from rafter_core.log_event import LogEvent
from rafter_transport.express.context import TransferContext
from rafter_transport.express.messages import Chunk, ExpressError, Message, Offer, decode, encode
from rafter_transport.express.receive_machine import ReceiveMachine, SinkTask
from rafter_transport.express.send_machine import Ending, TransferEnd
from rafter_transport.express.snapshot_io import Sink, SinkError
from rafter_transport.link import SocketLink

_RESUMABLE = frozenset({Ending.PEER_GONE, Ending.TIMED_OUT})


class TransferOwner(Protocol):
    """The owner of all receiving transfers: `Express`."""

    async def claim(self, receiving: "ReceiveTransfer") -> Sink:
        """Accept an offer as one of `receives_max`, and return its sink.

        Raises SinkError to refuse the offer.
        """

    def received(self, offer: Offer) -> None:
        """Report that the offered snapshot is verified, durable and in use."""

    def release(self, receiving: "ReceiveTransfer") -> None:
        """Forget a transfer that has ended, when nothing of it runs any more."""


class ReceiveTransfer:
    """One transfer on one accepted connection.

    `released` is done when the sink is not used any more. An error of the sender ends this transfer
    and no other.
    """

    def __init__(
        self, link: SocketLink, peer: int, *, owner: TransferOwner, context: TransferContext
    ) -> None:
        self.link = link
        self.peer = peer
        self.released: asyncio.Future[None] = context.loop.create_future()
        self.machine = ReceiveMachine(context.node, peer, context.limits, context.loop.time())
        self._owner = owner
        self._context = context
        self._sink: Sink | None = None
        self._has_failed = False
        self._work: asyncio.Task[None] | None = None
        self._timer: asyncio.TimerHandle | None = None
        self._linger: asyncio.TimerHandle | None = None
        self._pump()

    @property
    def frame_bytes_max(self) -> int:
        """The longest frame that this connection accepts."""
        return self._context.limits.frame_bytes_max

    @property
    def work(self) -> "asyncio.Task[None] | None":
        """The task that uses the sink now, None if there is none."""
        return self._work

    @property
    def outcome(self) -> TransferEnd | None:
        """How the transfer has ended; None before."""
        return self.machine.outcome

    def received(self, payload: bytes) -> None:
        context = self._context
        try:
            message = decode(payload)
            answer = self.machine.receive(message, context.loop.time())
        except ExpressError as error:
            context.counters.bad_messages_total += 1
            event = LogEvent("bad message in a transfer", peer=self.peer, error=error)
            context.log.report(f"node {self.peer}", "express", event)
            self.machine.lose(f"the sender breaks the protocol: {error}")
            self.link.abort(error)
        else:
            if isinstance(message, Chunk) and self.machine.outcome is None:
                context.counters.chunks_received_total += 1
                context.counters.bytes_received_total += len(message.data)
            self._send(answer)
        self._pump()

    def lost(self, link: SocketLink) -> None:
        self.machine.lose(str(link.error or "the connection was closed"))
        if self._linger is not None:
            self._linger.cancel()
        self._pump()

    def replace(self) -> None:
        """End the transfer: the sender has a newer connection. Written chunks are kept."""
        self._send(self.machine.fail("replaced", "a newer offer came", Ending.PEER_GONE))
        self._pump()

    def cancel(self, text: str) -> None:
        """End the transfer and remove its chunks."""
        self._send(self.machine.cancel(text))
        self._pump()

    def drop(self) -> None:
        """End the transfer without a message, and keep its chunks: express is closing."""
        self.machine.lose("express is closing")
        self.link.abort()
        self._pump()

    def _pump(self) -> None:
        """Start the next task, if there is one, and set the timer for the next call."""
        loop = self._context.loop
        machine = self.machine
        self._send(machine.expire(loop.time()))
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if machine.outcome is not None:
            self._release_sink(machine.outcome)
            return
        # The machine learns that a task is done just before the coroutine of the task returns.
        task = machine.task if self._work is None else SinkTask.NOTHING
        if task is SinkTask.BEGIN:
            machine.begin()
            self._start(self._begin())
        elif task is SinkTask.WRITE:
            self._start(self._write(machine.take()))
        elif task is SinkTask.FINISH:
            machine.finish()
            self._start(self._finish())
        deadline_seconds = machine.deadline_seconds
        if deadline_seconds is not None:
            self._timer = loop.call_at(deadline_seconds, self._pump)

    def _start(self, work: Coroutine[Any, Any, None]) -> None:
        assert self._work is None
        self._work = self._context.loop.create_task(work)
        self._work.add_done_callback(self._work_done)

    def _work_done(self, work: "asyncio.Task[None]") -> None:
        self._work = None
        error = None if work.cancelled() else work.exception()
        if error is not None:
            self._has_failed = True
            self._context.report_error("receiving a snapshot failed", error)
            self._send(self.machine.fail("internal", "internal error of the receiver"))
        elif work.cancelled():
            # A thread may still use the sink: the sink is left as after the death of the process.
            self._sink = None
            self.machine.lose("express is closing")
        self._pump()

    async def _begin(self) -> None:
        counters = self._context.counters
        counters.receives_started_total += 1
        if self.machine.outcome is not None:
            # Ended before this task ran: no older transfer must make space for this one.
            return
        try:
            sink = await self._owner.claim(self)
            if self.machine.outcome is not None:
                return
            self._sink = sink
            opened = await sink.begin(self._context.run)
        except SinkError as error:
            self._send(self.machine.refuse(error.code, str(error)))
            return
        if opened.next_chunk:
            counters.receives_resumed_total += 1
        self._send(self.machine.begun(*opened, self._context.loop.time()))

    async def _write(self, chunks: list[Chunk]) -> None:
        sink = self._sink
        assert sink is not None

        def write() -> None:
            for chunk in chunks:
                sink.write_chunk(chunk.number, chunk.data)

        try:
            await self._context.run(write)
        except SinkError as error:
            self._fail(error)
        else:
            self._send(self.machine.wrote(len(chunks), self._context.loop.time()))

    async def _finish(self) -> None:
        assert self._sink is not None
        assert self.machine.offer is not None
        try:
            await self._sink.finish(self._context.run)
        except SinkError as error:
            self._fail(error)
            return
        self._sink = None
        outcome = self.machine.outcome
        # The snapshot is in use even if the sender is gone, and raft must learn of it.
        if outcome is None or outcome.ending is not Ending.CANCELLED:
            self._owner.received(self.machine.offer)
        self._send(self.machine.finished())

    def _fail(self, error: SinkError) -> None:
        self._has_failed = True
        self._send(self.machine.fail(error.code, str(error)))

    def _send(self, message: Message | None) -> None:
        if message is not None:
            self.link.send(encode(message))

    def _release_sink(self, outcome: TransferEnd) -> None:
        """Release the sink once nothing uses it, and then the connection."""
        if self._work is not None or self.released.done():
            return
        sink, self._sink = self._sink, None
        if sink is not None and self._is_resumable(outcome):
            sink.suspend()
        elif sink is not None:
            self._start(sink.abort(self._context.run))
            return
        self.released.set_result(None)
        self._owner.release(self)
        if not self.link.is_closing:
            # The sender closes first. If this side did, with chunks unread, TCP would reset the
            # connection, and our last message might be lost.
            self._linger = self._context.loop.call_later(
                self._context.limits.linger_seconds, self.link.abort
            )

    def _is_resumable(self, outcome: TransferEnd) -> bool:
        """Whether another connection may continue with the written chunks."""
        if self._has_failed:
            return False
        return outcome.ending in _RESUMABLE or self.machine.is_damaged
