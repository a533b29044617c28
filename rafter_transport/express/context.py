"""State shared by the transfers of one shard."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict, dataclass
from typing import TypeVar

from rafter_transport.express.limits import ExpressLimits
from rafter_transport.peer_log import PeerLog

logger = logging.getLogger(f"rafter.{__name__}")
Result = TypeVar("Result")


class Throttle:
    """A token bucket of bytes for all sends. Time is the caller's, in seconds; it never goes back.

    `reserve` may take more than the bucket holds; the caller then waits until the bucket would be
    full enough. So reservations are served in their order, also those larger than the bucket. The
    bucket holds the bytes of `burst_seconds`: after an idle time that many may be sent at once.
    """

    __slots__ = ("_burst_bytes", "_level_bytes", "_rate", "_updated_seconds")

    def __init__(
        self, bytes_per_second: int | None, now_seconds: float, *, burst_seconds: float = 0.1
    ) -> None:
        """Begin with a full bucket; None for no limit. Raises ValueError for a rate below 1."""
        if bytes_per_second is not None and bytes_per_second < 1:
            raise ValueError(f"bytes_per_second = {bytes_per_second}: must be at least 1")
        self._rate = bytes_per_second
        self._burst_bytes = (bytes_per_second or 0) * burst_seconds
        self._level_bytes = self._burst_bytes
        self._updated_seconds = now_seconds

    def reserve(self, length_bytes: int, now_seconds: float) -> float:
        """Take `length_bytes` out of the bucket; return the seconds to wait before sending them."""
        if self._rate is None:
            return 0.0
        elapsed_seconds = max(0.0, now_seconds - self._updated_seconds)
        self._updated_seconds = max(now_seconds, self._updated_seconds)
        self._level_bytes = min(self._burst_bytes, self._level_bytes + elapsed_seconds * self._rate)
        self._level_bytes -= length_bytes
        return max(0.0, -self._level_bytes / self._rate)


@dataclass(eq=False, slots=True)
class ExpressCounters:
    """Totals since the start of this shard's express. Written on its loop only.

    Each send, and each connection on which an offer came, ends in exactly one of finished, refused,
    failed, timed_out, cancelled and peer_gone. `resumed` counts those that did not begin at
    chunk 0, `retried` the attempts after the first of each send.
    """

    bad_messages_total: int = 0
    bytes_received_total: int = 0
    bytes_sent_total: int = 0
    chunks_received_total: int = 0
    chunks_sent_total: int = 0
    connect_failures_total: int = 0
    lanes_over_limit_total: int = 0
    receives_cancelled_total: int = 0
    receives_failed_total: int = 0
    receives_finished_total: int = 0
    receives_peer_gone_total: int = 0
    receives_refused_total: int = 0
    receives_resumed_total: int = 0
    receives_started_total: int = 0
    receives_timed_out_total: int = 0
    sends_cancelled_total: int = 0
    sends_failed_total: int = 0
    sends_finished_total: int = 0
    sends_peer_gone_total: int = 0
    sends_refused_total: int = 0
    sends_resumed_total: int = 0
    sends_retried_total: int = 0
    sends_started_total: int = 0
    sends_timed_out_total: int = 0

    def add(self, name: str, count: int = 1) -> None:
        """Add to the total called `name` and `_total`."""
        setattr(self, f"{name}_total", getattr(self, f"{name}_total") + count)

    def as_dict(self) -> dict[str, int]:
        """Return all totals by name."""
        return asdict(self)


class TransferContext:
    """The node, limits, throttle, counters, threads, log and event loop of one shard's express."""

    def __init__(self, node: int, limits: ExpressLimits, loop: asyncio.AbstractEventLoop) -> None:
        """Have as many threads as transfers may run at once. Raises ValueError for bad limits."""
        limits.validate()
        self.node, self.limits, self.loop = node, limits, loop
        self.throttle = Throttle(limits.bytes_per_second, loop.time())
        self.counters = ExpressCounters()
        threads = limits.sends_max + limits.receives_max
        self.executor = ThreadPoolExecutor(threads, thread_name_prefix="express")
        self.log = PeerLog(logger)

    def run(self, function: Callable[[], Result], /) -> "asyncio.Future[Result]":
        """Run a function on a worker thread."""
        return self.loop.run_in_executor(self.executor, function)

    def report_error(self, message: str, error: BaseException) -> None:
        """Pass an internal error to the loop's exception handler. It ends only one transfer."""
        self.loop.call_exception_handler({"message": message, "exception": error})
