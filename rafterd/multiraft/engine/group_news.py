"""Per-group updates that shard 0 of each node broadcasts to shard 0 of the others.

A node that connects receives the full state, and then each change. An idle cluster sends nothing.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from dataclasses import KW_ONLY, dataclass
from itertools import islice
from typing import Annotated

from msgspec import Meta

from rafter_transport.payload import PayloadError
from rafterd.multiraft.admin import AdminMessage
from rafterd.multiraft.engine.raft_sender import PeerLinks
from rafterd.multiraft.shared import WORD_MASK


class News(AdminMessage):
    """Updates of groups, maybe none. Each kind is a subclass with a tag."""

    is_request: int
    """1 if the sender has just connected, and requests the full state."""
    numbers: list[Annotated[int, Meta(ge=0)]]
    """[group, number, …, group, number, …]"""


@dataclass(eq=False, repr=False)
class GroupNews:
    """Sends and receives the updates of one kind. On the event loop of shard 0.

    `numbers_of(group)` returns a group's `width` integers, and `known_groups()` the groups that
    have any. `telling` are the connected nodes that have sent an item.
    """

    kind: type[News]
    links: PeerLinks
    schedule: Callable[[], None]
    _: KW_ONLY
    width: int
    numbers_of: Callable[[int], Sequence[int]]
    known_groups: Callable[[], Iterable[int]]
    groups_per_item_max: int

    def __post_init__(self) -> None:
        # By connected node: the groups with unsent updates.
        self._unsent: dict[int, set[int]] = {}
        # Nodes that this one has to ask, and to answer.
        self._to_request: set[int] = set()
        self._to_answer: set[int] = set()
        self.telling: set[int] = set()

    def add(self, groups: Iterable[int]) -> None:
        """Include these groups in the next `send` to all connected nodes."""
        changed = {*groups}
        for unsent in self._unsent.values():
            unsent.update(changed)

    def connected(self, node: int) -> None:
        """Send a node all groups, and request its own."""
        self._unsent[node] = {*self.known_groups()}
        self._to_request.add(node)

    def disconnected(self, node: int) -> None:
        """Forget a node. The caller deletes what it has reported."""
        self._unsent.pop(node, None)
        for nodes in (self._to_request, self._to_answer, self.telling):
            nodes.discard(node)

    def send(self) -> None:
        """Send pending updates, one item per node. Refused items are retried on the next call."""
        for node, groups in self._unsent.items():
            if groups or node in self._to_request or node in self._to_answer:
                self._send_to(node, groups)

    def receive(self, node: int, news: News) -> list[list[int]]:
        """Return a node's updates as [group, number, …]. A group may be unknown here.

        Ignores nodes that are not connected: they are asked for everything once they are. Raises
        PayloadError.
        """
        numbers, size = news.numbers, 1 + self.width
        if len(numbers) % size or max(numbers, default=0) > WORD_MASK:
            raise PayloadError(f"{type(news).__name__} has {self.width} counters for each group")
        if node not in self._unsent:
            return []
        self.telling.add(node)
        if news.is_request:
            self._to_answer.add(node)
            self._unsent[node].update(self.known_groups())
        return [numbers[at : at + size] for at in range(0, len(numbers), size)]

    def _send_to(self, node: int, groups: set[int]) -> None:
        sent = [*islice(groups, self.groups_per_item_max)]
        numbers = [number for group in sent for number in (group, *self.numbers_of(group))]
        if self.kind(int(node in self._to_request), numbers).post(self.links, node, 0):
            groups.difference_update(sent)
            self._to_request.discard(node)
            self._to_answer.discard(node)
            self.schedule()
