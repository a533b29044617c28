"""Assigns client IDs that are unique in the cluster, and exact as doubles (below 2**53)."""

from collections.abc import Container
from typing import Final

_IDS_PER_NODE: Final = 1 << 37
"""The 16 bits above these hold the node's ID."""


def node_of(client_id: int) -> int:
    """Return the node or gateway that assigns an ID."""
    return client_id // _IDS_PER_NODE


class ClientIds:
    """The IDs of one shard. Each node has a range, in which those of its shards interleave."""

    def __init__(self, node: int, shard: int, shards: int) -> None:
        skipped = -node * _IDS_PER_NODE % shards  # so that an ID modulo `shards` is its shard
        self._first = node * _IDS_PER_NODE + skipped + shard
        self._shards = shards
        self._count = (_IDS_PER_NODE - skipped) // shards
        self._number = 0

    def start(self, wall_seconds: float, highest_id: int) -> None:
        """Skip the IDs from before a restart.

        Clients up to `highest_id` may live on at other shards. The rest are gone, but applications
        may remember their IDs, so counting starts from the clock.
        """
        by_clock = int(wall_seconds * 1000) % (self._count // 2)
        self._number = max(by_clock, highest_id % _IDS_PER_NODE // self._shards)

    def take(self, in_use: Container[int]) -> int:
        """Return the next ID. They increase for at least 2**30 connections, and then wrap."""
        while True:
            self._number = (self._number + 1) % self._count
            client_id = self._first + self._number * self._shards
            if client_id not in in_use:
                return client_id
