"""The life of a shard process, from its fork to its exit.

The supervisor forks and calls `run_shard` in the child. The process runs its event loop only once:
uvloop loses a signal that arrives between two runs.
"""

import asyncio
import logging
import os
import signal
import time
from typing import TYPE_CHECKING

import uvloop

from rafter_core.log_event import LogEvent
from rafter_core.newer_data import is_newer_data
from rafter_storage.errors import StorageError
from rafterd.boot import EXIT_FAILURE, EXIT_NEWER_DATA, EXIT_OK, ShardBoot
from rafterd.counters import Counter, ShardState
from rafterd.logs import set_level
from rafterd.shard.control import (
    ControlError,
    end_from_message,
    receive_control,
    send_control,
    send_fatal,
)
from rafterd.shard.draining import Lingering
from rafterd.shard.memory.interpreter import prepare_process, set_objects_aside
from rafterd.shard.memory.process_metrics import ProcessMetrics
from rafterd.shard.memory.reclaimer import Reclaimer
from rafterd.shard.saturation import Clocks, SaturationGauge, busy_clock
from rafterd.shard.startup import is_disk_full_error, wait_for_disk_space

if TYPE_CHECKING:
    from rafterd.shard.gateway.services import GatewayServices
    from rafterd.shard.services import ShardServices

logger = logging.getLogger(f"rafter.{__name__}")

HEARTBEAT_SECONDS = 0.1
SLOW_PUBLISH_SECONDS = 1.0
"""On an idle node, most of the work of a heartbeat is done only this often."""
TICKS_BEHIND_MAX = 2
"""After a pause of more ticks than this, the missed ticks are skipped."""

DRAIN_SHARE = 0.7
"""The part of `node.drain_seconds` after which a shard closes its connections."""


def run_shard(boot: ShardBoot) -> int:
    """Run one shard until the supervisor stops it; return its exit code.

    The supervisor calls this once, in the child process.
    """
    prepare_process()
    try:
        with asyncio.Runner(loop_factory=uvloop.new_event_loop) as runner:
            return runner.run(ShardMain(boot).run())
    except Exception as error:
        if is_newer_data(error):
            send_fatal(boot.control, str(error))
            return EXIT_NEWER_DATA
        if not isinstance(error, OSError | StorageError):
            raise
        if is_disk_full_error(error):
            wait_for_disk_space(boot, error)
            return EXIT_FAILURE
        logger.error(LogEvent("shard cannot start", error=error))
        send_fatal(boot.control, str(error))
        return EXIT_FAILURE


def import_services(*, is_gateway: bool) -> "type[ShardServices | GatewayServices]":
    """Return the class that a shard runs. A gateway saves the memory for the code of nodes."""
    if is_gateway:
        from rafterd.shard.gateway.services import GatewayServices

        return GatewayServices
    from rafterd.shard.services import ShardServices

    return ShardServices


