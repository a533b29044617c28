"""News of groups among nodes, over links that the test makes and breaks."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_transport import Channel, PayloadError
from rafterd.multiraft.engine.group_news import GroupNews, News

ITEM_MAX = 3


class Numbers(News, tag="numbers"):
    pass


class Node:
    """Shard 0 of a node, and the `PeerLinks` that it has: a number for each group."""

    def __init__(self, number: int, world: dict[int, Node]) -> None:
        self.number = number
        self.numbers: dict[int, int] = {}
        self.heard: dict[int, int] = {}
        self.is_full = False
        self.sent = 0
        self.news = GroupNews(
            Numbers, self, lambda: None, width=1, numbers_of=lambda group: [self.numbers[group]],
            known_groups=lambda: self.numbers, groups_per_item_max=ITEM_MAX,
        )  # fmt: skip
        self.world = world
        world[number] = self

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert (shard, channel) == (0, Channel.ADMIN)
        if self.is_full:
            return False
        self.sent += 1
        other = self.world[node]
        for group, told in other.news.receive(self.number, Numbers.parse(item)):
            other.heard[group] = told
        return True

    def flush(self) -> None:
        """Nothing is kept back."""


def make_pair(**numbers: int) -> tuple[Node, Node]:
    """Return two nodes that are linked; the first has numbers for groups from 1 on."""
    world: dict[int, Node] = {}
    first, second = Node(1, world), Node(2, world)
    first.numbers = dict(enumerate(numbers.values(), 1))
    first.news.connected(2)
    second.news.connected(1)
    return first, second


def talk(*nodes: Node, times: int = 3) -> None:
    for _ in range(times):
        for node in nodes:
            node.news.send()


def test_a_node_is_told_everything_once_and_then_each_change() -> None:
    first, second = make_pair(a=5, b=6)
    talk(first, second)
    assert second.heard == {1: 5, 2: 6}
    sent = first.sent, second.sent
    talk(first, second)
    assert (first.sent, second.sent) == sent
    first.numbers[2] = 7
    first.news.add([2])
    talk(first, second)
    assert second.heard == {1: 5, 2: 7}
    assert first.sent == sent[0] + 1


def test_large_updates_are_paged_and_refused_ones_are_resent() -> None:
    first, second = make_pair(**{f"g{number}": number for number in range(ITEM_MAX + 1)})
    first.is_full = True
    talk(first)
    assert not second.heard
    first.is_full = False
    talk(first, times=1)
    assert len(second.heard) == ITEM_MAX
    talk(first)
    assert second.heard == first.numbers


def test_a_node_that_lost_a_link_asks_for_everything_again() -> None:
    first, second = make_pair(a=5)
    talk(first, second)
    assert second.news.telling == {1}
    second.news.disconnected(1)
    second.heard.clear()
    first.news.add([1])
    talk(first, second)
    assert not second.heard
    assert not second.news.telling
    second.news.connected(1)
    talk(second, first)
    assert second.heard == {1: 5}


def test_a_request_is_answered_even_without_data() -> None:
    first, second = make_pair()
    talk(first, second)
    assert first.news.telling == {2}
    assert second.news.telling == {1}


@pytest.mark.parametrize(
    "item", [["numbers", 0], ["numbers", 0, 5], ["numbers", 0, [1]], ["numbers", 0, [1, True]],
             ["numbers", 0, [1, "2"]], ["numbers", 0, [1, -2]], ["numbers", 0, [1, 1 << 64]]]
)  # fmt: skip
def test_malformed_news_are_the_peers_error(item: Any) -> None:
    first, _ = make_pair()
    with pytest.raises(PayloadError):
        first.news.receive(2, Numbers.parse(item))
