"""Stops the outboxes of blocked feeds before they take the memory of keys.

Undelivered changes cannot be trimmed, so the leader refuses new ones instead. An outbox that moves
is only a buffer for one commit, and keeps its fixed limit.
"""

from collections.abc import Mapping
from typing import Final

from rafterd.kv_service.kv_group import KvService

BLOCKED_POLLS: Final = 5
"""An outbox is blocked if its oldest change has stayed for this many polls."""
OUTBOX_PARTS: Final = 8
"""All blocked outboxes together may use one such part of the memory limit."""
OUTBOX_BYTES_MIN: Final = 64 << 10


class FeedBacklogs:
    """Serves the groups of one shard, on its loop."""

    def __init__(self, services: Mapping[int, KvService], shards: int) -> None:
        self._services = services
        self._shards = shards
        # By group and token: the origin and number of the oldest change, and its age in polls.
        self._oldest: dict[int, dict[int, tuple[int, int, int]]] = {}

    def watch(self, group: int) -> None:
        """Follow the outboxes of a group until they are empty."""
        if group not in self._oldest:
            self._oldest[group] = {}

    def poll(self, limit_bytes: int) -> None:
        """Set `Feed.is_blocked`. Call it ten times a second. A limit of 0 is none."""
        watched, self._oldest = self._oldest, {}
        for group in watched.keys() & self._services.keys():
            feeds = self._services[group].machine.databases.feeds.feeds
            outboxes = self._shards * len(self._services) * max(1, len(feeds))
            bytes_max = max(OUTBOX_BYTES_MIN, limit_bytes // (OUTBOX_PARTS * outboxes))
            for feed in feeds:
                polls = 0
                if feed.outbox:
                    oldest, before = feed.outbox[0][:2], watched[group].get(feed.token)
                    polls = before[2] + 1 if before and before[:2] == oldest else 0
                    self._oldest.setdefault(group, {})[feed.token] = (*oldest, polls)
                is_large = limit_bytes > 0 and feed.outbox_bytes >= bytes_max
                feed.is_blocked = is_large and polls >= BLOCKED_POLLS
