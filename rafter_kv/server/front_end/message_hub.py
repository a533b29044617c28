"""Publish and subscribe among the connections of one shard."""

from __future__ import annotations

from collections import deque
from typing import TYPE_CHECKING, Final, TypeAlias

from mypy_extensions import mypyc_attr

from rafter_core.sessions.completion import deliver
from rafter_core.slices import STEPS_PER_SLICE, Work
from rafter_kv.data.algorithms.patterns import compile_pattern
from rafter_kv.resp.reply_encoding import Push
from rafter_kv.server.front_end.in_flight.reply_slot import PENDING, CommandSource
from rafter_kv.server.front_end.overload.turns import Turns

if TYPE_CHECKING:
    from collections.abc import Callable

    from rafter_core.slices import Incremental, Slices
    from rafter_kv.data.algorithms.patterns import Matcher
    from rafter_kv.results import Result
    from rafter_kv.server.front_end.caching.client_tracking import ClientTracking
    from rafter_kv.server.front_end.in_flight.reply_slot import Replies

CHANNEL: Final = 0
"""A name of SUBSCRIBE and PUBLISH."""
PATTERN: Final = 1
"""A pattern of PSUBSCRIBE."""
SHARD_CHANNEL: Final = 2
"""A name of SSUBSCRIBE and SPUBLISH."""
CHANNEL_KINDS: Final = {b"PUBLISH": CHANNEL, b"SPUBLISH": SHARD_CHANNEL}
"""The kind of channel that each command publishes to."""
KINDS: Final = 3

NAMES_PER_PAGE: Final = STEPS_PER_SLICE

BYTES_MAX: Final = 32 << 20
_MESSAGE_BYTES: Final = 600

_MATCHED_BYTES_PER_PAGE: Final = 32 << 10


def subscription_bytes(kind: int, count: int, name_bytes: int) -> int:
    """Estimate the memory of subscriptions. A compiled pattern has a token for each byte."""
    return 900 * count + 12 * name_bytes if kind == PATTERN else 400 * count + name_bytes


class ClientSubscriptions:
    """The subscriptions of one connection: by kind, the names in the order of subscription."""

    __slots__ = ("names", "size_bytes")

    def __init__(self) -> None:
        self.names: list[dict[bytes, None]] = [{} for _ in range(KINDS)]
        self.size_bytes = 0

    @property
    def total(self) -> int:
        """The number of subscriptions of all kinds."""
        names = self.names
        return len(names[CHANNEL]) + len(names[PATTERN]) + len(names[SHARD_CHANNEL])

    def confirmed_count(self, kind: int) -> int:
        """Return the number in a confirmation: channels and patterns count together."""
        names = self.names
        if kind == SHARD_CHANNEL:
            return len(names[SHARD_CHANNEL])
        return len(names[CHANNEL]) + len(names[PATTERN])


@mypyc_attr(allow_interpreted_subclasses=True)
class Subscriber(CommandSource):
    """A connection that can receive push messages.

    `subscriptions` is None while it never had any, `tracking` while it tracks no keys.
    """

    __slots__ = ("subscriptions", "tracking")

    def __init__(self, answers_for_shard: bool) -> None:
        super().__init__(answers_for_shard)
        self.subscriptions: ClientSubscriptions | None = None
        self.tracking: ClientTracking | None = None

    @property
    def is_subscribed(self) -> bool:
        """Whether it has any subscription."""
        return self.subscriptions is not None and self.subscriptions.total > 0

    def push(self, data: bytes) -> None:
        """Send encoded bytes that answer no command, in the order of the calls."""
        raise NotImplementedError

    def close_after_replies(self) -> None:
        """Stop reading requests, answer the pending ones, then close."""
        raise NotImplementedError


