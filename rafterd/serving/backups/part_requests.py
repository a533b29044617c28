"""Fetches chunks of snapshots and logs from nodes, for backups and archives.

A lost request gets -TRYAGAIN, and is safe to retry.
"""

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final, NamedTuple, TypeAlias

from rafter_core.sessions.completion import deliver
from rafter_kv.results import Result
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafter_transport.payload import PayloadError
from rafterd.multiraft.admin import AdminLinks, AdminMessage, Handlers
from rafterd.multiraft.engine.raft_sender import ShardCounts
from rafterd.rpc import LOCAL, Answers, RpcTracker

WAIT_SECONDS: Final = 3.0

Part: TypeAlias = list[Result]
Answer: TypeAlias = Callable[[Part | str], None]
"""Receives a part, or an error."""
Reader: TypeAlias = Callable[[int, list[Any], Answer], None]
"""Answers a query about a group, given without its kind. Raises PayloadError."""


class PartQuery(AdminMessage, tag="part-asks", forbid_unknown_fields=True):
    """A query about a group, which begins with its kind."""

    number: int
    group: int
    query: list[Any]


class PartAnswer(AdminMessage, tag="part-says", forbid_unknown_fields=True):
    """Answers the `PartQuery` with this number: a part, or an error."""

    number: int
    answer: list[Any] | str


class _Request(NamedTuple):
    slot: ReplySlot
    position: int
    node: int


@dataclass(eq=False, repr=False, kw_only=True)
class PartRequests:
    """The requests of one shard's clients, and its answers to other shards. On its loop.

    `place` is this shard: (node, shard). `readers` are by the kind of query.
    """

    place: tuple[int, int]
    readers: Mapping[str, Reader]
    links: AdminLinks
    shard_counts: ShardCounts
    call_later: Callable[..., Any]
    schedule: Callable[[], None]

    def __post_init__(self) -> None:
        self._requests = RpcTracker(self._finish, WAIT_SECONDS, self.call_later)
        self.handlers: Handlers = {PartQuery: self._on_query, PartAnswer: self._on_answer}

    def request(
        self, group: int, node: int, query: list[Any], slot: ReplySlot, position: int
    ) -> None:
        """Fill `slot.replies[position]` with a node's reply, or an error."""
        shards = self.shard_counts.shard_count(node)
        request, number = _Request(slot, position, node), self._requests.next_number()
        if not shards:
            self._reply(request, f"-TRYAGAIN node {node} has not been heard of")
        elif self._requests.is_full:
            self._reply(request, "-TRYAGAIN too many snapshot and log chunks are being read")
        elif (node, group % shards) == self.place:
            self._requests.begin(number, [LOCAL], request)
            self._read(group, query, partial(self._requests.answer, number, LOCAL))
        elif PartQuery(number, group, query).post(self.links, node, group % shards):
            self.schedule()
            self._requests.begin(number, [node], request)
        else:
            self._reply(request, f"-TRYAGAIN there is no link to node {node} yet")

    def _on_query(self, node: int, shard: int, ask: PartQuery) -> None:
        def answer(part: Part | str) -> None:
            if PartAnswer(ask.number, part).post(self.links, node, shard):
                self.schedule()

        self._read(ask.group, ask.query, answer)

    def _on_answer(self, node: int, _shard: int, said: PartAnswer) -> None:
        self._requests.answer(said.number, node, said.answer)

    def _read(self, group: int, query: list[Any], answer: Answer) -> None:
        match query:
            case [str(kind), *words] if kind in self.readers:
                self.readers[kind](group, words, answer)
            case [str(), *_]:  # of a later version
                answer("-ERR this node runs a version of rafter that has no such parts")
            case _:
                raise PayloadError("a chunk request is malformed")

    def _finish(self, request: _Request, answers: Answers) -> None:
        timeout = f"-TRYAGAIN node {request.node} did not answer in time"
        self._reply(request, next(iter(answers.values()), timeout))

    def _reply(self, request: _Request, answer: Part | str) -> None:
        deliver((request.slot,), (request.position,), (answer,))
        self.schedule()
