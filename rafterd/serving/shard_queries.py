"""Queries of a shard to the other shards of its node, about their clients.

Items of the channel ADMIN: ["shard-asks", number, query] and ["shard-says", number, answer]. An
answer that does not come in time is left out.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Protocol

from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafter_transport.payload import Channel
from rafterd.rpc import LOCAL, RpcTracker

WAIT_SECONDS = 1.0

_QUERY = "shard-asks"
_ANSWER = "shard-says"


class ShardLinks(Protocol):
    """The links to other shards; an `Exchanger` is one."""

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:  # noqa: ANN401
        """Queue one item for the next flush; False when it was refused."""

    def pending_bytes(self, node: int, shard: int) -> int:
        """Return the bytes that wait for a shard."""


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

    def ask(self, query: list[Any], finish: Callable[[list[Any]], None]) -> bool:
        """Call `finish` with the answers of all shards; False if too many queries wait."""
        if self._requests.is_full:
            return False
        number = self._requests.next_number()
        asked = [shard for shard in self._others if self._post(shard, _QUERY, number, query)]
        self._requests.begin(number, [*asked, LOCAL], finish)
        self._with_answer(query, partial(self._requests.answer, number, LOCAL))
        return True

    def receive(self, shard: int, item: list[Any]) -> None:
        """Handle an item from another local shard, ignoring those for other components."""
        match item:
            case [str(name), int(number), list(query)] if name == _QUERY:
                self._with_answer(query, lambda answer: self._post(shard, _ANSWER, number, answer))
            case [str(name), int(number), answer] if name == _ANSWER:
                self._requests.answer(number, shard, answer)

    def link_lost(self, shard: int) -> None:
        """Do not wait for a shard that has ended."""
        self._requests.link_lost(shard)

    def _with_answer(self, query: list[Any], use: Callable[[Any], object]) -> None:
        answer = self._answer(query)
        if isinstance(answer, Later):
            answer.begin(use)
        else:
            use(answer)

    def _post(self, shard: int, name: str, number: int, content: object) -> bool:
        is_posted = self._links.post(self._node, shard, Channel.ADMIN, [name, number, content])
        if is_posted:
            self._schedule()
        return is_posted
