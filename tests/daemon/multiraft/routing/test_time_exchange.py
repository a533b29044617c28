from __future__ import annotations

from typing import Any

import pytest

from rafter_transport.payload import Channel, PayloadError
from rafterd.multiraft.routing.time_exchange import TimeExchange
from tests.daemon.admin_kit import receive
from tests.daemon.multiraft.routing.clocks import HOUR, NOON, Hands


class Node:
    """One shard of a node; what it posts is kept."""

    def __init__(self, number: int) -> None:
        self.hands = Hands()
        self.sent: list[tuple[int, int, Any]] = []
        self.exchange = TimeExchange(number, 0, self.hands.clock, self)

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert channel is Channel.ADMIN
        self.sent.append((node, shard, item))
        return True

    def flush(self) -> None:
        return

    def taken(self) -> list[tuple[int, int, Any]]:
        sent, self.sent = self.sent, []
        return sent


def test_the_time_is_sent_on_connect_and_periodically() -> None:
    node = Node(1)
    node.exchange.link_changed(2, 0, is_up=True)
    expected = [(2, 0, ["time", NOON + node.hands.elapsed, 0, 0])]
    assert node.taken() == expected
    node.exchange.send_time()
    assert node.taken() == expected
    node.exchange.link_changed(2, 0, is_up=False)
    node.exchange.send_time()
    assert node.taken() == []


def test_a_node_with_a_wrong_clock_learns_so_from_its_first_peer() -> None:
    node = Node(1)
    node.hands.ahead = HOUR
    node.hands.poll(100_000)
    assert node.hands.error == HOUR
    item = ["time", NOON + node.hands.elapsed]
    receive(node.exchange, 2, 0, [["status", 7], item, ["status-of", 8]])
    assert node.hands.error == 0


def test_shards_of_one_node_share_the_time_of_groups_but_have_one_vote() -> None:
    node, other = Node(1), Node(1)
    node.exchange.groups_epoch_ms = NOON - HOUR
    node.hands.ahead = HOUR
    node.exchange.link_changed(1, 1, is_up=True)
    other.hands.clock.log_epoch_ms = NOON + HOUR
    receive(other.exchange, 1, 1, [item for _, _, item in node.taken()])
    assert (other.hands.clock.group_epochs_ms(), other.hands.error) == ([NOON - HOUR], 0)


def test_the_time_of_groups_is_reported_only_while_it_differs_from_the_wall_clock() -> None:
    node = Node(1)
    for epoch_ms, reported_ms in ((NOON - HOUR, [NOON - HOUR]), (NOON - 500, [])):
        node.exchange.groups_epoch_ms = epoch_ms
        node.exchange.send_time()
        assert node.hands.clock.group_epochs_ms() == reported_ms


@pytest.mark.parametrize("item", [["time"], ["time", "noon"], ["time", True], ["time", 1.5]])
def test_an_invalid_time_is_a_peer_error(item: list[Any]) -> None:
    with pytest.raises(PayloadError):
        receive(Node(1).exchange, 2, 0, [item])
