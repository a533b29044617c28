"""What a gateway asks the nodes: see `rafterd.shard.guest_desk` for their side."""

import asyncio
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from functools import partial
from typing import Any, Final

from rafter_kv.results import Result
from rafter_kv.server.front_end.acl.cluster_settings import Finish
from rafter_kv.server.front_end.monitoring.command_watch import TOO_MANY
from rafter_transport.payload import PayloadError
from rafterd import __version__
from rafterd.multiraft.admin import Handlers
from rafterd.multiraft.engine.environment import Environment
from rafterd.rpc import Answers, RpcTracker
from rafterd.shard.gateway.host import GatewayHost
from rafterd.shard.guest_desk import AskInfo, Greet, Greeting, GuestAnswer, GuestQuery

PATIENCE_SECONDS: Final = 0.25
"""A query goes to a further node after this time. The first answer counts."""
GREET_SECONDS: Final = 10.0
INFO_SECONDS: Final = 0.1
"""So long the fields of a node are current. Its counters are as old."""
INFO_WAIT_SECONDS: Final = 1.0
_ANY_NODE: Final = "any"
_NO_ANSWER: Final = "-TIMEOUT No node has answered in time: the outcome is unknown"


@dataclass(slots=True)
class _Asking:
    query: GuestQuery
    finish: Callable[[GuestAnswer | None], None]
    deadline_seconds: float
    patience_seconds: float


class NodeQueries:
    """Implements `rafter_kv.server.front_end.gateway.Gateway`. Call it on the shard's loop."""

    def __init__(
        self,
        host: GatewayHost,
        loop: asyncio.AbstractEventLoop,
        environment: Environment,
        timeout_seconds: float,
    ) -> None:
        self._host = host
        self._loop = loop
        self._elapsed_seconds = environment.elapsed_seconds
        self._timeout_seconds = timeout_seconds
        # A random start: answers to an earlier process of this shard may still arrive.
        self._requests = RpcTracker(
            self._finish, timeout_seconds, loop.call_later, last_number=environment.random_bits(48)
        )
        self._nodes: list[int] = []  # the connected ones; the last to answer comes first
        self._greeted: dict[int, tuple[int, int]] = {}  # by node: the number, and when it left
        self._greet_seconds = 0.0
        self.greeting: Greeting | None = None
        """The newest one, or None before the first."""
        self.node_info: Mapping[str, Mapping[str, object]] = {}
        self._info_seconds = -INFO_SECONDS
        self._info_waiters: list[Callable[[], None]] = []
        self.handlers: Handlers = {GuestAnswer: self._on_answer}

    @property
    def is_connected(self) -> bool:
        """Whether any node is connected."""
        return bool(self._nodes)

    def link_changed(self, node: int, is_up: bool) -> None:
        """Follow the link to shard 0 of a node."""
        self._nodes = [each for each in self._nodes if each != node]
        self._greeted.pop(node, None)
        if is_up:
            self._nodes.append(node)
            self._greet(node)

    def housekeep(self) -> None:
        """Ask for the time and the files again if that is due. Call it once a second."""
        if self._loop.time() >= self._greet_seconds:
            is_silent = any(node in self._greeted for node in self._nodes[:1])
            for node in self._nodes if is_silent else self._nodes[:1]:
                self._greet(node)

    def _greet(self, node: int) -> None:
        number = self._requests.next_number()
        self._greeted[node] = number, self._host.clock.elapsed_ms()
        self._post(Greet(number, __version__), node)

    def _use(self, greeting: Greeting, sent_ms: int) -> None:
        """Correct the clock as far as it is refuted: the node read its own after `sent_ms`."""
        clock = self._host.clock
        earliest_ms, latest_ms = greeting.unix_ms - clock.elapsed_ms(), greeting.unix_ms - sent_ms
        clock.epoch_ms = max(earliest_ms - 1, min(clock.epoch_ms, latest_ms + 1))
        self.greeting, self._greet_seconds = greeting, self._loop.time() + GREET_SECONDS

    def time_microseconds(self) -> int:
        """See `Gateway`."""
        return 1000 * self._host.clock.epoch_ms + int(1e6 * self._elapsed_seconds())

    def refresh_info(self, then: Callable[[], None]) -> None:
        """See `Gateway`."""
        if self._loop.time() < self._info_seconds + INFO_SECONDS or not self._nodes:
            then()
            return
        self._info_waiters.append(then)
        if len(self._info_waiters) == 1:
            self._ask(AskInfo, self._info_arrived, INFO_WAIT_SECONDS, PATIENCE_SECONDS)

    def _info_arrived(self, answer: GuestAnswer | None) -> None:
        waiters, self._info_waiters, self._info_seconds = self._info_waiters, [], self._loop.time()
        if answer is not None:
            self.node_info = _decode(answer, dict[str, dict[str, Any]], self.node_info)
        for then in waiters:
            then()

    def request(
        self, make_query: Callable[[int], GuestQuery], finish: Finish, *, is_write: bool = True
    ) -> None:
        """Pass on a client's command that may be repeated, and call `finish` later.

        A write gets more time at each node, since a repetition costs a log entry.
        """

        def answered(answer: GuestAnswer | None) -> None:
            reply: Result = _NO_ANSWER if answer is None else _decode(answer, object, _NO_ANSWER)
            finish(reply)

        if self._requests.is_full:
            self._loop.call_soon(finish, TOO_MANY)
        else:
            patience_seconds = self._timeout_seconds / 3 if is_write else PATIENCE_SECONDS
            self._ask(make_query, answered, self._timeout_seconds, patience_seconds)

    def _ask(
        self,
        make_query: Callable[[int], GuestQuery],
        finish: Callable[[GuestAnswer | None], None],
        seconds_max: float,
        patience_seconds: float,
    ) -> None:
        query = make_query(self._requests.next_number())
        asking = _Asking(query, finish, self._loop.time() + seconds_max, patience_seconds)
        self._requests.begin(query.number, [_ANY_NODE], asking)
        self._attempt(query.number, 0)

    def _attempt(self, number: int, attempts: int) -> None:
        asking = self._requests.awaiting(number, _ANY_NODE)
        if asking is None:
            return
        if self._loop.time() >= asking.deadline_seconds:
            self._requests.answer(number, _ANY_NODE)
            return
        if self._nodes:
            self._post(asking.query, self._nodes[attempts % len(self._nodes)])
        self._loop.call_later(asking.patience_seconds, partial(self._attempt, number, attempts + 1))

    def _post(self, query: GuestQuery, node: int) -> None:
        query.post(self._host.exchanger, node, 0)
        self._host.scheduler.schedule()

    def _on_answer(self, node: int, _shard: int, answer: GuestAnswer) -> None:
        number, sent_ms = self._greeted.get(node, (0, 0))
        is_first = self._requests.awaiting(answer.number, _ANY_NODE) is not None
        if answer.number == number:
            del self._greeted[node]
            is_first = self._loop.time() >= self._greet_seconds
            if is_first:
                self._use(answer.decode(answer.packed, Greeting), sent_ms)
        if is_first:
            self._nodes.sort(key=lambda each: each != node)
        self._requests.answer(answer.number, _ANY_NODE, answer)

    def _finish(self, asking: _Asking, answers: Answers) -> None:
        asking.finish(answers.get(_ANY_NODE))
        self._host.scheduler.schedule()


def _decode(answer: GuestAnswer, kind: Any, default: Any) -> Any:  # noqa: ANN401 - of that kind
    try:
        return answer.decode(answer.packed, kind)
    except PayloadError:
        return default
