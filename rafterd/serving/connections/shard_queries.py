"""Sends queries about clients to the other shards of a node, and collects their answers.

An answer that does not come in time is left out.
"""

from collections.abc import Callable
from functools import partial
from typing import Annotated, Any, Protocol

from msgspec import Meta

from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafterd.multiraft.admin import AdminLinks, AdminMessage, Handlers
from rafterd.rpc import LOCAL, RpcTracker

WAIT_SECONDS = 1.0


class ShardQuery(AdminMessage, tag="shard-asks"):
    """A query, which begins with its kind."""

    is_local = True
    number: int
    query: Annotated[list[Any], Meta(min_length=1)]


class ShardAnswer(AdminMessage, tag="shard-says"):
    """Answers the `ShardQuery` with this number."""

    is_local = True
    number: int
    answer: Any


class ShardLinks(AdminLinks, Protocol):
    """The links to other shards; an `Exchanger` is one."""

    def pending_bytes(self, node: int, shard: int) -> int:
        """Return the bytes that wait for a shard."""


def use_answer(answer: object, use: Callable[[Any], object]) -> None:
    """Call `use` with an answer, or with the outcome of a `Later`."""
    if isinstance(answer, Later):
        answer.begin(use)
    else:
        use(answer)


class ShardQueries:
    """Asks, and answers the queries of others. Runs on the event loop of its shard."""

    def __init__(
        self,
        node: int,
        others: list[int],
        links: ShardLinks,
        answer: Callable[[list[Any]], Any],
        call_later: Callable[..., Any],
        schedule: Callable[[], None],
    ) -> None:
        """`answer` returns this shard's answer. `schedule` requests a round, which sends."""
        self._node = node
        self._others = others
        self._links = links
        self._answer = answer
        self._schedule = schedule
        self._requests = RpcTracker[Callable[[list[Any]], None]](
            lambda finish, answers: finish([*answers.values()]), WAIT_SECONDS, call_later
        )
        self.handlers: Handlers = {ShardQuery: self._on_query, ShardAnswer: self._on_answer}

    def ask(self, query: list[Any], finish: Callable[[list[Any]], None]) -> bool:
        """Call `finish` with the answers of all shards; False if too many queries wait."""
        if self._requests.is_full:
            return False
        number = self._requests.next_number()
        asked = [shard for shard in self._others if self._post(shard, ShardQuery(number, query))]
        self._requests.begin(number, [*asked, LOCAL], finish)
        self._with_answer(query, partial(self._requests.answer, number, LOCAL))
        return True

    def _on_query(self, _node: int, shard: int, ask: ShardQuery) -> None:
        self._with_answer(ask.query, lambda said: self._post(shard, ShardAnswer(ask.number, said)))

    def _on_answer(self, _node: int, shard: int, said: ShardAnswer) -> None:
        self._requests.answer(said.number, shard, said.answer)

    def link_lost(self, shard: int) -> None:
        """Do not wait for a shard that has ended."""
        self._requests.link_lost(shard)

    def _with_answer(self, query: list[Any], use: Callable[[Any], object]) -> None:
        use_answer(self._answer(query), use)

    def _post(self, shard: int, message: AdminMessage) -> bool:
        is_posted = message.post(self._links, self._node, shard)
        if is_posted:
            self._schedule()
        return is_posted
