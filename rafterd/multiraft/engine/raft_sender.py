"""Raft messages between the engine's groups and the links to other shards.

All messages of a round to the same shard of a node leave as one item, whatever their groups,
unless their entries exceed `MESSAGE_BYTES`.
"""

from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from typing import Any, Final, Protocol, final

from rafter_core import DecodeError, Message, MessageKind
from rafter_core.entries import payloads_bytes
from rafter_core.message_wire import messages_from_wire, messages_to_wire
from rafter_core.messages import MESSAGES_MAX, SNAPSHOT
from rafter_transport.framing import MESSAGE_BYTES
from rafter_transport.payload import Channel
from rafterd.multiraft.placement import node_of, shard_of_group

GroupMessage = tuple[int, Message]
"""A message, and the group that it belongs to."""
JoinMessages = Callable[[Sequence[GroupMessage]], object]
"""Encodes several messages as one item: `rafter_core.messages_to_wire`."""

_RAFT: Final = Channel.RAFT
_SIGNS_OF_ELECTIONS: Final = (
    MessageKind.PRE_VOTE, MessageKind.VOTE, MessageKind.APPEND, MessageKind.HEARTBEAT,
)  # fmt: skip
"""The message types that show that a member has noticed the loss of its leader."""


class PeerLinks(Protocol):
    """The links to other shards, as routers and most others use them; an `Exchanger` is one."""

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:  # noqa: ANN401
        """Queue one item for the next flush; False when it was refused."""

    def flush(self) -> None:
        """Send one frame to each destination with queued items."""


class RaftLinks(Protocol):
    """The links to other shards, as `RaftSender` uses them; an `Exchanger` is one."""

    def post_joined(
        self,
        node: int,
        shard: int,
        channel: Channel,
        parts: Sequence[GroupMessage],
        join: JoinMessages,
    ) -> bool:
        """Queue parts for the next flush, joined to as few items as possible."""

    def flush(self) -> None:
        """Send one frame to each destination with queued items."""


class ShardCounts(Protocol):
    """How many shards each node has; `rafter_transport.registry.Registry` knows it."""

    def shard_count(self, node: int) -> int | None:
        """Return the shard count of `node`, or None if it is not known yet."""


@final
class _Gathered:
    """The messages of a round with one sender and receiver, which an item has in common."""

    __slots__ = ("pairs", "sender", "to")

    def __init__(self, group: int, first: Message) -> None:
        self.to = first.to
        self.sender = first.sender
        self.pairs: list[GroupMessage] = [(group, first)]


class RaftSender:
    """Sends the messages of all groups of a shard. On the shard's loop only.

    Messages that cannot be posted are dropped: raft sends them again in its own time. Snapshots do
    not leave here; the engine has `on_snapshot(group, message)` hand them to its `SnapshotHandler`.
    """

    def __init__(
        self,
        links: RaftLinks,
        shard_counts: ShardCounts,
        on_snapshot: Callable[[int, Message], None],
    ) -> None:
        self._on_snapshot = on_snapshot
        self._links = links
        self._shard_counts = shard_counts
        self._gathered: list[_Gathered] = []  # about one for each node: a search beats a dict

    def send(self, group: int, messages: list[Message]) -> None:
        """Gather messages of one group; they leave with the next `flush`, as they are then."""
        for message in messages:
            if message.kind is SNAPSHOT:
                self._on_snapshot(group, message)
            else:
                self._gather(group, message)

    def _gather(self, group: int, message: Message) -> None:
        for each in self._gathered:
            if each.to == message.to and each.sender == message.sender:
                each.pairs.append((group, message))
                return
        self._gathered.append(_Gathered(group, message))

    def flush(self) -> None:
        """Send all gathered messages and posted items: one frame to each destination."""
        if self._gathered:
            gathered, self._gathered = self._gathered, []
            for each in gathered:
                self._post_to(node_of(each.to), each.pairs)
        self._links.flush()

    def _post_to(self, node: int, pairs: list[GroupMessage]) -> None:
        shards = self._shard_counts.shard_count(node)
        if shards is None:
            return
        if len(pairs) == 1:
            shard = shard_of_group(pairs[0][0], shards)
            self._links.post_joined(node, shard, _RAFT, pairs, messages_to_wire)
            return
        for shard, shard_pairs in _by_shard(pairs, shards):
            begin = 0
            while begin < len(shard_pairs):
                end = _item_end(shard_pairs, begin)
                part, begin = shard_pairs[begin:end], end
                self._links.post_joined(node, shard, _RAFT, part, messages_to_wire)


def _item_end(pairs: list[GroupMessage], begin: int) -> int:
    """Return the end of the messages from `begin` on that share one item."""
    end, end_max, size_bytes = begin, min(len(pairs), begin + MESSAGES_MAX), 0
    while end < end_max and size_bytes < MESSAGE_BYTES:
        entries = pairs[end][1].entries
        if entries:
            size_bytes += payloads_bytes(entries)
        end += 1
    return end


def _by_shard(pairs: list[GroupMessage], shards: int) -> Iterable[tuple[int, list[GroupMessage]]]:
    """Divide pairs by the shards of their node; each part keeps its order."""
    if shards == 1:
        return ((0, pairs),)
    divided: defaultdict[int, list[GroupMessage]] = defaultdict(list)
    for pair in pairs:
        divided[shard_of_group(pair[0], shards)].append(pair)
    return divided.items()


def decode_item(node: int, item: object) -> list[GroupMessage]:
    """Return the (group, message) pairs of an item that `node` sent.

    Raises DecodeError if it is malformed, or names another node as the sender.
    """
    pairs = messages_from_wire(item)
    # The messages of an item have one sender.
    sender = node_of(pairs[0][1].sender)
    if sender != node:
        raise DecodeError(f"node {node} sent a message in the name of {sender}")
    return pairs


class Farewells:
    """Messages that wake the followers of leaders that went out of service here. On the loop.

    A sleeping group sends no heartbeats, so its followers would not notice that their leader is
    gone. The messages are repeated until a follower is awake.
    """

    __slots__ = ("_messages",)

    def __init__(self) -> None:
        self._messages: dict[int, list[Message]] = {}

    def add(self, group: int, messages: list[Message]) -> None:
        """Keep the last messages of a group for `send`."""
        self._messages[group] = messages

    def receive(self, group: int, kind: MessageKind) -> None:
        """Record a message to a group without a replica here: it may show a new election."""
        if self._messages and kind in _SIGNS_OF_ELECTIONS:
            self._messages.pop(group, None)

    def send(self, sender: RaftSender) -> bool:
        """Gather all messages for the next flush; return whether there are any."""
        for group, messages in self._messages.items():
            sender.send(group, messages)
        return bool(self._messages)
