"""Publish and subscribe among the connections of one shard."""

from __future__ import annotations

from collections import deque
from functools import partial
from typing import TYPE_CHECKING, Final

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.algorithms.patterns import compile_pattern
from rafter_kv.front_end.in_flight.reply_slot import PENDING
from rafter_kv.front_end.message_hub import (
    CHANNEL,
    ClientSubscriptions,
    MessageHub,
    subscription_bytes,
)
from rafter_kv.front_end.turns import Turns
from rafter_kv.pubsub.subscriptions import Subscriptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Slices, Work
    from rafter_kv.front_end.in_flight.reply_slot import Replies
    from rafter_kv.front_end.message_hub import Subscriber
    from rafter_kv.results import Result

NAMES_PER_PAGE: Final = STEPS_PER_SLICE
BACKLOG_BYTES_MAX: Final = 32 << 20
"""Beyond this, messages that no connection of this shard waits for are dropped."""
_MESSAGE_BYTES: Final = 400


@mypyc_attr(allow_interpreted_subclasses=True)
class LocalHub(MessageHub):
    """Pub/Sub within a single shard.

    A subclass that reaches other shards overrides `name_added`, `name_removed` and `*_now`.
    Messages that find the turn over wait in a backlog, and all later ones behind them.
    """

    __slots__ = ("_backlog", "_dropped_total", "backlog_bytes", "slices", "subscriptions")

    def __init__(self, slices: Slices) -> None:
        super().__init__(Turns(slices))
        self._backlog: deque[tuple[Callable[[], None], int]] = deque()
        self._dropped_total = 0
        self.backlog_bytes = 0
        self.slices = slices
        self.subscriptions = Subscriptions()

    @property
    def dropped_total(self) -> int:
        """The number of messages that were dropped because a queue was full."""
        return self._dropped_total

    def name_added(self, kind: int, name: bytes) -> None:
        """Handle a name that got its first subscriber."""

    def name_removed(self, kind: int, name: bytes) -> None:
        """Handle a name that lost its last subscriber."""

    def subscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        own = connection.subscriptions
        if own is None:
            own = connection.subscriptions = ClientSubscriptions()
        if name in own.names[kind]:
            return
        own.names[kind][name] = None
        own.size_bytes += subscription_bytes(kind, 1, len(name))
        if self.subscriptions.add(kind, name, connection):
            self.name_added(kind, name)

    def unsubscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        own = connection.subscriptions
        if own is None or name not in own.names[kind]:
            return
        del own.names[kind][name]
        own.size_bytes -= subscription_bytes(kind, 1, len(name))
        self._remove(connection, kind, name)

    def forget(self, connection: Subscriber) -> None:
        """End all subscriptions of a connection at once; the shard cleans up incrementally."""
        own, connection.subscriptions = connection.subscriptions, None
        if own is not None and own.total:
            self.slices.begin(self._forget(connection, own))

    def confirm(self, reply: Result, _slot: Replies, _position: int) -> Result:
        """Return `reply` at once, since there are no other shards."""
        return reply

    def tell(self, channel: bytes, message: bytes, kind: int = CHANNEL) -> None:
        if self.must_wait():
            size_bytes = 1 + len(channel) + len(message)
            self.defer(partial(self.tell_now, channel, message, kind), size_bytes)
        else:
            self.tell_now(channel, message, kind)

    def publish(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> Result:
        if not self.must_wait():
            return self.publish_now(kind, channel, message, slot, position)
        # The connection counts and limits its unanswered commands.
        self.defer(partial(self._publish_late, kind, channel, message, slot, position), 0)
        return PENDING

    def _publish_late(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> None:
        result = self.publish_now(kind, channel, message, slot, position)
        if result is not PENDING:
            deliver((slot,), (position,), (result,))

    def must_wait(self) -> bool:
        """Return whether a message has to be deferred. Without subscribers it costs little."""
        return bool(self._backlog) or (not self.subscriptions.is_empty and self.turns.is_over())

    def defer(self, send: Callable[[], None], size_bytes: int) -> None:
        """Call `send` after the earlier messages. One with a size is dropped at the limit."""
        if size_bytes:
            if self.backlog_bytes > BACKLOG_BYTES_MAX:
                self._dropped_total += 1
                return
            size_bytes += _MESSAGE_BYTES
        if not self._backlog:
            self.turns.wait(self._send_backlog)
        self._backlog.append((send, size_bytes))
        self.backlog_bytes += size_bytes

    def _send_backlog(self) -> None:
        backlog = self._backlog
        while backlog:
            send, size_bytes = backlog[0]
            send()  # what it causes queues behind it
            backlog.popleft()
            self.backlog_bytes -= size_bytes
            if backlog and self.turns.is_over():
                self.turns.wait(self._send_backlog)
                return

    def tell_now(self, channel: bytes, message: bytes, kind: int) -> None:
        """Send a message without counting its receivers."""
        self.subscriptions.deliver(kind, channel, message)

    def publish_now(
        self, kind: int, channel: bytes, message: bytes, _slot: Replies, _position: int
    ) -> Result:
        """Send a message to the connections of this shard; answer how many these are."""
        return self.subscriptions.deliver(kind, channel, message)

    def find_names(self, kind: int, pattern: bytes, slot: Replies, position: int) -> Result:
        found: dict[bytes, None] = {}
        self.slices.begin(
            self.search(
                kind,
                pattern,
                lambda names: found.update(dict.fromkeys(names)),
                lambda: deliver((slot,), (position,), ([*found],)),
            )
        )
        return PENDING

    def count_names(self, kind: int, _slot: Replies, _position: int) -> Result:
        return self.subscriptions.name_count(kind)

    def count_subscribers(
        self, kind: int, names: list[bytes], _slot: Replies, _position: int
    ) -> Result:
        count = self.subscriptions.subscriber_count
        return counted_names(names, [count(kind, name) for name in names])

    def search(
        self,
        kind: int,
        pattern: bytes,
        take: Callable[[list[bytes]], None],
        finish: Callable[[], None],
    ) -> Work:
        """Hand the names that match a pattern to `take`, page by page, and then call `finish`."""
        matches = compile_pattern(pattern)
        names = self.subscriptions.names(kind)
        for first in range(0, len(names), NAMES_PER_PAGE):
            page = names[first : first + NAMES_PER_PAGE]
            take([name for name in page if matches(name)])
            yield len(page)
        finish()

    def _forget(self, connection: Subscriber, own: ClientSubscriptions) -> Work:
        steps = 0
        for kind, names in enumerate(own.names):
            for name in names:
                # It may have subscribed again in between (RESET).
                now = connection.subscriptions
                if now is None or name not in now.names[kind]:
                    self._remove(connection, kind, name)
                steps += 1
                if steps == STEPS_PER_SLICE:
                    yield steps
                    steps = 0

    def _remove(self, connection: Subscriber, kind: int, name: bytes) -> None:
        if self.subscriptions.remove(kind, name, connection):
            self.name_removed(kind, name)


def counted_names(names: list[bytes], counts: list[int]) -> Result:
    """Return the reply of PUBSUB NUMSUB."""
    reply: list[Result] = []
    for name, count in zip(names, counts, strict=True):
        reply += (name, count)
    return reply
