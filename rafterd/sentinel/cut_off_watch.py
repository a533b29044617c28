"""Disconnects the clients of a node that is out of contact with its cluster, or has been.

Most clients look for another node only when they lose a connection. Others have long given up, and
have sent their commands again elsewhere. So these must not run here any more.

- A node that is *cut off* becomes unready, and later closes all connections. Those that come
  afterwards are stopped by `rafter_kv.server.connection.gates`.
- A shard that has *stood still* drops the input of the clients that have given up meanwhile.
- If that took as long as a cut-off node waits, it drops all connections, since a paused machine
  misses the closes too. A shard that was computing has missed none, and keeps its clients.

A single node drops nothing: its clients have nowhere else to go. A gateway watches only for a
standstill, since its clients rely on their connections during an outage.
"""

import logging
from collections.abc import Callable
from functools import partial
from math import inf
from operator import methodcaller
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelView
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafterd.boot import ShardBoot
from rafterd.counters import Counter
from rafterd.multiraft.engine.environment import Environment
from rafterd.sentinel.port import SentinelPort
from rafterd.serving.front import ClientFront

logger = logging.getLogger(f"rafter.{__name__}")

_CLOSE_MS: Final = 5000
"""How long a node is cut off before it disconnects its clients, so that a load balancer has seen
it fail its health checks. With a Sentinel port it does not wait for one."""
_STANDSTILL_SECONDS: Final = 1.0
"""A poll that is this late shows a standstill."""
_BACKLOG_SECONDS: Final = 3.0
"""After a standstill, new connections are examined for this long: they may have waited."""


class CutOffWatch:
    """Watches one shard. Sets `ClientRegistry.is_cut_off` after at least `down_after_ms`."""

    def __init__(
        self,
        boot: ShardBoot,
        front: ClientFront,
        port: SentinelPort,
        environment: Environment,
        poll_ms: int,
        down_after_ms: int,
        on_standstill: Callable[[], None] = lambda: None,
    ) -> None:
        self._shard, self._shared = boot.shard, boot.shared
        self._clients, self._turns = front.clients, front.messages.turns
        self._environment = environment
        self._port, self._on_standstill = port, on_standstill
        self._is_enabled = boot.config.client.close_when_cut_off
        self._poll_seconds = poll_ms / 1000
        self._deadline: PollDeadline | None = None
        self._close_seconds = down_after_ms / 1000
        if not boot.config.client.sentinel_port:
            self._close_seconds = max(down_after_ms, _CLOSE_MS) / 1000
        self._away_seconds = down_after_ms / 1000 + self._close_seconds if self._is_enabled else inf
        self._ran_seconds = self._cpu_seconds = self._examines_until_seconds = 0.0
        self._turns.on_overdue = partial(self.note_running, has_peers=True)

    def poll(self, view: SentinelView, *, has_peers: bool) -> None:
        """Tell /readyz whether the node is cut off. If that lasts, close all connections."""
        self.note_running(has_peers=has_peers)
        now_seconds = self._environment.monotonic_seconds()
        has_joined = view.master is not None or self._shared.feature_level > 0
        is_cut_off = view.is_cut_off and has_joined
        self._shared.set_counter(self._shard, Counter.IS_CUT_OFF, int(is_cut_off))
        if not (is_cut_off and self._is_enabled):
            self._deadline, self._clients.is_cut_off = None, False
            return
        self._deadline = self._deadline or PollDeadline(self._close_seconds, now_seconds)
        self._deadline.pause(self._poll_seconds)
        if self._deadline.has_passed(now_seconds) and not self._clients.is_cut_off:
            self._clients.is_cut_off = True
            self._note_disconnection("this node is cut off from a leader or from the majority")
            for connection in [*self._clients.connections.values()]:
                connection.close_after_replies()

    def note_running(self, *, has_peers: bool) -> None:
        """Handle a standstill that has just ended. Until then, `Turns` holds all commands back."""
        if not has_peers:
            self._turns.due_seconds = inf
            return
        now_seconds = self._environment.monotonic_seconds()
        cpu_seconds = self._environment.cpu_seconds()
        if now_seconds > self._turns.due_seconds:
            has_computed = cpu_seconds - self._cpu_seconds >= _STANDSTILL_SECONDS
            is_long = now_seconds - self._ran_seconds >= self._away_seconds and not has_computed
            away_seconds = self._away_seconds if is_long else inf
            self._clients.examine = methodcaller("drop_if_stale", away_seconds)
            self._examines_until_seconds = now_seconds + _BACKLOG_SECONDS
            self._on_standstill()
            if is_long:
                self._note_disconnection("this node has stood still")
            for connection in [*self._clients.connections.values()]:
                connection.drop_if_stale(0.0 if is_long else inf)
        elif now_seconds > self._examines_until_seconds:
            self._clients.examine = None
        self._ran_seconds, self._cpu_seconds = now_seconds, cpu_seconds
        self._turns.due_seconds = now_seconds + self._poll_seconds + _STANDSTILL_SECONDS

    def _note_disconnection(self, reason: str) -> None:
        if self._shard == 0:
            logger.warning(LogEvent("disconnecting clients", reason=reason))
        self._port.close()
