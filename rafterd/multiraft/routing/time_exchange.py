"""Shards exchange their times, so that one wrong clock does no harm. See `clock.py`."""

from rafterd.multiraft.admin import AdminMessage, Handlers
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.routing.clock import LEAP_MILLISECONDS_MIN, Clock


class Time(AdminMessage, tag="time"):
    """Goes to every connected shard when the link comes up, then every second."""

    unix_ms: int
    group_ms: int = 0
    """The earliest time among the sender's groups; 0 if that is `unix_ms`, to the second."""
    log_ms: int = 0
    """The wall-clock time according to the sender's groups; 0 if it has none."""


class TimeExchange:
    """Sends and receives times for one shard."""

    def __init__(self, node: int, shard: int, clock: Clock, links: PeerLinks) -> None:
        self._node = node
        self._shard = shard
        self._clock = clock
        self._links = links
        self._shards: set[tuple[int, int]] = set()
        self.groups_epoch_ms: int | None = None
        """The epoch of the earliest time among this shard's groups, if the owner reports it."""
        self.log_epoch_ms: int | None = None
        """The epoch of the wall-clock time according to these groups."""
        self.handlers: Handlers = {Time: self._on_time}

    def link_changed(self, node: int, shard: int, is_up: bool) -> None:
        """Send the time to a shard whose link has come up: one that just started needs it."""
        if is_up:
            self._shards.add((node, shard))
            self._now().post(self._links, node, shard)
        else:
            self._shards.discard((node, shard))

    def send_time(self) -> None:
        """Send the time to all connected shards. The items leave with the next round."""
        time = self._now()
        self._on_time(self._node, self._shard, time)
        for node, shard in self._shards:
            time.post(self._links, node, shard)

    def _now(self) -> Time:
        wall_ms = group_ms = self._clock.wall_ms()
        elapsed_ms = self._clock.elapsed_ms()
        if self.groups_epoch_ms is not None:
            group_ms = self.groups_epoch_ms + elapsed_ms
        return Time(
            wall_ms,
            group_ms if abs(group_ms - wall_ms) > LEAP_MILLISECONDS_MIN else 0,
            0 if self.log_epoch_ms is None else self.log_epoch_ms + elapsed_ms,
        )

    def _on_time(self, node: int, shard: int, time: Time) -> None:
        self._clock.hear_group_time(node, shard, time.group_ms)
        self._clock.hear_log_time(node, shard, time.log_ms)
        if node != self._node:
            self._clock.hear(node, time.unix_ms)