class ShardMain:
    """Starts the services of one shard, serves clients, drains on SIGTERM, and exits."""

    def __init__(self, boot: ShardBoot) -> None:
        self._boot = boot
        self._config = boot.config
        self._counters = boot.shared.counter_words(boot.shard)
        self._loop: asyncio.AbstractEventLoop
        self._services: ShardServices | GatewayServices
        self._reclaimer: Reclaimer
        self._ended: asyncio.Future[int]
        self._starting: asyncio.Task[None]
        self._is_started = False
        self._is_serving = False
        self._opening: asyncio.Task[None] | None = None
        self._lingering: Lingering | None = None
        self._is_draining = False
        self._drain_deadline_seconds = 0.0
        self._next_tick_seconds = 0.0
        self._tick_seconds = boot.config.raft.tick_milliseconds / 1000
        self._next_heartbeat_seconds = 0.0
        self._next_slow_publish_seconds = 0.0
        self._metrics = ProcessMetrics(self._counters, boot.shared.shards)
        self._saturation = SaturationGauge(self._counters)

    async def run(self) -> int:
        """Run the shard from its start to its end; return the exit code."""
        boot = self._boot
        self._loop = asyncio.get_running_loop()
        self._busy_seconds = busy_clock(self._loop)
        self._ended = self._loop.create_future()
        self._loop.set_exception_handler(self._on_exception)
        self._counters[Counter.PID] = os.getpid()
        self._counters[Counter.STATE] = ShardState.STARTING
        self._counters[Counter.HEARTBEAT] += 1
        self._loop.add_signal_handler(signal.SIGTERM, self._stop)
        self._loop.add_reader(boot.control, self._on_control)
        try:
            kind = import_services(is_gateway=boot.config.is_guest)
            self._services = kind(boot, self._loop, self._on_fatal)
        except Exception:
            # The loop runs once more as it closes, and both handlers need the services.
            self._is_draining = True
            self._loop.remove_reader(boot.control)
            raise
        replicas = self._services.replicas
        self._reclaimer = Reclaimer(self._counters, self._metrics, replicas, self._loop)
        self._starting = self._loop.create_task(self._services.start())
        self._starting.add_done_callback(self._started)
        self._next_tick_seconds = self._loop.time()
        self._on_tick()
        code = await self._ended
        self._loop.remove_reader(boot.control)
        for task in (self._starting, self._opening):
            if task is not None and not task.done():
                # Otherwise the task could open a listener after `close`.
                task.cancel()
                await asyncio.wait((task,))
        await self._services.close()
        return code

    def _started(self, task: "asyncio.Task[None]") -> None:
        """Allow ticks after a successful start; after a failed start, end `run` with its error."""
        error = None if task.cancelled() else task.exception()
        self._is_started = error is None and not task.cancelled()
        set_objects_aside()  # the recovered state is long-lived
        if error is not None and not self._ended.done():
            self._ended.set_exception(error)

    # Ticks ------------------------------------------------------------------------------------

    def _on_tick(self) -> None:
        """Run one tick. Any error ends the process, as no further tick would follow."""
        try:
            self._tick()
        except Exception as error:  # noqa: BLE001 - an OSError too, which `_on_exception` ignores
            self._on_fatal(error)

    def _tick(self) -> None:
        """Advance raft, retries and counters by one tick, and schedule the next."""
        now_seconds = self._loop.time()
        lag_seconds = now_seconds - self._next_tick_seconds
        self._metrics.record_lag(lag_seconds)
        if self._is_started:
            # Before the start, no other node can be reached, so elections would fail.
            self._services.tick()
        is_slow_due = now_seconds >= self._next_slow_publish_seconds
        if now_seconds >= self._next_heartbeat_seconds or is_slow_due:
            self._next_heartbeat_seconds = now_seconds + HEARTBEAT_SECONDS * 0.9
            self._counters[Counter.HEARTBEAT] += 1
            self._services.keep_time()
            if not self._services.is_idle() or is_slow_due:
                self._metrics.trim_heap(self._loop.call_soon)
                self._services.advance_members()
                self._services.publish()
                if self._is_started:
                    self._reclaimer.poll()
        if is_slow_due:
            self._next_slow_publish_seconds = now_seconds + SLOW_PUBLISH_SECONDS
            self._metrics.publish_time()
            self._services.housekeep()
            if self._is_serving:
                clocks = Clocks(time.monotonic(), self._busy_seconds(), time.thread_time())
                self._saturation.measure(clocks, self._services.host.router.queue_seconds())
        if not self._is_serving:
            self._serve_when_replayed()
        if self._lingering is not None and self._lingering.is_over(now_seconds):
            self._drain()
        if self._is_draining:
            self._continue_drain(now_seconds)
        if lag_seconds > TICKS_BEHIND_MAX * self._tick_seconds:
            self._next_tick_seconds = now_seconds
        self._next_tick_seconds += self._tick_seconds
        self._loop.call_at(self._next_tick_seconds, self._on_tick)

    # Serving ----------------------------------------------------------------------------------

    def _serve_when_replayed(self) -> None:
        """Open the client listeners once the groups have applied their committed entries."""
        if self._is_draining or not self._is_started or not self._services.is_replayed():
            return
        self._is_serving = True
        self._services.publish()
        self._opening = self._loop.create_task(self._open_listeners())
        self._opening.add_done_callback(self._listeners_opened)

    async def _open_listeners(self) -> None:
        await self._services.open_client_listeners()
        if self._is_draining:
            self._services.drain.begin()
            return
        self._counters[Counter.STATE] = ShardState.SERVING
        send_control(self._boot.control, "serving")
        logger.info(LogEvent("shard is ready", groups=len(self._services.replicas)))

    def _listeners_opened(self, task: asyncio.Task[None]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            logger.error(LogEvent("cannot listen for clients", error=error))
            send_fatal(self._boot.control, str(error))
            self._end(EXIT_FAILURE)

    # Messages of the supervisor ---------------------------------------------------------------

    def _on_control(self) -> None:
        """Handle messages of the supervisor. Exit if the supervisor is gone."""
        while True:
            try:
                message = receive_control(self._boot.control)
            except BlockingIOError:
                return
            except ControlError as error:
                logger.error(LogEvent("bad control message", error=error))
                continue
            if message is None:
                logger.error(LogEvent("supervisor is gone"))
                os._exit(EXIT_FAILURE)
            if message.name in ("link", "rings"):
                try:
                    shard, end = end_from_message(message)
                except ControlError as error:
                    logger.error(LogEvent("bad control message", error=error))
                else:
                    self._services.exchanger.attach_shard(shard, end)
            elif message.name == "log":
                set_level(str(message.arguments[0]))
            elif message.name == "tls":
                self._services.reload_tls()

    # The end ----------------------------------------------------------------------------------

    def _stop(self) -> None:
        """Handle SIGTERM, which the supervisor repeats."""
        if not (self._is_serving and self._config.linger_seconds):
            self._drain()
        elif self._lingering is None:
            clients, now_seconds = self._services.front.clients, self._loop.time()
            self._lingering = Lingering(clients, now_seconds, self._config.linger_seconds)

    def _drain(self) -> None:
        """Begin to stop: refuse new work, transfer leadership, and answer pending commands."""
        if self._is_draining:
            return
        self._is_draining = True
        drain_seconds = self._config.node.drain_seconds * DRAIN_SHARE
        self._drain_deadline_seconds = self._loop.time() + drain_seconds
        self._services.drain.begin()

    def _continue_drain(self, now_seconds: float) -> None:
        if self._services.drain.is_drained() or now_seconds >= self._drain_deadline_seconds:
            self._end(EXIT_OK)
        else:
            self._services.drain.hand_over_leadership()

    def _end(self, code: int) -> None:
        if not self._ended.done():
            self._ended.set_result(code)

    def _on_fatal(self, error: BaseException) -> None:
        """Exit at once: after this error, the state of the process may be wrong."""
        if is_newer_data(error):
            send_fatal(self._boot.control, str(error))
            os._exit(EXIT_NEWER_DATA)
        logger.critical(LogEvent("shard failed", error=repr(error)), exc_info=error)
        # After a full disk there is no limit to restarts: the next start waits for disk space.
        if not is_disk_full_error(error):
            send_fatal(self._boot.control, f"{type(error).__name__}: {error}")
        os._exit(EXIT_FAILURE)

    def _on_exception(self, _loop: asyncio.AbstractEventLoop, context: dict[str, object]) -> None:
        """Exit after an exception in a callback, which may have left its work half done."""
        error = context.get("exception")
        if isinstance(error, OSError):
            # The error of one socket: its transport closes the connection.
            logger.warning(LogEvent("socket failed", error=error, detail=context.get("message")))
            return
        if isinstance(error, BaseException):
            self._on_fatal(error)
        logger.error(LogEvent("event loop failed", detail=context.get("message")))
