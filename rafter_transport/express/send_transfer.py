"""Sends one snapshot: connects `SendMachine` with a connection, a source and the clock.

A snapshot is a *manifest* and numbered *chunks*, which a `Source` reads from disk on a thread.
There are three layers:

- `SendTransfer` is a task that makes *attempts* until one succeeds, each on a new connection.
- `SendAttempt` does the I/O of one attempt. Every event leads to `_pump`: a message, a finished
  read, a timer or a lost connection.
- `SendMachine` (`send_machine.py`) has the protocol. The sender *offers* the snapshot. The receiver
  accepts it from the first chunk that it lacks, acknowledges the chunks, and says when it is done.

A chunk is sent once it has been read, the *window* of unacknowledged chunks has room, and the
*throttle*, which is shared with other transfers, allows it. At most two chunks are read ahead.

Invariants:

- A transfer has exactly one outcome, and is released exactly once after it, however its task ends.
- A thread cannot be cancelled. So at most one read of the source is in progress, an attempt is over
  only when that has returned, and the source is never closed under it. If the disk does not answer,
  the transfer fails and is released, and the source is closed when the read returns.
- An attempt that gets further than all before it resets the backoff. So a large snapshot arrives
  over a link that breaks any number of times, as long as it makes progress.

Example: a snapshot has 100 chunks. The connection breaks when 45 are sent, 40 are acknowledged, and
the receiver has written 42. The attempt ends as PEER_GONE, which is retried. After a short delay,
the next attempt makes the same offer, the receiver accepts it from chunk 42, and only the remaining
58 are read and sent.
"""

import asyncio
import random
from collections import deque
from collections.abc import Awaitable, Callable
from dataclasses import KW_ONLY, dataclass

from rafter_core.log_event import LogEvent
from rafter_transport.backoff import Backoff
from rafter_transport.dial import FAILURES
from rafter_transport.express.context import TransferContext
from rafter_transport.express.messages import (
    Cancel,
    ExpressError,
    Offer,
    decode,
    encode,
    make_chunk,
    printable,
)
from rafter_transport.express.send_machine import Ending, SendMachine, TransferEnd
from rafter_transport.express.snapshot_io import Source, SourceError
from rafter_transport.link import SocketLink

_READ_AHEAD_CHUNKS = 2

Dial = Callable[[int, int, "SendAttempt"], Awaitable[SocketLink]]


