"""Nodes exchange their wall-clock times, so that one wrong clock does no harm.

The item `["time", milliseconds since the epoch]` goes on the channel ADMIN to every connected shard
of other nodes: when the link comes up, and then every second. Older versions ignore it.
"""

from collections.abc import Callable
from typing import Any

from rafter_transport.payload import Channel, PayloadError
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.routing.clock import Clock

_NAME = "time"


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

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send the time to a shard whose link has come up: a node that just started needs it."""
        if not is_up:
            self._shards.discard((node, shard))
        elif node != self._node:
            self._shards.add((node, shard))
            self._send_to(node, shard)

    def send_time(self) -> None:
        """Send the time to all connected shards. The items leave with the next round."""
        for node, shard in self._shards:
            self._send_to(node, shard)

    def _send_to(self, node: int, shard: int) -> None:
        self._links.post(node, shard, Channel.ADMIN, [_NAME, self._clock.wall_ms()])

    def receive(self, node: int, items: list[Any]) -> list[Any]:
        """Consume the time items from a node; return the other items."""
        others = []
        for item in items:
            if type(item) is not list or not item or item[0] != _NAME:
                others.append(item)
            elif len(item) < 2 or type(item[1]) is not int:
                raise PayloadError("a time is a whole number of milliseconds")
            elif self._clock.hear(node, item[1]):
                self._on_news()
        return others
