"""The supervisor: forks the shard processes of a node, restarts them, and stops them.

The supervisor is one process with one thread. Its selectors loop waits for signals, control sockets
and HTTP. It runs no raft and no asyncio loop, so that a shard process inherits code, but no
state and no threads. A shard that dies is restarted with backoff, and the other shards get new
links to it. A shard whose heartbeat stops is killed and restarted. When the supervisor dies, its
control sockets close, and every shard exits.
"""

from __future__ import annotations

import contextlib
import logging
import os
import random
import selectors
import signal
import socket
import time
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING

from rafter_core.log_event import LogEvent
from rafter_transport.ring_pair import ShardEnd
from rafterd.boot import (
    EXIT_CONFIG,
    EXIT_FAILURE,
    EXIT_NEEDS_OPERATOR,
    EXIT_NEWER_DATA,
    EXIT_OK,
    ShardBoot,
)
from rafterd.config.expiry import expiry_times
from rafterd.config.schema import Config
from rafterd.config.tls import NodeTls
from rafterd.counters import Counter
from rafterd.mailboxes import Mailboxes
from rafterd.multiraft.condition import STALLED_SECONDS
from rafterd.multiraft.shared import SharedState
from rafterd.resident_memory import PageSharing
from rafterd.shard.control import ControlError, ShardLinks, receive_ends
from rafterd.supervisor.health import ShardHealth
from rafterd.supervisor.http_server import HttpHandler, HttpServer
from rafterd.supervisor.notify import NodeState, Notifier, StateReporter
from rafterd.supervisor.select_loop import SignalPipe, run_once
from rafterd.supervisor.shard_process import RunShard, ShardProcess, fork_shard
from rafterd.supervisor.status import status_line

if TYPE_CHECKING:
    from rafter_storage.identity import Identity

logger = logging.getLogger(f"rafter.{__name__}")

CHECK_SECONDS = 0.25
"""Time between two checks of the heartbeats."""
PAUSED_SECONDS = 2.0
"""If the supervisor itself pauses this long, heartbeat timing restarts.

The whole machine was paused then, as a rule, and the shards with it.
"""
TERM_REPEAT_SECONDS = 1.0
"""Time between two SIGTERM to a shard: its event loop can lose a signal between two runs."""
HANDLED_SIGNALS = (signal.SIGTERM, signal.SIGINT, signal.SIGHUP, signal.SIGCHLD)