class SendAttempt:
    """One attempt on one connection. Chunks are read ahead while others are in flight.

    Everything happens in callbacks of the loop; there is no task. `done` gets the outcome once no
    read of the source runs any more.
    """

    def __init__(self, offer: Offer, source: Source, context: TransferContext) -> None:
        self._offer = offer
        self._source = source
        self._context = context
        limits = context.limits
        self.machine = SendMachine(
            offer,
            window_chunks=limits.window_chunks(source.chunk_bytes),
            progress_seconds=limits.progress_seconds,
            finish_seconds=limits.finish_seconds,
            now_seconds=context.loop.time(),
        )
        self.done: asyncio.Future[TransferEnd] = context.loop.create_future()
        self.reading: asyncio.Future[bytes] | None = None
        self._link: SocketLink | None = None
        self._read_chunks: deque[bytes] = deque()
        self._due_seconds: float | None = None  # when the throttle lets the next chunk go
        self._has_sent_cancel = False
        self._timer: asyncio.TimerHandle | None = None

    def begin(self, link: SocketLink) -> None:
        """Offer the snapshot on a connection that has just been made."""
        self._link = link
        if self.machine.outcome is None:
            link.send(encode(self._offer))
        self._pump()

    def received(self, payload: bytes) -> None:
        machine = self.machine
        try:
            machine.receive(decode(payload), self._context.loop.time())
        except ExpressError as error:
            self._context.counters.bad_messages_total += 1
            machine.fail(f"the receiver breaks the protocol: {error}", is_retried=True)
        self._pump()

    def lost(self, link: SocketLink) -> None:
        self.machine.lose(str(link.error or "the connection was closed"))
        self._pump()

    def cancel(self, text: str, *, tells_receiver: bool) -> None:
        """End the attempt. With `tells_receiver` the receiver removes its chunks."""
        message = self.machine.cancel(printable(text))
        if message is not None and tells_receiver:
            self._send_cancel(message)
        self._pump()

    def _pump(self) -> None:
        """Read and send as much as possible, and schedule the next call."""
        loop = self._context.loop
        machine = self.machine
        now_seconds = loop.time()
        machine.expire(now_seconds)
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None
        if machine.outcome is not None:
            self._end(machine.outcome)
            return
        self._read_ahead()
        self._send_ready(now_seconds)
        wake_seconds = machine.deadline_seconds
        if self._due_seconds is not None:
            wake_seconds = min(wake_seconds or self._due_seconds, self._due_seconds)
        if wake_seconds is not None:
            self._timer = loop.call_at(wake_seconds, self._pump)

    def _read_ahead(self) -> None:
        number = self.machine.next_to_read
        if (
            number is None
            or self.reading is not None
            or len(self._read_chunks) >= _READ_AHEAD_CHUNKS
        ):
            return
        number += len(self._read_chunks)
        if number < self._offer.chunk_count:
            self.reading = self._context.run(lambda: self._source.read_chunk(number))
            self.reading.add_done_callback(self._read_done)

    def _read_done(self, reading: "asyncio.Future[bytes]") -> None:
        self.reading = None
        error = None if reading.cancelled() else reading.exception()
        if reading.cancelled():
            self.machine.fail("express is closing")
        elif error is None:
            self._read_chunks.append(reading.result())
        elif self.machine.outcome is None:
            if not isinstance(error, SourceError):
                self._context.report_error("reading a snapshot failed", error)
            self._send_cancel(Cancel(self._offer.transfer, "the sender cannot read its snapshot"))
            self.machine.fail(f"cannot read: {error}")
        self._pump()

    def _send_ready(self, now_seconds: float) -> None:
        """Send the chunks that were read, as far as window and throttle allow."""
        context = self._context
        machine = self.machine
        assert self._link is not None
        while self._read_chunks and (number := machine.next_to_send) is not None:
            if self._due_seconds is None:
                delay_seconds = context.throttle.reserve(len(self._read_chunks[0]), now_seconds)
                self._due_seconds = now_seconds + delay_seconds
            if now_seconds < self._due_seconds:
                return
            self._due_seconds = None
            data = self._read_chunks.popleft()
            self._link.send(encode(make_chunk(self._offer.transfer, number, data)))
            machine.sent(number, now_seconds)
            context.counters.chunks_sent_total += 1
            context.counters.bytes_sent_total += len(data)
            self._read_ahead()

    def _send_cancel(self, message: Cancel) -> None:
        if self._link is not None:
            self._link.send(encode(message))
            self._has_sent_cancel = True

    def _end(self, outcome: TransferEnd) -> None:
        self._read_chunks.clear()
        if self._link is not None and not self._link.is_closing:
            # A cancel message must still leave; without one, unsent chunks are of no use.
            if self._has_sent_cancel:
                self._link.close()
            else:
                self._link.abort()
        if self.reading is None and not self.done.done():
            self.done.set_result(outcome)