@mypyc_attr(allow_interpreted_subclasses=True)
class MessageHub:
    """Pub/Sub within a single shard, on its event loop.

    A subclass that reaches other shards overrides `name_added`, `name_removed` and the forwarding.
    A message that takes long or finds the turn over goes to the queue, as do all behind it.

    Where a method takes `slot` and `position` it returns the result of the command, or PENDING if
    it fills that position of the slot later.
    """

    __slots__ = ("queue", "slices", "subscriptions", "turns")

    def __init__(self, slices: Slices) -> None:
        self.turns = Turns(slices)
        """The time that messages share with the commands of the shard's connections."""
        self.queue = MessageQueue(self.turns)
        self.slices = slices
        self.subscriptions = Subscriptions()

    @property
    def dropped_total(self) -> int:
        """The number of messages that were dropped because a queue was full."""
        return 0

    def may_stop(self, _groups: list[int], /) -> bool:
        """Return whether other nodes know that the messages of these replicas have arrived."""
        return True

    def name_added(self, kind: int, name: bytes) -> None:
        """Handle a name that got its first subscriber."""

    def name_removed(self, kind: int, name: bytes) -> None:
        """Handle a name that lost its last subscriber."""

    def subscriber_counted(self, kind: int, name: bytes, change: int) -> None:
        """Handle a subscription that was added (1) or removed (-1)."""

    def known_receivers(self, kind: int, channel: bytes) -> int:
        """Estimate the receivers of a message without waiting. Never 0 if there is one."""
        return self.subscriptions.receivers(kind, channel)

    def subscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        """Subscribe a connection to a name. Idempotent."""
        own = connection.subscriptions
        if own is None:
            own = connection.subscriptions = ClientSubscriptions()
        if name in own.names[kind]:
            return
        own.names[kind][name] = None
        own.size_bytes += subscription_bytes(kind, 1, len(name))
        if not self.subscriptions.has(kind, name, connection):  # `_forget` may be behind
            self.subscriber_counted(kind, name, 1)
        if self.subscriptions.add(kind, name, connection):
            self.name_added(kind, name)

    def unsubscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        """Unsubscribe a connection from a name. Idempotent."""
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

    def disconnecting(self, kind: int, name: bytes) -> Work:
        """Close the connections that have subscribed to a name. They get no further message."""
        for connection in self.subscriptions.subscribers(kind, name):
            own = connection.subscriptions
            if own is not None and name in own.names[kind]:
                self.forget(connection)
                connection.close_after_replies()
            yield 1

    def confirm(self, reply: Result, _slot: Replies, _position: int) -> Result:
        """Send `reply` once all reachable shards know the current subscriptions: here, at once."""
        return reply

    def tell(self, channel: bytes, message: bytes, kind: int = CHANNEL) -> None:
        """Publish a message from the server itself, without counting receivers."""
        if self.must_wait(kind, channel):
            self.queue.make_room()
            self.queue.add(self._telling(kind, channel, message), len(channel) + len(message))
        else:
            self.subscriptions.deliver(kind, channel, message)
            self.forward_uncounted(kind, channel, message)

    def publish(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> Result:
        """Publish a message, and reply with the number of receivers."""
        if self.must_wait(kind, channel):
            # The connection counts and limits its unanswered commands.
            self.queue.add(self._publishing(kind, channel, message, slot, position), 0)
            return PENDING
        count = self.subscriptions.deliver(kind, channel, message)
        return self.forward((kind, channel, message), count, slot, position)

    def after_queued(self, action: Callable[[], None]) -> None:
        """Call `action` after the messages that wait to be delivered."""
        self.queue.add(_calling(action), 0)

    def must_wait(self, kind: int, channel: bytes) -> bool:
        """Return whether a message goes to the queue. Without subscribers it costs little."""
        subscriptions = self.subscriptions
        if self.queue.works or subscriptions.is_long(kind, channel):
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
        """Answer the names of a kind with at least one subscriber that match a pattern."""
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
        """Answer how many names of a kind have a subscriber."""
        return self.subscriptions.name_count(kind)

    def count_subscribers(
        self, kind: int, names: list[bytes], _slot: Replies, _position: int
    ) -> Result:
        """Answer each of the names, followed by the number of its subscribers."""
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
        if self.subscriptions.has(kind, name, connection):
            self.subscriber_counted(kind, name, -1)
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


class MessageQueue:
    """The messages of a shard that wait for a turn, or take several, in their order."""

    __slots__ = ("_is_running", "_is_scheduled", "_turns", "size_bytes", "works")

    def __init__(self, turns: Turns) -> None:
        self._turns = turns
        self._is_running = self._is_scheduled = False
        self.works: deque[tuple[Work, int]] = deque()
        self.size_bytes = 0

    @property
    def is_full(self) -> bool:
        """Whether a producer should drop its message, or `make_room` first."""
        return self.size_bytes > BYTES_MAX

    def add(self, work: Work, size_bytes: int) -> None:
        """Queue a delivery. It never begins within this call."""
        self.works.append((work, size_bytes + _MESSAGE_BYTES))
        self.size_bytes += size_bytes + _MESSAGE_BYTES
        self._schedule()

    def make_room(self) -> None:
        """Deliver the oldest messages at once while it is full, which slows the producer down."""
        while self.is_full and not self._is_running:
            self._step()

    def _schedule(self) -> None:
        if self.works and not self._is_scheduled:
            self._is_scheduled = True
            self._turns.wait(self._run)

    def _run(self) -> None:
        while self.works:
            self._step()
            if self._turns.is_over():
                break
        self._is_scheduled = False
        self._schedule()

    def _step(self) -> None:
        work, size_bytes = self.works[0]
        self._is_running = True
        is_done = next(work, None) is None
        self._is_running = False
        if is_done:
            self.works.popleft()
            self.size_bytes -= size_bytes


_Clients: TypeAlias = dict[Subscriber, ClientSubscriptions | None]
"""The subscribers of a name, each with the `subscriptions` that it had when it was entered."""


class Subscriptions:
    """By kind and name, the connections that subscribed, in the order of subscription."""

    __slots__ = ("_clients", "_matchers")

    def __init__(self) -> None:
        self._clients: list[dict[bytes, _Clients]] = [{} for _ in range(KINDS)]
        self._matchers: dict[bytes, Matcher] = {}

    @property
    def is_empty(self) -> bool:
        """Whether there is no subscription of any kind."""
        return not any(self._clients)

    def has(self, kind: int, name: bytes, connection: Subscriber) -> bool:
        """Return whether a connection is entered for a name."""
        clients = self._clients[kind].get(name)
        return clients is not None and connection in clients

    def add(self, kind: int, name: bytes, connection: Subscriber) -> bool:
        """Enter a connection; return whether the name had no subscriber before."""
        clients = self._clients[kind].get(name)
        if clients is not None:
            clients[connection] = connection.subscriptions
            return False
        self._clients[kind][name] = {connection: connection.subscriptions}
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

    def receivers(self, kind: int, channel: bytes) -> int:
        """Return what `deliver` would. Patterns that would take long to match count as one."""
        count = self.subscriber_count(kind, channel)
        if self.is_long(kind, channel):
            return count + 1
        if kind == CHANNEL:
            for pattern, matches in self._matchers.items():
                if matches(channel):
                    count += self.subscriber_count(PATTERN, pattern)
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

    def subscribers(self, kind: int, name: bytes) -> list[Subscriber]:
        """Return the connections that are entered for a name."""
        return [*self._clients[kind].get(name, ())]

    def name_count(self, kind: int) -> int:
        """Return how many names have a subscriber."""
        return len(self._clients[kind])

    def subscriber_count(self, kind: int, name: bytes) -> int:
        """Return how many connections subscribed to a name."""
        return len(self._clients[kind].get(name, ()))


def _patterns_per_page(channel: bytes) -> int:
    return 1 + _MATCHED_BYTES_PER_PAGE // (16 + len(channel))


def _push(clients: _Clients, push: Push) -> int:
    count = 0
    for client, own in clients.items():
        if client.subscriptions is own:  # otherwise it was forgotten, and awaits its removal
            client.push(push.encoded(client.protocol))
            count += 1
    return count
