"""Reports to the service manager: the state of the node, its watchdog, and longer time-outs."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from rafterd.supervisor.notify import Notifier

REPORT_SECONDS = 1.0
"""Time between two checks of the state: the line of status changes without an event."""
REPEAT_SECONDS = 5.0
"""An unchanged state is sent again after this time: the manager may have missed a message."""
EXTENSION_SECONDS = 30
"""How much more time a start or a stop asks for, at each report."""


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
