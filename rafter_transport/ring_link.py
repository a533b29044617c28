"""The link between two shards of one node, over a pair of rings in shared memory."""

from __future__ import annotations

import asyncio
import contextlib
import os
import time
from collections import deque
from collections.abc import Callable
from typing import Final

from rafter_transport.framing import FrameError
from rafter_transport.link import drop_traceback, ignore
from rafter_transport.ring_pair import MappedRings, RingEnd

FRAMES_PER_POP: Final = 256
"""How many frames are taken from the ring at once; the last bundle may exceed it."""
RING_TURN_SECONDS: Final = 0.001
"""How long a link delivers or sends frames before other callbacks of the loop run."""
SPACE_CHECK_SECONDS: Final = 0.01
"""How often a blocked link checks for space, in case a wake-up was lost."""
FRAME_OVERHEAD_BYTES: Final = 8
"""Added to the bytes of each waiting frame, so that empty frames count towards limits too."""


class RingLink:
    """A Link over one end of a pair of rings. Every method is called on `loop`, its shard's.

    It behaves like a SocketLink over a socketpair. `on_made(link)` is called when the link can
    send, `on_frame(payload)` for each frame in order, and `on_lost(link)` exactly once, in a later
    loop iteration, when everything is unmapped and closed; then `error` is the reason (None: closed
    in order, or the other process has ended). Frames that the other side has sent before its end
    are delivered first. No frame is delivered after `close` or `abort`. An exception of `on_frame`
    goes to the loop's exception handler, and the link is lost.

    The first frame that is sent in a loop iteration is pushed at once. The frames after it are
    pushed together at the end of the iteration.

    While frames come, the link polls the ring once in each loop iteration. After an iteration
    without frames it sleeps on its eventfd. It delivers for RING_TURN_SECONDS at a time, and at
    least one frame. Frames that do not fit the ring wait here; the sender checks `pending_bytes`
    to limit them.
    """

    __slots__ = (
        "_end",
        "_is_closing",
        "_is_peer_gone",
        "_is_released",
        "_is_turn_due",
        "_is_wake_due",
        "_loop",
        "_on_lost",
        "_on_made",
        "_queued",
        "_queued_bytes",
        "_rings",
        "_space_timer",
        "_undelivered",
        "error",
        "lost",
        "on_frame",
    )  # fmt: skip

    def __init__(
        self,
        end: RingEnd,
        frame_bytes_max: int,
        *,
        on_frame: Callable[[bytes], None],
        on_lost: Callable[[RingLink], None],
        on_made: Callable[[RingLink], None] | None = None,
        loop: asyncio.AbstractEventLoop,
    ) -> None:
        """Map the rings and take ownership of `end`, which is closed if this fails.

        Raises the errors of `RingEnd.map`.
        """
        try:
            self._rings: MappedRings = end.map(frame_bytes_max)
        except BaseException:
            end.close()
            raise
        self.on_frame = on_frame
        self.error: Exception | None = None
        self.lost: asyncio.Future[None] = loop.create_future()
        self._end = end
        self._loop = loop
        self._on_made = on_made
        self._on_lost = on_lost
        self._queued: deque[bytes] = deque()
        self._queued_bytes = 0
        self._undelivered: deque[bytes] = deque()
        self._space_timer: asyncio.TimerHandle | None = None
        self._is_wake_due = False
        self._is_turn_due = False
        self._is_peer_gone = False
        # True until `start`, as in a SocketLink without a socket.
        self._is_closing = True
        self._is_released = False

    @property
    def is_closing(self) -> bool:
        """Whether frames are neither sent nor delivered; true also before `start`."""
        return self._is_closing

    @property
    def pending_bytes(self) -> int:
        """Bytes of sent frames that are not in the ring yet."""
        if self._is_released:
            return 0
        return self._queued_bytes + self._rings.producer.unsent_bytes

    def start(self) -> None:
        """Begin to send and receive; `on_made` is called before this returns. Call at most once.

        Does nothing on a link that was closed already.
        """
        if self._is_released:
            return
        self._is_closing = False
        self._loop.add_reader(self._end.event_descriptor, self._on_event)
        self._loop.add_reader(self._end.lifeline.fileno(), self._on_lifeline)
        # The other side may have sent frames already.
        self._plan_turn()
        if self._on_made is not None:
            self._on_made(self)

    def send(self, payload: bytes) -> None:
        """Send one frame. Never blocks; on a link that is closing the frame is lost."""
        # The first frame of an iteration is pushed at once. The frames after it wait for the end of
        # the iteration and are pushed as bundles, which is cheaper.
        if self._is_wake_due:
            self._queued.append(payload)
            self._queued_bytes += len(payload) + FRAME_OVERHEAD_BYTES
            return
        if self._is_closing or self._is_peer_gone:
            return
        if self._queued or not self._push(payload):
            self._queued.append(payload)
            self._queued_bytes += len(payload) + FRAME_OVERHEAD_BYTES
        # Waking the other side costs a fence and perhaps a system call: once per iteration.
        if not self._is_released:
            self._is_wake_due = True
            self._loop.call_soon(self._wake_peer)

    def close(self) -> None:
        """Close once everything sent has left. Nothing is received from here on.

        Frames already in the ring are delivered even after this side has closed.
        """
        if self._is_released:
            return
        self._is_closing = True
        self._is_wake_due = False
        self._undelivered.clear()
        if self._is_peer_gone:
            self._release()
        else:
            self._send_waiting()

    def abort(self, error: Exception | None = None) -> None:
        """Close immediately, discarding unsent data. `error` is kept as the reason."""
        if self.error is None:
            self.error = error
        self._release()

    # Called by the loop ---------------------------------------------------------------------------

    def _on_event(self) -> None:
        """Wake up: there are frames to take, or there is space to push."""
        if self._is_released:
            return
        try:  # noqa: SIM105 - `suppress` would cost half as much as the system call
            os.eventfd_read(self._end.event_descriptor)
        except BlockingIOError:
            pass
        if not self._is_turn_due:
            self._turn()

    def _on_lifeline(self) -> None:
        """Handle the end of the other side; nothing is ever sent on the lifeline."""
        if self._is_released:
            return
        with contextlib.suppress(OSError):
            self._end.lifeline.recv(1)
        self._loop.remove_reader(self._end.lifeline.fileno())
        self._is_peer_gone = True
        self._is_wake_due = False
        self._drop_waiting()
        if self._is_closing:
            self._release()
        else:
            self._plan_turn()

    def _plan_turn(self) -> None:
        if not self._is_turn_due and not self._is_released:
            self._is_turn_due = True
            self._loop.call_soon(self._run_planned_turn)

    def _run_planned_turn(self) -> None:
        self._is_turn_due = False
        if not self._is_released:
            self._turn()

    def _turn(self) -> None:
        """Deliver frames and send waiting frames; then poll again, sleep or end."""
        if not self._is_closing:
            consumer = self._rings.consumer
            consumer.end_sleep()
            taken_bytes = consumer.taken_bytes
            if not self._deliver():
                return
            has_worked = consumer.taken_bytes != taken_bytes
            if has_worked or self._undelivered:
                self._plan_turn()
            elif self._is_peer_gone:
                # The lifeline ends after the last store of the other side.
                if consumer.is_empty:
                    self._release()
                    return
                self._plan_turn()
            elif not consumer.prepare_sleep():
                self._plan_turn()
        if self._is_wake_due:
            # Answers to the delivered frames need not wait for the next iteration.
            self._wake_peer()
        elif self._is_waiting:
            self._send_waiting()

    def _deliver(self) -> bool:
        """Deliver frames for RING_TURN_SECONDS at most; return whether the link is still open."""
        undelivered = self._undelivered
        clock = time.perf_counter
        until_seconds = clock() + RING_TURN_SECONDS
        if not undelivered:
            try:
                undelivered.extend(self._rings.consumer.pop_all(FRAMES_PER_POP))
            except FrameError as error:
                self.abort(error)
                return False
        try:
            while undelivered:
                self.on_frame(undelivered.popleft())
                if self._is_closing:
                    return False
                if clock() >= until_seconds:
                    break
        except Exception as failure:  # noqa: BLE001 - as a loop handles errors of a protocol
            self._loop.call_exception_handler(
                {"message": "on_frame of a ring link failed", "exception": failure}
            )
            self.abort(failure)
            return False
        return True

    @property
    def _is_waiting(self) -> bool:
        return bool(self._queued) or self._rings.producer.unsent_bytes > 0

    def _push(self, payload: bytes) -> bool:
        """Push one frame; return False if there is no space. Invalid content ends the link."""
        try:
            return self._rings.producer.push(payload)
        except FrameError as error:
            self.abort(error)
            return True

    def _wake_peer(self) -> None:
        if not self._is_wake_due:
            return
        self._is_wake_due = False
        if self._is_waiting:
            self._send_waiting()
        else:
            self._rings.producer.wake_consumer()

    def _send_waiting(self) -> None:
        """Push waiting frames while there is space, and wake the other side."""
        producer = self._rings.producer
        queued = self._queued
        until_seconds = time.perf_counter() + RING_TURN_SECONDS
        try:
            has_space = producer.advance()
            # The other side may take frames as fast as they are pushed, so the time is limited too.
            while has_space and queued and time.perf_counter() < until_seconds:
                taken = producer.push_some(queued)
                has_space = taken > 0
                self._remove_pushed(taken)
        except FrameError as error:
            self.abort(error)
            return
        producer.wake_consumer()
        if self._is_waiting:
            self._wait_for_space()
        elif self._is_closing:
            self._release()

    def _remove_pushed(self, count: int) -> None:
        """Remove the first queued frames, which are in the ring now."""
        queued = self._queued
        if count == len(queued):
            queued.clear()
            self._queued_bytes = 0
            return
        for _ in range(count):
            self._queued_bytes -= len(queued.popleft()) + FRAME_OVERHEAD_BYTES

    def _wait_for_space(self) -> None:
        """Send the rest when the other side has taken frames, or at the next check for space.

        If sending stopped for its time limit, there may be space still; it goes on after the other
        side has taken some of the frames.
        """
        if not self._rings.producer.prepare_wait():
            self._plan_turn()
        elif self._space_timer is None:
            self._space_timer = self._loop.call_later(SPACE_CHECK_SECONDS, self._check_space)

    def _check_space(self) -> None:
        self._space_timer = None
        if not self._is_released and self._is_waiting:
            self._send_waiting()

    def _drop_waiting(self) -> None:
        """Drop the waiting frames: the other side is gone."""
        self._queued.clear()
        self._queued_bytes = 0
        self._rings.producer.drop_rest()

    def _release(self) -> None:
        """Unmap and close everything, once, and report it to the owner in a later iteration."""
        if self._is_released:
            return
        self._is_released = True
        self._is_closing = True
        self._is_wake_due = False
        self._undelivered.clear()
        self._queued.clear()
        self._queued_bytes = 0
        if self._space_timer is not None:
            self._space_timer.cancel()
        self._loop.remove_reader(self._end.event_descriptor)
        self._loop.remove_reader(self._end.lifeline.fileno())
        self._rings.release()
        self._end.close()
        self._loop.call_soon(self._report_lost)

    def _report_lost(self) -> None:
        self._on_lost(self)
        self.on_frame = ignore
        self._on_lost = ignore
        self._on_made = None
        drop_traceback(self.error)
        if not self.lost.done():
            self.lost.set_result(None)
