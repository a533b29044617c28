"""Queries all clients of a node, and reaches each exactly once even while connections move.

The asking shard stops all moves, and queries every shard. Once a shard has answered, no connection
leaves it. So a connection that was missed is in a mailbox or has arrived since, and a second query
covers only those.
"""

from collections.abc import Callable
from functools import partial
from typing import Any, Final

from rafter_kv.server.commands.client_queries import limited_to
from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafterd.serving.connections.shard_queries import WAIT_SECONDS, ShardQueries, use_answer

PRESENT: Final = "present-clients"
"""a query: the shard's number, its count of arrivals, and its answer"""
ARRIVED: Final = "arrived-clients"
"""a query, and that count for each shard: its answer for later arrivals, or None"""


class Moves:
    """The connection moves of one shard. In this base class, there are none."""

    arrivals_total = 0

    def stop_moves(self, seconds: float) -> None:
        """Keep the connections of all shards in place for this long. 0 ends the shard's request."""

    def find_arrivals(self, _since: int, finish: Callable[[list[int]], object]) -> None:
        """Receive the waiting connections, and pass on the IDs after an `arrivals_total`."""
        finish([])


class ClientSearch:
    """Both ends of such queries on one shard. `answer` is for the shard's own clients."""

    def __init__(
        self, shard: int, queries: ShardQueries, answer: Callable[[list[Any]], Any]
    ) -> None:
        self.moves = Moves()
        self._shard = shard
        self._queries = queries
        self._answer = answer
        self._count = 0

    def ask(self, query: list[Any], finish: Callable[[list[Any]], None]) -> bool:
        """Like `ShardQueries.ask`, but a shard may contribute two answers."""

        def ask_again(present: list[Any]) -> None:
            counts = [[shard, count] for shard, count, _ in present]
            end = partial(self._end, finish, [answer for _, _, answer in present])
            if not self._queries.ask([ARRIVED, query, counts], end):
                raise AssertionError("the first query has just made room")

        self._count += 1
        self.moves.stop_moves(3 * WAIT_SECONDS)  # it expires if this shard dies
        is_asked = self._queries.ask([PRESENT, query], ask_again)
        if not is_asked:
            self._release()
        return is_asked

    def _end(self, finish: Callable[[list[Any]], None], first: list[Any], late: list[Any]) -> None:
        self._release()
        finish(first + [answer for answer in late if answer is not None])

    def _release(self) -> None:
        self._count -= 1
        if not self._count:
            self.moves.stop_moves(0.0)

    def answer_present(self, arguments: list[Any]) -> Later:
        """Answer PRESENT."""
        head = [self._shard, self.moves.arrivals_total]
        return Later(lambda finish: self._run(arguments[0], lambda said: finish([*head, said])))

    def answer_arrived(self, arguments: list[Any]) -> Later | None:
        """Answer ARRIVED."""
        query, since = arguments[0], dict(arguments[1]).get(self._shard)
        if since is None:  # its first answer came too late
            return None

        def found(finish: Callable[[Any], object], ids: list[int]) -> None:
            if ids:
                self._run(limited_to(query, ids), finish)
            else:
                finish(None)

        return Later(lambda finish: self.moves.find_arrivals(since, partial(found, finish)))

    def _run(self, query: list[Any], use: Callable[[Any], object]) -> None:
        use_answer(self._answer(query), use)
