"""Tells whether a node is idle, so that its shards can do their periodic work less often."""

from typing import Final

from rafter_kv.server.front_end.front_end import ClientRegistry
from rafterd.counters import Counter
from rafterd.multiraft.shared import SharedState

QUIET_SECONDS: Final = 2.0
"""How long nothing must change before a shard counts as idle."""
_SIGNS: Final = (
    Counter.COMMANDS_TOTAL,
    Counter.ENTRIES_APPLIED_TOTAL,
    Counter.GROUPS_ASLEEP,
    Counter.PEER_LINKS_UP,
)


class Activity:
    """Watches the clients of one shard, and the counters of all shards of its node.

    The whole node counts, since memory limits and leaders follow what other shards do.
    """

    def __init__(self, shared: SharedState, clients: ClientRegistry) -> None:
        self._shared = shared
        self._clients = clients
        self._signs: list[int] = []
        self._changed_seconds = 0.0

    def is_idle(self, now_seconds: float, *, has_work: bool) -> bool:
        """Return whether the shard has had no work, and seen no change, for QUIET_SECONDS."""
        clients = self._clients
        signs = [clients.request_bytes_total, clients.connections_total, len(clients.connections)]
        signs += map(self._shared.total, _SIGNS)
        if has_work or signs != self._signs:
            self._signs, self._changed_seconds = signs, now_seconds
        return now_seconds >= self._changed_seconds + QUIET_SECONDS
