"""Fetches chunks of snapshots and logs from nodes, for backups and archives.

Items of the channel ADMIN: ["part-asks", number, group, query], and ["part-says", number, answer].
A query begins with its kind. A lost request gets -TRYAGAIN, and is safe to retry.
"""

from collections.abc import Callable, Mapping
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_transport.payload import Channel, PayloadError
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.rpc import LOCAL, Answers, RpcTracker
from rafterd.serving.shard_queries import ShardLinks

WAIT_SECONDS: Final = 3.0

_REQUEST: Final = "part-asks"
_ANSWER: Final = "part-says"

Part: TypeAlias = list[Result]
Answer: TypeAlias = Callable[[Part | str], None]
"""Receives a part, or an error."""
Reader: TypeAlias = Callable[[int, list[Any], Answer], None]
"""Answers a query about a group, given without its kind. Raises PayloadError."""


class _Request(NamedTuple):
    slot: ReplySlot
    position: int
    node: int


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
        """`place` is this shard: (node, shard). `readers` are by the kind of query."""
        self._place = place
        self._readers = readers
        self._links = links
        self._shard_counts = shard_counts
        self._schedule = schedule
        self._requests = RpcTracker(self._finish, WAIT_SECONDS, call_later)

    def request(
        self, group: int, node: int, query: list[Any], slot: ReplySlot, position: int
    ) -> None:
        """Fill `slot.replies[position]` with a node's reply, or an error."""
        shards = self._shard_counts.shard_count(node)
        request, number = _Request(slot, position, node), self._requests.next_number()
        if not shards:
            self._reply(request, f"-TRYAGAIN node {node} has not been heard of")
        elif self._requests.is_full:
            self._reply(request, "-TRYAGAIN too many snapshot and log chunks are being read")
        elif (node, group % shards) == self._place:
            self._requests.begin(number, [LOCAL], request)
            self._read(group, query, partial(self._requests.answer, number, LOCAL))
        elif self._links.post(
            node, group % shards, Channel.ADMIN, [_REQUEST, number, group, query]
        ):
            self._schedule()
            self._requests.begin(number, [node], request)
        else:
            self._reply(request, f"-TRYAGAIN there is no link to node {node} yet")

    def receive(self, node: int, shard: int, items: list[Any]) -> None:
        """Handle the ADMIN items that are about parts. Raises PayloadError."""
        for item in items:
            match item:
                case ["part-asks", int(number), int(group), list(query)]:
                    self._read(group, query, self._answering(node, shard, number))
                case ["part-says", int(number), (str() | list()) as answer]:
                    self._requests.answer(number, node, answer)
                case ["part-asks" | "part-says", *_]:
                    raise PayloadError("a chunk message is malformed")

    def _read(self, group: int, query: list[Any], answer: Answer) -> None:
        match query:
            case [str(kind), *words] if kind in self._readers:
                self._readers[kind](group, words, answer)
            case [str(), *_]:  # of a later version
                answer("-ERR this node runs a version of rafter that has no such parts")
            case _:
                raise PayloadError("a chunk request is malformed")

    def _answering(self, node: int, shard: int, number: int) -> Answer:
        def answer(part: Part | str) -> None:
            if self._links.post(node, shard, Channel.ADMIN, [_ANSWER, number, part]):
                self._schedule()

        return answer

    def _finish(self, request: _Request, answers: Answers) -> None:
        timeout = f"-TRYAGAIN node {request.node} did not answer in time"
        self._reply(request, next(iter(answers.values()), timeout))

    def _reply(self, request: _Request, answer: Part | str) -> None:
        deliver((request.slot,), (request.position,), (answer,))
        self._schedule()
