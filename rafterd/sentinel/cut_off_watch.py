"""Disconnects the clients of a node that is cut off from its cluster.

Most clients look for another node only when they lose a connection. Those that connect later are
stopped by `rafter_kv.server.connection.gates`.
"""

import logging
from typing import Final

from rafter_core.log_event import LogEvent
from rafter_kv.server.front_end.discovery.sentinel_view import SentinelView
from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.boot import ShardBoot
from rafterd.sentinel.port import SentinelPort

logger = logging.getLogger(f"rafter.{__name__}")

_CLOSE_MS: Final = 5000
"""How long a node is cut off before it disconnects its clients, so that a load balancer has seen
it fail its health checks. With a Sentinel port it does not wait for one."""


class CutOffWatch:
    """Sets `ClientRegistry.is_cut_off` of one shard, after at least `polls_min` polls in a row."""

    def __init__(
        self,
        boot: ShardBoot,
        clients: ClientRegistry,
        port: SentinelPort,
        poll_ms: int,
        polls_min: int,
    ) -> None:
        self._shard, self._shared = boot.shard, boot.shared
        self._clients = clients
        self._port = port
        self._is_enabled = boot.config.client.close_when_cut_off
        self._polls = 0
        self._close_polls = polls_min
        if not boot.config.client.sentinel_port:
            self._close_polls = max(polls_min, _CLOSE_MS // poll_ms)

    def poll(self, view: SentinelView) -> None:
        """Close all connections once the node has been cut off for long enough."""
        if not self._is_enabled:
            return
        has_joined = view.master is not None or self._shared.feature_level > 0
        self._polls = self._polls + 1 if view.is_cut_off and has_joined else 0
        self._clients.is_cut_off = self._polls >= self._close_polls
        if self._polls == self._close_polls:
            if self._shard == 0:
                reason = "this node reaches neither a majority nor a leader"
                logger.warning(LogEvent("disconnecting clients", reason=reason))
            for connection in [*self._clients.connections.values()]:
                connection.close_after_replies()
            self._port.close()
