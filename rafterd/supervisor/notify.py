"""The protocol sd_notify: messages to the service manager, such as systemd.

A message is one datagram with lines of text, sent to the socket in $NOTIFY_SOCKET (see
sd_notify(3)). Without that variable nothing is sent. Only the supervisor uses this module.
"""

from __future__ import annotations

import logging
import socket
import time
from collections.abc import Callable, Mapping
from typing import NamedTuple

from rafter_core.log_event import LogEvent

logger = logging.getLogger(f"rafter.{__name__}")

REPORT_SECONDS = 1.0
"""Time between two checks of the state: the line of status changes without an event."""
REPEAT_SECONDS = 5.0
"""An unchanged state is sent again after this time: the manager may have missed a message."""
EXTENSION_SECONDS = 30
"""How much more time a start or a stop asks for, at each report."""


class Notifier:
    """Sends messages to the service manager, if the environment names its socket."""

    __slots__ = ("_address",)

    def __init__(self, environment: Mapping[str, str]) -> None:
        path = environment.get("NOTIFY_SOCKET", "")
        # A leading @ stands for the NUL of an abstract socket. Only Unix sockets are supported.
        self._address = "\0" + path[1:] if path.startswith("@") else path
        if self._address and self._address[0] not in "\0/":
            reason = "it names no Unix socket"
            logger.warning(LogEvent("NOTIFY_SOCKET ignored", value=path, reason=reason))
            self._address = ""

    @property
    def is_active(self) -> bool:
        """Whether there is a service manager."""
        return bool(self._address)

    def send(self, *lines: str) -> bool:
        """Send assignments such as READY=1; return whether that worked. Never blocks or raises."""
        if not self._address:
            return False
        try:
            with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_NONBLOCK) as channel:
                channel.sendto("\n".join(lines).encode(), self._address)
        except OSError as error:
            logger.debug(LogEvent("cannot notify service manager", error=error))
            return False
        return True

    def reloading(self) -> bool:
        """Announce a reload, which READY=1 ends. Type=notify-reload requires the time."""
        return self.send("RELOADING=1", f"MONOTONIC_USEC={time.monotonic_ns() // 1000}")


def watchdog_seconds(environment: Mapping[str, str], pid: int) -> float | None:
    """Return the time-out of the manager's watchdog for this process; None without a watchdog."""
    text = environment.get("WATCHDOG_USEC", "")
    watched_pid = environment.get("WATCHDOG_PID", str(pid))
    if not (text.isascii() and text.isdigit() and int(text) > 0) or watched_pid != str(pid):
        return None
    return int(text) / 1e6


class NodeState(NamedTuple):
    """The node state that is reported to the service manager."""

    is_stopping: bool
    is_ready: bool
    """Whether all shards have served at the same time since the start of the node."""
    is_alive: bool
    """Whether every shard process answers, or is within its time to start."""
    shards_serving: int


class StateReporter:
    """Reports the state of one node. All times are of the monotonic clock, in seconds."""

    def __init__(
        self,
        notifier: Notifier,
        watchdog_seconds: float | None,
        status_line: Callable[[int], str],
    ) -> None:
        """`watchdog_seconds` is the manager's time-out; None: it has none.

        `status_line` takes the number of shards that serve.
        """
        self._notifier = notifier
        self._ping_seconds = (
            None if watchdog_seconds is None else min(REPORT_SECONDS, watchdog_seconds / 4)
        )
        self._status_line = status_line
        self._pinged_at = 0.0
        self._checked_at = 0.0
        self._sent: tuple[str, ...] = ()
        self._sent_at = 0.0

    def on_time(self, state: NodeState, now: float) -> None:
        """Send due reports. Call this several times a second."""
        if not self._notifier.is_active:
            return
        if self._ping_seconds is not None and now - self._pinged_at >= self._ping_seconds:
            self._pinged_at = now
            if state.is_stopping or state.is_alive:
                self._notifier.send("WATCHDOG=1")
        if now - self._checked_at < REPORT_SECONDS:
            return
        self._checked_at = now
        if state.is_stopping or not state.is_ready:
            self._notifier.send(f"EXTEND_TIMEOUT_USEC={EXTENSION_SECONDS * 1_000_000}")
        self.report(state, now)

    def on_reload(self) -> None:
        """Announce that the configuration is read again. The next `report` ends the reload."""
        self._notifier.reloading()
        self._sent = ()

    def report(self, state: NodeState, now: float) -> None:
        """Send the state if it has changed, or if the last message is REPEAT_SECONDS old.

        A message can be lost, for example when the manager is busy. Without READY=1 the manager
        would wait for startup forever.
        """
        if state.is_stopping:
            message: tuple[str, ...] = ("STOPPING=1", "STATUS=draining")
        else:
            message = (f"STATUS={self._status_line(state.shards_serving)}",)
            if state.is_ready:
                message = ("READY=1", *message)
        is_due = message != self._sent or now - self._sent_at >= REPEAT_SECONDS
        if is_due and self._notifier.send(*message):
            self._sent, self._sent_at = message, now
