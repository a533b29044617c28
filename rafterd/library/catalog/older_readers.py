"""Tells writers whether a program with rafter 0.6.0 or earlier may read their values.

Such a program need not be connected: a node may be down, and a client may run once a week. So the
nodes store and exchange the last day on which one had a peer, a client or the data directory of
such a release, or held its upgrade.
"""

from collections.abc import Callable
from typing import Final

from rafterd.library.catalog.gossip import Gossip

MEMORY_DAYS: Final = 35
"""Long enough for a monthly job."""
DAY_SECONDS: Final = 86_400


class OlderReaders:
    """Use it on the node's loop."""

    def __init__(
        self, gossip: Gossip, wall_seconds: Callable[[], float], *, has_peers: bool, is_held: bool
    ) -> None:
        self._gossip = gossip
        self._wall_seconds = wall_seconds
        self._has_peers = has_peers
        self._is_held = is_held

    def may_exist(self) -> bool:
        """Tell whether to write values in the form of 0.6.0. Any thread may call it."""
        peers, day = self._gossip.older_days, self._gossip.catalog.older_day
        if (self._has_peers and not peers) or self._is_evident():
            return True
        return bool(day and self._today() <= day + MEMORY_DAYS)

    def note(self) -> None:
        """Record that there is one today."""
        self._gossip.raise_older_day(self._today())

    def poll(self) -> None:
        """Look at the peers and the catalog. Call it every few ticks."""
        if self._is_evident():
            self.note()

    def _is_evident(self) -> bool:
        gossip = self._gossip
        older = (node for node, day in gossip.older_days.copy().items() if day is None)
        return self._is_held or gossip.catalog.older_day is None or any(map(gossip.is_up, older))

    def _today(self) -> int:
        return int(self._wall_seconds() // DAY_SECONDS)
