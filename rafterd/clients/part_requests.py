"""Requests for parts of what nodes have: images for backups, logs and snapshots for archives.

Items of the channel ADMIN: ["part-asks", number, group, question], and ["part-says", number,
answer]. A question begins with its kind. What is lost on the way is answered with -TRYAGAIN: to
read again is safe.
"""

from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol, TypeAlias

from rafter_core.sessions.completion import deliver
from rafter_kv.front_end.reply_slot import ReplySlot
from rafter_kv.results import Result
from rafter_transport.payload import Channel, PayloadError
from rafterd.clients.node_questions import ShardLinks

REQUESTS_MAX: Final = 64
"""The number of requests that one shard may wait for; it refuses further ones."""
WAIT_SECONDS: Final = 3.0

_REQUEST: Final = "part-asks"
_ANSWER: Final = "part-says"

Part: TypeAlias = list[Result]
Answer: TypeAlias = Callable[[Part | str], None]
"""Takes a part, or an error."""
Reader: TypeAlias = Callable[[int, list[Any], Answer], None]
"""Answers a question about a group, whose kind is taken off. Raises PayloadError."""


class ShardCounts(Protocol):
    """Knows how many shards each node has; a `Registry` does."""

    def shard_count(self, node: int) -> int | None:
        """Return how many shards a node has; None if that, or the node, is not known."""


class _Request(NamedTuple):
    slot: ReplySlot
    position: int


class PartRequests:
    """The requests of one shard's clients, and its answers to other shards. On its loop."""

    def __init__(
        self,
        *,
        place: tuple[int, int],
        readers: Mapping[str, Reader],
        links: ShardLinks,
        shard_counts: ShardCounts,
        call_later: Callable[..., Any],
        schedule: Callable[[], None],
    ) -> None:
        """`place` is this shard: (node, shard). `readers` are by the kind of question."""
        self._place = place
        self._readers = readers
        self._links = links
        self._shard_counts = shard_counts
        self._call_later = call_later
        self._schedule = schedule
        self._waiting: dict[int, _Request] = {}
        self._number = 0

    def request(
        self, group: int, node: int, question: list[Any], slot: ReplySlot, position: int
    ) -> None:
        """Fill `slot.replies[position]` with what a node answers, or with an error."""
        shards = self._shard_counts.shard_count(node)
        self._number += 1
        number = self._number
        self._waiting[number] = _Request(slot, position)
        if not shards:
            self._finish(number, f"-TRYAGAIN node {node} has not been heard of")
        elif len(self._waiting) > REQUESTS_MAX:
            self._finish(number, "-TRYAGAIN too many parts of images are being read")
        elif (node, group % shards) == self._place:
            self._read(group, question, lambda answer: self._finish(number, answer))
        elif self._links.post(
            node, group % shards, Channel.ADMIN, [_REQUEST, number, group, question]
        ):
            self._schedule()
            self._call_later(
                WAIT_SECONDS, self._finish, number, f"-TRYAGAIN node {node} did not answer in time"
            )
        else:
            self._finish(number, f"-TRYAGAIN there is no link to node {node} yet")

    def receive(self, node: int, shard: int, items: list[Any]) -> None:
        """Handle the ADMIN items that are about parts. Raises PayloadError."""
        for item in items:
            match item:
                case ["part-asks", int(number), int(group), list(question)]:
                    self._read(group, question, self._answering(node, shard, number))
                case ["part-says", int(number), (str() | list()) as answer]:
                    self._finish(number, answer)
                case ["part-asks" | "part-says", *_]:
                    raise PayloadError("an item about a part is malformed")

    def _read(self, group: int, question: list[Any], answer: Answer) -> None:
        match question:
            case [str(kind), *words] if kind in self._readers:
                self._readers[kind](group, words, answer)
            case [str(), *_]:  # of a later version
                answer("-ERR this node runs a version of rafter that has no such parts")
            case _:
                raise PayloadError("a question about a part is malformed")

    def _answering(self, node: int, shard: int, number: int) -> Answer:
        def answer(part: Part | str) -> None:
            if self._links.post(node, shard, Channel.ADMIN, [_ANSWER, number, part]):
                self._schedule()

        return answer

    def _finish(self, number: int, answer: Part | str) -> None:
        request = self._waiting.pop(number, None)
        if request is not None:
            deliver((request.slot,), (request.position,), (answer,))
            self._schedule()
