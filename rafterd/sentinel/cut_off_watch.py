"""Makes a node that is cut off from its cluster unready, and then disconnects its clients.

Most clients look for another node only when they lose a connection. Those that connect later are
stopped by `rafter_kv.server.connection.gates`.
"""

import logging
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelView
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafter_kv.server.front_end.poll_deadline import PollDeadline
from rafterd.boot import ShardBoot
from rafterd.counters import Counter
from rafterd.sentinel.port import SentinelPort

logger = logging.getLogger(f"rafter.{__name__}")

_CLOSE_MS: Final = 5000
"""How long a node is cut off before it disconnects its clients, so that a load balancer has seen
it fail its health checks. With a Sentinel port it does not wait for one."""


class CutOffWatch:
    """Sets `ClientRegistry.is_cut_off` of one shard, after at least `down_after_ms`."""

    def __init__(
        self,
        boot: ShardBoot,
        clients: ClientRegistry,
        port: SentinelPort,
        poll_ms: int,
        down_after_ms: int,
    ) -> None:
        self._shard, self._shared = boot.shard, boot.shared
        self._clients = clients
        self._port = port
        self._is_enabled = boot.config.client.close_when_cut_off
        self._poll_seconds = poll_ms / 1000
        self._deadline: PollDeadline | None = None
        self._close_seconds = down_after_ms / 1000
        if not boot.config.client.sentinel_port:
            self._close_seconds = max(down_after_ms, _CLOSE_MS) / 1000

    def poll(self, view: SentinelView, now_seconds: float) -> None:
        """Tell /readyz whether the node is cut off. If that lasts, close all connections."""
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
            if self._shard == 0:
                reason = "this node is cut off from a leader or from the majority"
                logger.warning(LogEvent("disconnecting clients", reason=reason))
            for connection in [*self._clients.connections.values()]:
                connection.close_after_replies()
            self._port.close()