class Supervisor:
    """Runs the shard processes of one node until a signal stops the node.

    `run` installs signal handlers: call `run` once, in the main thread. `on_serving` is called when
    all shards serve for the first time. `reload_log_level` is called on SIGHUP; it returns the new
    level or raises ConfigError.
    """

    def __init__(
        self,
        config: Config,
        identity: Identity,
        *,
        run_shard: RunShard,
        shared: SharedState,
        notifier: Notifier,
        tls: NodeTls,
        is_restart: bool,
        watchdog_seconds: float | None = None,
        on_serving: Callable[[], None] = lambda: None,
        reload_log_level: Callable[[], str | None] = lambda: None,
    ) -> None:
        self._config = config
        self._identity = identity
        self._is_restart = is_restart
        self._run_shard = run_shard
        self._shared = shared
        self._reporter = StateReporter(
            notifier, watchdog_seconds, partial(status_line, config, shared)
        )
        self._tls = tls
        self._publish_expiry()
        self._on_serving = on_serving
        self._reload_log_level = reload_log_level
        generator = random.Random()
        self._processes = [ShardProcess(shard, generator) for shard in range(config.node.shards)]
        self._links = ShardLinks(config.node.shard_links)
        self._mailboxes = Mailboxes(config.node.shards)
        self._selector = selectors.DefaultSelector()
        self._signals: SignalPipe | None = None
        self._http: HttpServer | None = None
        self._have_all_served = False
        """Whether all shards have served at the same time since the start of the node."""
        self._exit_status = EXIT_OK
        self._drain_deadline: float | None = None
        """When shards that still drain are killed; None until the node stops."""
        self._next_term_at = 0.0
        self._checked_at = 0.0
        self._pages = PageSharing()

    @property
    def is_stopping(self) -> bool:
        """Whether the node is stopping, because of a signal or a failure."""
        return self._drain_deadline is not None

    def shard_health(self) -> list[ShardHealth]:
        now = time.monotonic()
        return [
            ShardHealth(
                process.shard,
                process.pid,
                self._is_alive(process, now),
                process.is_serving,
                process.restarts,
            )
            for process in self._processes
        ]

    def serve_http(self, listener: socket.socket, handler: HttpHandler) -> None:
        """Serve HTTP on a listening socket. Takes ownership of the socket. Call before `run`."""
        self._http = HttpServer(self._selector, listener, handler, self._config.http)

    def run(self, must_end: Callable[[], bool] = lambda: False) -> int:
        """Start the shards and supervise them until the node stops; return its exit code.

        The exit code is 0 if the node was told to stop and every shard exited with 0, 2 if a shard
        has met data of a newer version, else 1. All shard processes have ended on return. When
        `must_end()` is true they are killed, and the service manager is not told.
        """
        self._signals = SignalPipe(HANDLED_SIGNALS)
        self._selector.register(self._signals.descriptor, selectors.EVENT_READ, self._on_signals)
        self._checked_at = time.monotonic()
        try:
            self._start_all()
            while not self._is_finished() and (self.is_stopping or not must_end()):
                run_once(self._selector, self._timeout())
                self._on_time(time.monotonic())
        finally:
            self._close()
        return self._exit_status

    # Starting.

    def _start_all(self) -> None:
        """Fork each shard with its links to the earlier ones, which are handed the other ends.

        So the supervisor never holds the descriptors of more than one shard.
        """
        count = len(self._processes)
        links: dict[int, ShardEnd] = {}
        try:
            for process in self._processes:
                links = {}
                for other in self._processes[: process.shard]:
                    links[other.shard], other_end = self._links.make()
                    other.hand_over_link(process.shard, other_end)
                self._start(process, links, count - 1 - process.shard)
        except OSError as error:
            for link in links.values():
                link.close()
            advice = "lower node.shards, or raise the limits on open files and processes"
            reason = f"cannot start {count} shards: {error}"
            logger.error(LogEvent("node fails", reason=reason, advice=advice))
            self._fail()

    def _restart_due(self, now: float) -> None:
        """Restart dead shards, unless the links of earlier restarts still hold many descriptors."""
        for process in self._processes:
            if process.restart_at is None or process.restart_at > now:
                continue
            if sum(other.unsent_links for other in self._processes) < len(self._processes):
                self._restart(process)
            else:
                process.restart_at = now + CHECK_SECONDS

    def _restart(self, dead: ShardProcess) -> None:
        """Fork a dead shard again, and give the other shards new links to it."""
        dead.restarts += 1
        links: dict[int, ShardEnd] = {}
        for other in self._processes:
            if other is not dead and other.is_running:
                links[other.shard], other_end = self._links.make()
                other.queue_link(dead.shard, other_end)
                self._flush(other)
        self._start(dead, links, 0)

    def _start(self, process: ShardProcess, links: dict[int, ShardEnd], later_links: int) -> None:
        """Fork one shard with `links`. It runs once it has been handed `later_links` more."""
        control, child_control = socket.socketpair(socket.AF_UNIX, socket.SOCK_SEQPACKET)
        control.setblocking(False)
        child_control.setblocking(False)
        boot = ShardBoot(
            self._config,
            self._identity,
            process.shard,
            self._shared,
            child_control,
            links,
            self._tls,
            self._mailboxes,
            is_restart=self._is_restart or process.restarts > 0,
        )

        def close_in_child() -> None:
            control.close()
            self._close_in_child()

        def run_when_linked(boot: ShardBoot) -> int:
            later = receive_ends(boot.control, later_links)
            if later is None:
                return EXIT_FAILURE
            boot.links.update(later)
            return self._run_shard(boot)

        pid = fork_shard(boot, run_when_linked, close_in_child)
        child_control.close()
        for link in links.values():
            link.close()
        process.on_started(pid, control, time.monotonic())
        self._selector.register(
            control, selectors.EVENT_READ, lambda mask: self._on_control(process, mask)
        )
        logger.info(LogEvent("shard started", shard=process.shard, pid=pid))

    def _close_in_child(self) -> None:
        """Close, in a shard process, all descriptors that belong to the supervisor."""
        if self._http is not None:
            self._http.close_descriptors()
        for process in self._processes:
            process.close_descriptors()
        if self._signals is not None:
            self._signals.close_descriptors()
        self._selector.close()

    # Events.

    def _on_signals(self, _mask: int) -> None:
        assert self._signals is not None
        for number in self._signals.read():
            if number == signal.SIGCHLD:
                self._reap()
            elif number == signal.SIGHUP:
                self._reload()
            elif number == signal.SIGINT and self.is_stopping:
                logger.warning(LogEvent("node stops at once", signal="SIGINT"))
                self._drain_deadline = time.monotonic()
            elif not self.is_stopping:
                logger.info(LogEvent("node stops", signal=signal.Signals(number).name))
                self._stop(self._config.node.drain_seconds)

    def _on_control(self, process: ShardProcess, mask: int) -> None:
        if mask & selectors.EVENT_WRITE:
            self._flush(process)
        try:
            while (message := process.receive()) is not None:
                self._on_message(process, message.name, message.arguments)
        except BlockingIOError:
            return
        except (ControlError, OSError) as error:
            logger.error(LogEvent("bad control message", shard=process.shard, error=error))
        # At end of file the shard is exiting. After a bad message it has to: the close tells it.
        self._drop_control(process)
        process.is_serving = False

    def _drop_control(self, process: ShardProcess) -> None:
        if process.control is not None:
            self._selector.unregister(process.control)
            process.control.close()
            process.control = None

    def _on_message(self, process: ShardProcess, name: str, arguments: list[object]) -> None:
        if name == "serving":
            process.on_serving(time.monotonic())
            logger.info(LogEvent("shard serves", shard=process.shard))
            is_starting = not self._have_all_served and not self.is_stopping
            if is_starting and all(shard.is_serving for shard in self._processes):
                self._have_all_served = True
                self._report_state()
                self._on_serving()
        elif name == "fatal":
            text = arguments[0] if arguments else "no reason given"
            logger.error(LogEvent("shard gives up", shard=process.shard, reason=text))
            if process.on_fatal(time.monotonic()) and not self.is_stopping:
                reason = "the shard keeps failing"
                logger.error(LogEvent("node fails", shard=process.shard, reason=reason))
                self._fail()

    def _reap(self) -> None:
        """Wait for the shard processes that have ended."""
        for process in self._processes:
            if process.is_running:
                with contextlib.suppress(ChildProcessError):
                    pid, wait_status = os.waitpid(process.pid, os.WNOHANG)
                    if pid:
                        self._on_death(process, os.waitstatus_to_exitcode(wait_status))

    def _on_death(self, process: ShardProcess, status: int) -> None:
        if process.control is not None:
            self._on_control(process, selectors.EVENT_READ)  # messages from before its death
            self._drop_control(process)
        had_served = process.has_served
        now = time.monotonic()
        delay_seconds = process.on_death(status, now)
        self._shared.clear_shard(process.shard)
        facts: dict[str, object] = {"shard": process.shard, "status": status}
        if status == EXIT_NEWER_DATA:
            reason = "a newer version has written its data: start that version"
            logger.error(LogEvent("node fails", **facts, reason=reason))
            self._fail(EXIT_NEEDS_OPERATOR)
        elif self.is_stopping:
            # SIGTERM ends a shard that does not serve yet, as it has no handler. That is no fault.
            is_clean = status == 0 or (status == -signal.SIGTERM and not had_served)
            level = logging.INFO if is_clean else logging.ERROR
            logger.log(level, LogEvent("shard stopped", **facts))
            if not is_clean:
                self._fail()
        elif status == EXIT_CONFIG:
            reason = "the shard cannot run with this configuration"
            logger.error(LogEvent("node fails", **facts, reason=reason))
            self._fail()
        else:
            process.restart_at = now + delay_seconds
            facts["restart_seconds"] = round(delay_seconds, 3)
            logger.error(LogEvent("shard died", **facts))

    def _reload(self) -> None:
        self._reporter.on_reload()
        try:
            # Reading changes nothing yet, so that an error leaves everything as it was.
            update = self._tls.read()
            level = self._reload_log_level()
        except Exception as error:  # noqa: BLE001 - a bad file must not end a running node
            logger.error(LogEvent("not reloaded", reason=error))
        else:
            self._tls.use(update)
            self._publish_expiry()
            for process in self._processes:
                if level is not None:
                    process.queue("log", level)
                if self._tls.is_used:
                    process.queue("tls")
                self._flush(process)
            logger.info(LogEvent("reloaded", log_level=level))
        self._report_state()

    def _publish_expiry(self) -> None:
        """Share when the certificates expire that were just loaded."""
        with self._shared.certificate_words() as words:
            for at, seconds in enumerate(expiry_times(self._config).values()):
                words[at] = seconds

    # Stopping.

    def _stop(self, drain_seconds: float) -> None:
        now = time.monotonic()
        self._drain_deadline = now + self._config.linger_seconds + drain_seconds
        self._next_term_at = now
        self._report_state()

    def _fail(self, status: int = EXIT_FAILURE) -> None:
        self._exit_status = max(self._exit_status, status)
        if not self.is_stopping:
            self._stop(self._config.node.drain_seconds)

    def _is_finished(self) -> bool:
        return self.is_stopping and not any(process.is_running for process in self._processes)

    def _close(self) -> None:
        """Kill the shards that still run, which happens after an error, and close all sockets."""
        for process in self._processes:
            if process.is_running:
                process.kill(signal.SIGKILL)
                os.waitpid(process.pid, 0)
            process.close_descriptors()
        if self._http is not None:
            self._http.close()
        if self._signals is not None:
            self._signals.close()
        self._mailboxes.close()
        self._selector.close()

    # Time.

    def _timeout(self) -> float:
        deadlines = [self._checked_at + CHECK_SECONDS]
        deadlines += [
            process.restart_at for process in self._processes if process.restart_at is not None
        ]
        if self._http is not None and (deadline := self._http.next_deadline()) is not None:
            deadlines.append(deadline)
        if self._drain_deadline is not None:
            deadlines += [self._drain_deadline, self._next_term_at]
        return max(0.0, min(deadlines) - time.monotonic())

    def _on_time(self, now: float) -> None:
        if self._http is not None:
            self._http.expire()
        if self.is_stopping:
            self._drain(now)
        else:
            self._restart_due(now)
        if now - self._checked_at >= CHECK_SECONDS:
            self._reap()  # SIGCHLD can be lost when the signal pipe is full
            self._check_heartbeats(now)
            for process in self._processes:
                if process.is_congested:
                    self._flush(process)
            self._pages.poll(now)
            self._shared.set_counter(0, Counter.SUPERVISOR_MEMORY_BYTES, self._pages.own_bytes)
            self._checked_at = now
            self._reporter.on_time(self._state(now), now)

    def _drain(self, now: float) -> None:
        assert self._drain_deadline is not None
        if now >= self._drain_deadline:
            for process in self._processes:
                if process.is_running:
                    reason = "it did not drain in time"
                    logger.error(LogEvent("shard killed", shard=process.shard, reason=reason))
                    process.kill(signal.SIGKILL)
            self._drain_deadline = now + TERM_REPEAT_SECONDS
        elif now >= self._next_term_at:
            for process in self._processes:
                process.kill(signal.SIGTERM)
            self._next_term_at = now + TERM_REPEAT_SECONDS

    def _check_heartbeats(self, now: float) -> None:
        was_paused = now - self._checked_at >= PAUSED_SECONDS
        tick = self._config.raft.tick_milliseconds / 1000
        for process in self._processes:
            if not process.is_running:
                continue
            if was_paused:
                process.moved_at = now
            process.read_heartbeat(self._shared, now)
            if process.has_served:
                is_blocked = process.silent_seconds(now) > STALLED_SECONDS + tick
                self._shared.set_counter(process.shard, Counter.IS_UNRESPONSIVE, int(is_blocked))
            is_hung = not self.is_stopping and not self._is_alive(process, now)
            if is_hung and not process.is_being_killed:
                process.is_being_killed = True
                seconds = round(process.silent_seconds(now), 1)
                logger.error(
                    LogEvent(
                        "shard killed",
                        shard=process.shard, reason="it does not answer", seconds=seconds,
                    )
                )  # fmt: skip
                process.kill(signal.SIGKILL)

    def _is_alive(self, process: ShardProcess, now: float) -> bool:
        node = self._config.node
        limit = node.watchdog_seconds if process.has_served else node.start_seconds_max
        return process.is_running and process.silent_seconds(now) <= limit

    def _flush(self, process: ShardProcess) -> None:
        process.flush()
        if process.control is not None:
            events = selectors.EVENT_READ
            if process.has_unsent and not process.is_congested:
                events |= selectors.EVENT_WRITE
            key = self._selector.get_key(process.control)
            if key.events != events:
                self._selector.modify(process.control, events, key.data)

    def _report_state(self) -> None:
        now = time.monotonic()
        self._reporter.report(self._state(now), now)

    def _state(self, now: float) -> NodeState:
        return NodeState(
            is_stopping=self.is_stopping,
            is_ready=self._have_all_served,
            is_alive=all(self._is_alive(process, now) for process in self._processes),
            shards_serving=sum(process.is_serving for process in self._processes),
        )
