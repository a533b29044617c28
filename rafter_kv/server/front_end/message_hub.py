"""The Pub/Sub interface of one shard's commands and connections.

`server.pubsub.local_hub` implements `MessageHub` for one process. `rafterd` adds the other
shards and nodes.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from mypy_extensions import mypyc_attr

from rafter_kv.server.front_end.in_flight.reply_slot import CommandSource
from rafter_kv.server.front_end.turns import Turns

if TYPE_CHECKING:
    from collections.abc import Callable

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


@mypyc_attr(allow_interpreted_subclasses=True)
class MessageHub:
    """Handles subscriptions and messages. Called only on its shard's event loop.

    Where a method takes `slot` and `position` it returns the result of the command, or PENDING if
    it fills that position of the slot later.
    """

    __slots__ = ("turns",)

    def __init__(self, turns: Turns) -> None:
        self.turns = turns
        """The time that messages share with the commands of the shard's connections."""

    def subscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        """Subscribe a connection to a name. Idempotent."""
        raise NotImplementedError

    def unsubscribe(self, connection: Subscriber, kind: int, name: bytes) -> None:
        """Unsubscribe a connection from a name. Idempotent."""
        raise NotImplementedError

    def forget(self, connection: Subscriber) -> None:
        """End all subscriptions of a connection."""
        raise NotImplementedError

    def confirm(self, reply: Result, slot: Replies, position: int) -> Result:
        """Send `reply` once all reachable shards know the current subscriptions."""
        raise NotImplementedError

    def tell(self, channel: bytes, message: bytes, kind: int = CHANNEL) -> None:
        """Publish a message from the server itself, without counting receivers."""
        raise NotImplementedError

    def publish(
        self, kind: int, channel: bytes, message: bytes, slot: Replies, position: int
    ) -> Result:
        """Publish a message, and reply with the number of receivers."""
        raise NotImplementedError

    def after_backlog(self, action: Callable[[], None]) -> bool:
        """If messages wait to be delivered, call `action` after them, and return True."""
        raise NotImplementedError

    def find_names(self, kind: int, pattern: bytes, slot: Replies, position: int) -> Result:
        """Answer the names of a kind with at least one subscriber that match a pattern."""
        raise NotImplementedError

    def count_names(self, kind: int, slot: Replies, position: int) -> Result:
        """Answer how many names of a kind have a subscriber."""
        raise NotImplementedError

    def count_subscribers(
        self, kind: int, names: list[bytes], slot: Replies, position: int
    ) -> Result:
        """Answer each of the names, followed by the number of its subscribers."""
        raise NotImplementedError
