"""Publish and subscribe among the connections of one shard."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_core.slices import STEPS_PER_SLICE
from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING
from rafter_kv.server.front_end.message_hub import (
    CHANNEL,
    ClientSubscriptions,
    MessageHub,
    subscription_bytes,
)
from rafter_kv.server.front_end.turns import Turns
from rafter_kv.server.pubsub.backlog import Backlog
from rafter_kv.server.pubsub.subscriptions import Subscriptions

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Slices, Work
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.in_flight.reply_slot import Replies
    from rafter_kv.server.front_end.message_hub import Subscriber

NAMES_PER_PAGE: Final = STEPS_PER_SLICE


@mypyc_attr(allow_interpreted_subclasses=True)
class LocalHub(MessageHub):
    """Pub/Sub within a single shard.

    A subclass that reaches other shards overrides `name_added`, `name_removed` and the forwarding.
    A message that takes long or finds the turn over goes to the backlog, as do all behind it.
    """

    __slots__ = ("backlog", "slices", "subscriptions")

    def __init__(self, slices: Slices) -> None:
        super().__init__(Turns(slices))
        self.backlog = Backlog(self.turns)
        self.slices = slices
        self.subscriptions = Subscriptions()

    @property
    def dropped_total(self) -> int:
        """The number of messages that were dropped because a queue was full."""
        return 0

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
        if self.must_wait(kind, channel):
            self.backlog.make_room()
            self.backlog.add(self._telling(kind, channel, message), len(channel) + len(message))
        else:
            self.subscriptions.deliver(kind, channel, message)
            self.forward_uncounted(kind, channel, message)

    def publish(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> Result:
        if self.must_wait(kind, channel):
            # The connection counts and limits its unanswered commands.
            self.backlog.add(self._publishing(kind, channel, message, slot, position), 0)
            return PENDING
        count = self.subscriptions.deliver(kind, channel, message)
        return self.forward((kind, channel, message), count, slot, position)

    def after_backlog(self, action: Callable[[], None]) -> bool:
        if not self.backlog.works:
            return False
        self.backlog.add(_calling(action), 0)
        return True

    def must_wait(self, kind: int, channel: bytes) -> bool:
        """Return whether a message goes to the backlog. Without subscribers it costs little."""
        subscriptions = self.subscriptions
        if self.backlog.works or subscriptions.is_long(kind, channel):
            return True
        return not subscriptions.is_empty and self.turns.is_over()

    def forward_uncounted(self, kind: int, channel: bytes, message: bytes) -> None:
        """Send a message to other shards."""

    def forward(
        self, _message: tuple[int, bytes, bytes], count: int, _slot: Replies, _position: int, /
    ) -> Result:
        """Send (kind, channel, message) to other shards, and add their receivers to `count`."""
        return count

    def _telling(self, kind: int, channel: bytes, message: bytes) -> Work:
        yield from self.subscriptions.delivering(kind, channel, message)
        self.forward_uncounted(kind, channel, message)

    def _publishing(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> Work:
        count = yield from self.subscriptions.delivering(kind, channel, message)
        result = self.forward((kind, channel, message), count, slot, position)
        if result is not PENDING:
            deliver((slot,), (position,), (result,))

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


def _calling(action: Callable[[], None]) -> Work:
    yield 1
    action()


def counted_names(names: list[bytes], counts: list[int]) -> Result:
    """Return the reply of PUBSUB NUMSUB."""
    reply: list[Result] = []
    for name, count in zip(names, counts, strict=True):
        reply += (name, count)
    return reply
