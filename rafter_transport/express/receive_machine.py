"""The receiving side of one transfer, as a state machine without I/O.

Its driver, `ReceiveTransfer`, passes in the sender's messages and the time, does the `task`, and
reports when it is done, until there is an `outcome`. Each of these calls may return a message to
send.
"""

from enum import Enum

from rafter_transport.express.limits import ExpressLimits
from rafter_transport.express.messages import (
    CHECKSUM,
    OK,
    Accept,
    Ack,
    Cancel,
    Chunk,
    Done,
    ExpressError,
    Message,
    Offer,
    Refuse,
    has_valid_checksum,
    printable,
)
from rafter_transport.express.send_machine import Ending, TransferEnd

_WRITES_PER_WINDOW = 4


class SinkTask(Enum):
    """What the driver must do next with its sink."""

    NOTHING = 0
    BEGIN = 1
    WRITE = 2
    FINISH = 3


class _State(Enum):
    WAITING = 1
    OPENING = 2
    RECEIVING = 3
    ENDED = 4


class ReceiveMachine:
    """One incoming transfer: receives the offer, opens a sink, then writes the chunks.

    `offer` is None until it has come. `written` is the number of chunks that the sink has,
    `resumed_at` how many of them it had at the beginning. `is_damaged`: a chunk arrived damaged;
    the chunks that were written before it are valid. `outcome` is set once and stays.
    """

    __slots__ = ("_chunk_bytes", "_is_working", "_limits", "_node", "_peer",
                 "_queue", "_quiet_since_seconds", "_received", "_state", "_window_chunks",
                 "is_damaged", "offer", "outcome", "resumed_at", "written")  # fmt: skip

    def __init__(self, node: int, peer: int, limits: ExpressLimits, now_seconds: float) -> None:
        """Receive on `node`, this one, from `peer`, the node that the handshake has verified."""
        self.offer: Offer | None = None
        self.outcome: TransferEnd | None = None
        self.is_damaged = False
        self.written = 0
        self.resumed_at = 0
        self._node = node
        self._peer = peer
        self._limits = limits
        self._quiet_since_seconds = now_seconds
        self._state = _State.WAITING
        self._queue: list[Chunk] = []
        self._received = 0
        self._window_chunks = 1
        self._chunk_bytes = 0
        self._is_working = False

    @property
    def task(self) -> SinkTask:
        """The next task; NOTHING while the previous one is still running."""
        if self._is_working:
            return SinkTask.NOTHING
        if self._state is _State.OPENING:
            return SinkTask.BEGIN
        if self._state is not _State.RECEIVING:
            return SinkTask.NOTHING
        if self._queue:
            return SinkTask.WRITE
        assert self.offer is not None
        return SinkTask.FINISH if self.written == self.offer.chunk_count else SinkTask.NOTHING

    @property
    def deadline_seconds(self) -> float | None:
        """When to call `expire`; None while the sender waits for this side."""
        if self._state is _State.ENDED or self._is_working or self.task is not SinkTask.NOTHING:
            return None
        return self._quiet_since_seconds + self._limits.progress_seconds

    def receive(self, message: Message, now_seconds: float) -> Message | None:
        """Process a message of the sender; return the answer, if there is one.

        Raises ExpressError if it breaks the protocol. After the end messages are ignored.
        """
        if self._state is _State.ENDED:
            return None
        if self.offer is not None and message.transfer != self.offer.transfer:
            raise ExpressError("a message of another transfer")
        if isinstance(message, Offer) and self._state is _State.WAITING:
            return self._take_offer(message)
        if isinstance(message, Chunk) and self._state is _State.RECEIVING:
            self._quiet_since_seconds = now_seconds
            return self._take_chunk(message)
        if isinstance(message, Cancel) and self.offer is not None:
            self._end(Ending.CANCELLED, f"by the sender: {message.text}")
            return None
        raise ExpressError(f"{type(message).__name__} came out of turn")

    def begin(self) -> Offer:
        """Record that the task BEGIN runs; return the offer to open a sink for."""
        assert self.task is SinkTask.BEGIN
        assert self.offer is not None
        self._is_working = True
        return self.offer

    def begun(
        self, next_chunk: int, chunk_count: int, chunk_bytes: int, now_seconds: float
    ) -> Message | None:
        """Record that the sink is open; the parameters are the fields of its `SinkState`.

        Returns the message to send, None after the end.
        """
        self._is_working = False
        if self._state is _State.ENDED:
            return None
        assert self.offer is not None
        assert 0 <= next_chunk <= chunk_count
        if chunk_count != self.offer.chunk_count:
            return self.refuse(
                "manifest",
                f"{self.offer.chunk_count} chunks are offered, the manifest has {chunk_count}",
            )
        if chunk_bytes > self._limits.chunk_bytes_max:
            return self.refuse(
                "chunk-bytes",
                f"chunks of {chunk_bytes} bytes, at most {self._limits.chunk_bytes_max} are taken",
            )
        self._chunk_bytes = chunk_bytes
        self._window_chunks = self._limits.window_chunks(chunk_bytes)
        self.written = self.resumed_at = self._received = next_chunk
        self._quiet_since_seconds = now_seconds
        self._state = _State.RECEIVING
        return Accept(self.offer.transfer, next_chunk, self._window_chunks)

    def refuse(self, code: str, text: str) -> Message | None:
        """Refuse the offer; return the message to send, None after the end."""
        self._is_working = False
        if self._state is _State.ENDED:
            return None
        assert self.offer is not None
        self._end(Ending.REFUSED, text)
        return Refuse(self.offer.transfer, code, printable(text))

    def take(self) -> list[Chunk]:
        """Record that the task WRITE runs; return its chunks, in order, at most a quarter window.

        A thread that writes many chunks in a row releases the interpreter lock only for moments,
        and the event loop may not get it. Between two tasks the loop does.
        """
        assert self.task is SinkTask.WRITE
        self._is_working = True
        count = max(1, self._window_chunks // _WRITES_PER_WINDOW)
        taken, self._queue = self._queue[:count], self._queue[count:]
        return taken

    def wrote(self, count: int, now_seconds: float) -> Message | None:
        """Record that `count` chunks are written; return the ACK, None after the end."""
        self._is_working = False
        if self._state is _State.ENDED:
            return None
        assert self.offer is not None
        self.written += count
        self._quiet_since_seconds = now_seconds
        return Ack(self.offer.transfer, self.written)

    def finish(self) -> None:
        """Record that the task FINISH runs."""
        assert self.task is SinkTask.FINISH
        self._is_working = True

    def finished(self) -> Message | None:
        """Record that the snapshot is durable and in use; return the DONE, None after the end."""
        self._is_working = False
        if self._state is _State.ENDED:
            return None
        assert self.offer is not None
        self._end(Ending.FINISHED, "")
        return Done(self.offer.transfer, OK, "")

    def fail(self, code: str, text: str, ending: Ending = Ending.FAILED) -> Message | None:
        """End the transfer: this side cannot continue.

        Returns the message to send, None after the end or before an offer.
        """
        self._is_working = False
        if self._state is _State.ENDED:
            return None
        was_opening = self._state is _State.OPENING
        self._end(ending, text)
        if self.offer is None:
            return None
        kind = Refuse if was_opening else Done
        return kind(self.offer.transfer, code, printable(text))

    def expire(self, now_seconds: float) -> Message | None:
        """End the transfer if its deadline has passed; return the message to send."""
        deadline_seconds = self.deadline_seconds
        if deadline_seconds is None or now_seconds < deadline_seconds:
            return None
        return self.fail("timed-out", "the sender makes no progress", Ending.TIMED_OUT)

    def lose(self, text: str) -> None:
        """End the transfer: the connection is lost, or must be closed."""
        self._end(Ending.PEER_GONE, text)

    def cancel(self, text: str) -> Message | None:
        """End the transfer; return the message for the sender, None if it had ended before."""
        if self._state is _State.ENDED:
            return None
        self._end(Ending.CANCELLED, text)
        return None if self.offer is None else Cancel(self.offer.transfer, printable(text))

    def _take_offer(self, offer: Offer) -> Message | None:
        self.offer = offer
        if offer.sender != self._peer or offer.to != self._node:
            return self.refuse("other-peer", f"from {offer.sender} to {offer.to} on this lane")
        if (
            len(offer.manifest) > self._limits.manifest_bytes_max
            or len(offer.message) > self._limits.message_bytes_max
        ):
            return self.refuse(
                "too-large",
                f"a manifest of {len(offer.manifest)} bytes, a message of {len(offer.message)}",
            )
        self._state = _State.OPENING
        return None

    def _take_chunk(self, chunk: Chunk) -> Message | None:
        assert self.offer is not None
        if chunk.number != self._received or chunk.number >= self.offer.chunk_count:
            raise ExpressError(f"chunk {chunk.number} came, {self._received} is due")
        if chunk.number >= self.written + self._window_chunks:
            raise ExpressError(f"chunk {chunk.number} is beyond the window")
        if len(chunk.data) > self._chunk_bytes:
            raise ExpressError(f"chunk {chunk.number} has {len(chunk.data)} bytes")
        if not has_valid_checksum(chunk):
            return self._reject_damaged(chunk.number)
        self._queue.append(chunk)
        self._received += 1
        return None

    def _reject_damaged(self, number: int) -> Message:
        assert self.offer is not None
        text = f"chunk {number} was damaged in transit"
        self.is_damaged = True
        self._end(Ending.FAILED, text)
        return Done(self.offer.transfer, CHECKSUM, text)

    def _end(self, ending: Ending, text: str) -> None:
        if self.outcome is None:
            self._state = _State.ENDED
            self.outcome = TransferEnd(ending, text)
            self._queue.clear()
