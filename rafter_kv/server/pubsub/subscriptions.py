"""The subscriptions of one shard, and the delivery of messages to its connections."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.resp.push_encoding import Push
from rafter_kv.server.front_end.message_hub import CHANNEL, KINDS, PATTERN

if TYPE_CHECKING:
    from rafter_kv.costs import Incremental
    from rafter_kv.data.algorithms.patterns import Matcher
    from rafter_kv.server.front_end.message_hub import Subscriber

_MATCHED_BYTES_PER_PAGE: Final = 32 << 10


class Subscriptions:
    """By kind and name, the connections that subscribed, in the order of subscription."""

    __slots__ = ("_clients", "_matchers")

    def __init__(self) -> None:
        self._clients: list[dict[bytes, dict[Subscriber, None]]] = [{} for _ in range(KINDS)]
        self._matchers: dict[bytes, Matcher] = {}

    @property
    def is_empty(self) -> bool:
        """Whether there is no subscription of any kind."""
        return not any(self._clients)

    def add(self, kind: int, name: bytes, connection: Subscriber) -> bool:
        """Enter a connection; return whether the name had no subscriber before."""
        clients = self._clients[kind].get(name)
        if clients is not None:
            clients[connection] = None
            return False
        self._clients[kind][name] = {connection: None}
        if kind == PATTERN:
            self._matchers[name] = compile_pattern(name)
        return True

    def remove(self, kind: int, name: bytes, connection: Subscriber) -> bool:
        """Remove a connection; return whether it was the last subscriber of the name."""
        clients = self._clients[kind].get(name)
        if clients is None or connection not in clients:
            return False
        del clients[connection]
        if clients:
            return False
        del self._clients[kind][name]
        if kind == PATTERN:
            del self._matchers[name]
        return True

    def deliver(self, kind: int, channel: bytes, message: bytes) -> int:
        """Push a message to its subscribers, and return the number of pushes.

        A connection gets it once for the channel, and once for each of its patterns that match.
        """
        count = self._to_channel(kind, channel, message)
        if kind == CHANNEL:
            for pattern, matches in self._matchers.items():
                if matches(channel):
                    count += self._to_pattern(pattern, channel, message)
        return count

    def is_long(self, kind: int, channel: bytes) -> bool:
        """Return whether a message needs `delivering`, since there are many patterns to match."""
        return kind == CHANNEL and len(self._matchers) > _patterns_per_page(channel)

    def delivering(self, kind: int, channel: bytes, message: bytes) -> Incremental[int]:
        """Like `deliver`, incrementally. Patterns that are added meanwhile miss the message."""
        if not self.is_long(kind, channel):
            return self.deliver(kind, channel, message)
        count, step = self._to_channel(kind, channel, message), _patterns_per_page(channel)
        patterns, matchers = [*self._matchers], [*self._matchers.values()]
        for first in range(0, len(patterns), step):
            for at in range(first, min(first + step, len(patterns))):
                if matchers[at](channel):
                    count += self._to_pattern(patterns[at], channel, message)
            yield step
        return count

    def _to_channel(self, kind: int, channel: bytes, message: bytes) -> int:
        clients = self._clients[kind].get(channel)
        if clients is None:
            return 0
        name = b"message" if kind == CHANNEL else b"smessage"
        return _push(clients, Push([name, channel, message]))

    def _to_pattern(self, pattern: bytes, channel: bytes, message: bytes) -> int:
        clients = self._clients[PATTERN].get(pattern)
        if clients is None:
            return 0
        return _push(clients, Push([b"pmessage", pattern, channel, message]))

    def names(self, kind: int) -> list[bytes]:
        """Return the names with at least one subscriber."""
        return [*self._clients[kind]]

    def name_count(self, kind: int) -> int:
        """Return how many names have a subscriber."""
        return len(self._clients[kind])

    def subscriber_count(self, kind: int, name: bytes) -> int:
        """Return how many connections subscribed to a name."""
        return len(self._clients[kind].get(name, ()))


def _patterns_per_page(channel: bytes) -> int:
    return 1 + _MATCHED_BYTES_PER_PAGE // (16 + len(channel))


def _push(clients: dict[Subscriber, None], push: Push) -> int:
    for client in clients:
        client.push(push.encoded(client.protocol))
    return len(clients)
