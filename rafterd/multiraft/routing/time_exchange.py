"""Nodes exchange their wall-clock times, so that one wrong clock does no harm."""

from collections.abc import Callable

from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.routing.clock import Clock


class Time(AdminMessage, tag="time"):
    """Goes to every connected shard of other nodes when the link comes up, then every second."""

    unix_ms: int


class TimeExchange:
    """Sends and receives times for one shard.

    `on_news` is called when a received time may have changed the wall-clock time of `clock`.
    """

    def __init__(
        self, node: int, clock: Clock, links: PeerLinks, on_news: Callable[[], None]
    ) -> None:
        self._node = node
        self._clock = clock
        self._links = links
        self._on_news = on_news
        self._shards: set[tuple[int, int]] = set()
        self.handlers: Handlers = {Time: self._on_time}

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send the time to a shard whose link has come up: a node that just started needs it."""
        if not is_up:
            self._shards.discard((node, shard))
        elif node != self._node:
            self._shards.add((node, shard))
            Time(self._clock.wall_ms()).post(self._links, node, shard)

    def send_time(self) -> None:
        """Send the time to all connected shards. The items leave with the next round."""
        for node, shard in self._shards:
            Time(self._clock.wall_ms()).post(self._links, node, shard)

    def _on_time(self, node: int, _shard: int, time: Time) -> None:
        if self._clock.hear(node, time.unix_ms):
            self._on_news()
