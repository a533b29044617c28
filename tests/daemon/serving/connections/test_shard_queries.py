"""Queries between three shards over fake links."""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import Any

from rafter_kv.server.front_end.monitoring.command_watch import Later
from rafter_transport import Channel
from rafter_transport.payload import pack_item, unpack
from rafterd.rpc import REQUESTS_MAX
from rafterd.serving.connections.shard_queries import WAIT_SECONDS, ShardQueries
from tests.daemon.admin_kit import receive


class Node:
    """Three shards, which answer a question with it and their number."""

    def __init__(self) -> None:
        self.down: set[int] = set()
        self.mail: deque[tuple[int, int, Any]] = deque()
        self.timers: list[tuple[Callable[[int], None], int]] = []
        self.scheduled = 0
        self.begun: list[Callable[[Any], object]] = []
        self.shards = [self._make(shard) for shard in range(3)]

    def _make(self, shard: int) -> ShardQueries:
        node = self

        class Links:
            def post(self, number: int, to: int, channel: Channel, item: Any) -> bool:
                assert (number, channel) == (1, Channel.ADMIN)
                if to not in node.down:
                    node.mail.append((shard, to, unpack(pack_item(item))))
                return to not in node.down

            def pending_bytes(self, number: int, to: int) -> int:
                return 0

        others = [other for other in range(3) if other != shard]

        def answer(question: list[Any]) -> Any:
            return Later(node.begun.append) if question == ["slow"] else [*question, shard]

        return ShardQueries(
            1,
            others,
            Links(),
            answer,
            self._call_later,
            self._schedule,
        )

    def _call_later(self, seconds: float, action: Callable[[int], None], number: int) -> None:
        assert seconds == WAIT_SECONDS
        self.timers.append((action, number))

    def _schedule(self) -> None:
        self.scheduled += 1

    def ask(self, question: str = "what") -> list[Any]:
        """Have shard 0 ask; return what is filled with the answers."""
        answers: list[Any] = []
        assert self.shards[0].ask([question], answers.extend)
        return answers

    def carry(self) -> None:
        while self.mail:
            sender, to, item = self.mail.popleft()
            receive(self.shards[to], 1, sender, [item])


def test_all_shards_answer() -> None:
    node = Node()
    answers = node.ask()
    assert answers == []
    node.carry()
    assert sorted(answers) == [["what", 0], ["what", 1], ["what", 2]]
    assert node.scheduled == 4


def test_an_answer_may_be_delayed() -> None:
    node = Node()
    answers = node.ask("slow")
    node.carry()
    assert answers == []
    for number, finish in enumerate(node.begun):
        finish(number)
    node.carry()
    assert sorted(answers) == [0, 1, 2]


def test_dead_shards_are_not_awaited() -> None:
    node = Node()
    node.down = {1}
    answers = node.ask()
    node.mail.clear()
    node.shards[0].link_lost(1)
    assert answers == []
    node.shards[0].link_lost(2)
    assert answers == [["what", 0]]
    node.down = {1, 2}
    assert node.ask() == [["what", 0]]


def test_answers_after_the_timeout_are_ignored() -> None:
    node = Node()
    answers = node.ask()
    late = node.mail.pop()
    node.carry()
    for action, number in node.timers:
        action(number)
    assert sorted(answers) == [["what", 0], ["what", 1]]
    node.mail.append(late)
    node.carry()
    assert len(answers) == 2


def test_pending_queries_are_bounded() -> None:
    node = Node()
    for _ in range(REQUESTS_MAX):
        node.ask()
    assert not node.shards[0].ask(["what"], lambda _: None)
