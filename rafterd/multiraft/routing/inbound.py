"""Requests that come from the routers of other shards. Long ones are decoded incrementally.

Meanwhile later requests of the same router for the same group wait: they take effect in order.
"""

import logging
from collections import deque
from collections.abc import Callable
from typing import Any, Final

from rafter_core.log_event import LogEvent
from rafter_core.sessions.batch import CommandRules
from rafter_core.slices import Slices, Work
from rafter_transport.payload import PayloadError
from rafterd.multiraft.routing.requests import (
    REQUEST_FIELDS,
    Request,
    decode_incrementally,
    decode_request,
)

logger: Final = logging.getLogger(f"rafter.{__name__}")

AT_ONCE_BYTES_MAX: Final = 256 << 10
_ITEM_BYTES: Final = 1024
"""The overhead per waiting request."""


class InboundRequests:
    """Decodes the items of the channel REQUEST for `submit`. On the shard's loop only.

    Requests of up to `waiting_bytes_max` may wait.
    """

    def __init__(
        self,
        submit: Callable[[Request], None],
        slices: Slices,
        rules: CommandRules,
        waiting_bytes_max: int,
    ) -> None:
        self._submit = submit
        self._slices = slices
        self._rules = rules
        self._bytes_max = self._free_bytes = waiting_bytes_max
        self.has_memory: Callable[[int], bool] = lambda _size_bytes: True
        """Returns whether requests of this size in all can be decoded."""
        # By node, shard and group; the first item is being decoded.
        self._waiting: dict[tuple[int, int, int], deque[Any]] = {}

    def receive(self, node: int, shard: int, items: list[Any]) -> None:
        """Handle a frame's items. Raises PayloadError if one is malformed or exceeds the buffer.

        An item that waits, and proves malformed only then, is logged and dropped.
        """
        for item in items:
            size_bytes = _bytes_of(item)
            if self._waiting or size_bytes > AT_ONCE_BYTES_MAX:
                place = node, shard, _group_of(item)
                if place in self._waiting or size_bytes > AT_ONCE_BYTES_MAX:
                    self._add(place, item, size_bytes)
                    continue
            self._submit(decode_request(item, (node, shard), self._rules))

    def _add(self, place: tuple[int, int, int], item: object, size_bytes: int) -> None:
        if size_bytes > self._free_bytes:
            raise PayloadError("too many requests wait to be decoded")
        if not self.has_memory(self._bytes_max - self._free_bytes + size_bytes):
            raise PayloadError("the address space has no room to decode a request")
        self._free_bytes -= size_bytes
        if place in self._waiting:
            self._waiting[place].append(item)
        else:
            self._waiting[place] = deque([item])
            self._slices.begin(self._decode(place))

    def _decode(self, place: tuple[int, int, int]) -> Work:
        node, shard, _ = place
        waiting = self._waiting[place]
        while waiting:
            try:
                request = yield from decode_incrementally(waiting[0], (node, shard), self._rules)
            except PayloadError as error:
                logger.error(LogEvent("bad request", peer=node, peer_shard=shard, error=error))
            else:
                self._submit(request)
            self._free_bytes += _bytes_of(waiting.popleft())
        del self._waiting[place]


def _bytes_of(item: object) -> int:
    size_bytes = _ITEM_BYTES
    if isinstance(item, list):
        for field in item:
            if isinstance(field, bytes):
                size_bytes += len(field)
    return size_bytes


def _group_of(item: object) -> int:
    group = item[REQUEST_FIELDS] if isinstance(item, list) and len(item) > REQUEST_FIELDS else None
    if not isinstance(group, int):
        raise PayloadError("a request names its group after ticket and attempt")
    return group
