"""State shared by the transfers of one shard."""

import asyncio
import logging
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from typing import TypeVar

from rafter_transport.express.counters import ExpressCounters
from rafter_transport.express.limits import ExpressLimits
from rafter_transport.express.throttle import Throttle
from rafter_transport.peer_log import PeerLog

logger = logging.getLogger(f"rafter.{__name__}")
Result = TypeVar("Result")


@dataclass(frozen=True, slots=True)
class TransferContext:
    """The node, limits, throttle, counters, threads, log and event loop of one shard's express."""

    node: int
    limits: ExpressLimits
    throttle: Throttle
    counters: ExpressCounters
    executor: ThreadPoolExecutor
    log: PeerLog
    loop: asyncio.AbstractEventLoop

    def run(self, function: Callable[[], Result], /) -> "asyncio.Future[Result]":
        """Run a function on a worker thread."""
        return self.loop.run_in_executor(self.executor, function)

    def report_error(self, message: str, error: BaseException) -> None:
        """Pass an internal error to the loop's exception handler. It ends only one transfer."""
        self.loop.call_exception_handler({"message": message, "exception": error})


def make_transfer_context(
    node: int, limits: ExpressLimits, loop: asyncio.AbstractEventLoop
) -> TransferContext:
    """Return a context with as many threads as transfers may run at once."""
    limits.validate()
    return TransferContext(
        node=node,
        limits=limits,
        throttle=Throttle(limits.bytes_per_second, loop.time()),
        counters=ExpressCounters(),
        executor=ThreadPoolExecutor(
            limits.sends_max + limits.receives_max, thread_name_prefix="express"
        ),
        log=PeerLog(logger),
        loop=loop,
    )