@dataclass(eq=False, repr=False)
class SendTransfer:
    """One transfer, of one attempt or more.

    `on_outcome(self, outcome)` is called once; `cancel` calls it before it returns. Then
    `on_released(self)` is called once, when nothing of the transfer runs any more: another transfer
    may start in its place. The source is closed by then, unless a thread still reads it.
    """

    node: int
    shard: int
    offer: Offer
    source: Source
    _: KW_ONLY
    dial: Dial
    context: TransferContext
    generator: random.Random
    on_outcome: Callable[["SendTransfer", TransferEnd], None]
    on_released: Callable[["SendTransfer"], None]

    def __post_init__(self) -> None:
        self.outcome: TransferEnd | None = None
        self.acknowledged = 0
        self.task: asyncio.Task[None] | None = None
        limits = self.context.limits
        self._attempt: SendAttempt | None = None
        self._reading: asyncio.Future[bytes] | None = None
        self._backoff = Backoff(
            limits.retry_base_seconds, limits.retry_factor, limits.retry_cap_seconds,
            limits.tries_max, self.generator,
        )  # fmt: skip

    @property
    def key(self) -> tuple[int, int]:
        """The group and the node, which have at most one transfer."""
        return self.offer.group, self.node

    @property
    def chunks(self) -> int:
        """How many chunks the receiver has acknowledged."""
        current = 0 if self._attempt is None else self._attempt.machine.acknowledged
        return max(self.acknowledged, current)

    def start(self) -> None:
        """Begin the first attempt."""
        self.task = self.context.loop.create_task(self._run())
        self.task.add_done_callback(self._task_done)

    def cancel(self, text: str, *, tells_receiver: bool = True) -> None:
        """End the transfer. Without `tells_receiver` the receiver keeps its chunks."""
        self._set_outcome(TransferEnd(Ending.CANCELLED, text))
        if self._attempt is not None:
            self._attempt.cancel(text, tells_receiver=tells_receiver)
        elif self.task is None:
            self.source.close()
            self.on_released(self)
        elif self._reading is None:
            # The task dials, or waits for the next attempt.
            self.task.cancel()

    async def _run(self) -> None:
        """Make attempts until one succeeds, another would be useless, or there were too many."""
        outcome = await self._prepare()
        while outcome is None:
            outcome = await self._run_attempt()
            if not outcome.is_retried or self.outcome is not None:
                break
            delay_seconds = self._backoff.next_delay()
            if delay_seconds is None:
                break
            self.context.counters.sends_retried_total += 1
            outcome = None
            await asyncio.sleep(delay_seconds)
        self._set_outcome(outcome)

    async def _prepare(self) -> TransferEnd | None:
        """Read the manifest and complete the offer; return the outcome if that fails."""
        if self.outcome is not None:
            return self.outcome
        context = self.context
        self._reading = context.run(self.source.read_manifest)
        try:
            # Shielded: if this task is cancelled, `_reading` still tells when the thread is done.
            manifest = await asyncio.shield(self._reading)
        except SourceError as error:
            self._reading = None
            return TransferEnd(Ending.FAILED, f"cannot read: {error}")
        self._reading = None
        if self.outcome is not None:
            return self.outcome
        limit = context.limits.manifest_bytes_max
        if len(manifest) > limit:
            return TransferEnd(
                Ending.FAILED, f"the manifest has {len(manifest)} bytes, the limit is {limit}"
            )
        self.offer = self.offer._replace(manifest=manifest)
        return None

    async def _run_attempt(self) -> TransferEnd:
        """Make one attempt on a new connection."""
        attempt = SendAttempt(self.offer, self.source, self.context)
        try:
            link = await self.dial(self.node, self.shard, attempt)
        except FAILURES as error:
            self.context.counters.connect_failures_total += 1
            name = f"node {self.node} shard {self.shard}"
            reason = type(error).__name__
            event = LogEvent(
                "cannot connect for a transfer",
                peer=self.node, peer_shard=self.shard, error=str(error) or reason,
            )  # fmt: skip
            self.context.log.report(name, reason, event)
            return TransferEnd(Ending.PEER_GONE, str(error) or reason, is_retried=True)
        except (LookupError, ValueError) as error:
            return TransferEnd(Ending.FAILED, str(error))
        self._attempt = attempt
        attempt.begin(link)
        try:
            outcome = await self._outcome_of(attempt)
        finally:
            self._attempt = None
            self._reading = attempt.reading
            if not link.is_closing:
                link.abort()
        machine = attempt.machine
        if machine.resumed_at:
            self.context.counters.sends_resumed_total += 1
        if machine.acknowledged > self.acknowledged:
            self.acknowledged = machine.acknowledged
            self._backoff.reset()
        return outcome

    async def _outcome_of(self, attempt: SendAttempt) -> TransferEnd:
        """Wait for the end of an attempt, but not for a disk that does not answer."""
        limits = self.context.limits
        while not attempt.done.done():
            await asyncio.wait((attempt.done,), timeout=limits.progress_seconds)
            outcome = attempt.machine.outcome
            if outcome is not None and not attempt.done.done():
                await asyncio.wait((attempt.done,), timeout=limits.progress_seconds)
                if not attempt.done.done():
                    return TransferEnd(Ending.FAILED, "the disk of the sender does not answer")
        return attempt.done.result()

    def _set_outcome(self, outcome: TransferEnd) -> None:
        if self.outcome is None:
            self.outcome = outcome
            self.on_outcome(self, outcome)

    def _task_done(self, task: "asyncio.Task[None]") -> None:
        """Release everything, however the task has ended."""
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self.context.report_error("a transfer failed", error)
        self._set_outcome(
            TransferEnd(Ending.FAILED, "internal error" if error else "express is closing")
        )
        if self._reading is None:
            self.source.close()
        else:
            # A thread still reads the source: close it afterwards.
            self._reading.add_done_callback(lambda _: self.source.close())
        self.on_released(self)
