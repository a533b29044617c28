"""How nodes learn what groups ask of them, over links that the test makes and breaks."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_transport import Channel, PayloadError
from rafter_transport.payload import pack_item, unpack
from rafterd.cluster_map.load_exchange import (
    GROUPS_PER_TICK,
    PERIOD_SECONDS,
    SMOOTHING_SECONDS,
    LoadExchange,
)
from rafterd.counters import GroupCounter
from rafterd.multiraft.shared import SharedState
from tests.daemon.admin_kit import receive

MIB = 1 << 20


class Node:
    """Shard 0 of a node, and the `PeerLinks` that it has."""

    seconds = 0.0

    def __init__(self, number: int, world: dict[int, Node], groups: int) -> None:
        self.number = number
        self.world = world
        self.sent = 0
        self.shared = SharedState(1, groups)
        self.exchange = LoadExchange(
            node=number,
            shared=self.shared,
            links=self,
            schedule=lambda: None,
            now_seconds=lambda: Node.seconds,
        )
        world[number] = self

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert (shard, channel) == (0, Channel.ADMIN)
        self.sent += 1
        receive(self.world[node].exchange, self.number, 0, [unpack(pack_item(item))])
        return True

    def flush(self) -> None:
        """Nothing is kept back."""

    def link(self, node: int, *, is_up: bool = True) -> None:
        self.exchange.link_changed(node, 0, is_up)

    def use(self, group: int, data_bytes: int, writes: int, reads: int = 0) -> None:
        """Let a group hold data, and execute some more commands here."""
        words = self.shared.group_words(group)
        words[GroupCounter.DATA_BYTES] = data_bytes
        words[GroupCounter.WRITES_TOTAL] += writes
        words[GroupCounter.COMMANDS_TOTAL] += writes + reads


def make_nodes(count: int = 2, groups: int = 3) -> list[Node]:
    Node.seconds = 0.0
    world: dict[int, Node] = {}
    nodes = [Node(number, world, groups) for number in range(1, count + 1)]
    for node in nodes:
        for other in world:
            node.link(other)
    for node in nodes:
        node.exchange.tick()
    return nodes


def pass_period(nodes: list[Node]) -> None:
    Node.seconds += PERIOD_SECONDS
    for _ in range(2):
        for node in nodes:
            node.exchange.tick()


def test_all_nodes_learn_of_a_sustained_load() -> None:
    first, second = nodes = make_nodes()
    for _ in range(int(10 * SMOOTHING_SECONDS / PERIOD_SECONDS)):
        first.use(2, 700 * MIB, 30_000, 60_000)
        second.use(2, 650 * MIB, 0)
        pass_period(nodes)
    for node in nodes:
        (data_bytes, writes, commands) = node.exchange.loads(())[2]
        assert data_bytes == pytest.approx(700 * MIB, rel=0.01)
        assert (writes, commands) == pytest.approx((1000, 3000), rel=0.01)
        assert node.shared.load(2) == [int(data_bytes), int(writes), int(commands)]
        assert node.exchange.loads(()).keys() == {2}


def test_a_short_peak_hardly_counts() -> None:
    first, second = nodes = make_nodes()
    first.use(1, 0, 300_000)
    pass_period(nodes)
    assert 0 < second.exchange.loads(())[1].writes < 1000


def test_an_idle_cluster_sends_nothing() -> None:
    nodes = make_nodes()
    nodes[0].use(1, 5 * MIB, 1000)
    pass_period(nodes)
    pass_period(nodes)
    sent = [node.sent for node in nodes]
    assert sent[0] > 0
    for _ in range(5):
        pass_period(nodes)
    assert [node.sent for node in nodes] == sent


def test_a_new_peer_gets_all_loads_and_a_lost_peer_is_forgotten() -> None:
    first, second = nodes = make_nodes()
    second.link(1, is_up=False)
    first.use(3, 900 * MIB, 0)
    pass_period(nodes)
    assert 3 not in second.exchange.loads(())
    first.link(2, is_up=False)
    first.link(2)
    second.link(1)
    pass_period(nodes)
    assert second.exchange.loads(())[3].data_bytes > 0
    second.link(1, is_up=False)
    for _ in range(int(30 * SMOOTHING_SECONDS / PERIOD_SECONDS)):
        pass_period([second])
    assert 3 not in second.exchange.loads(())


def test_each_group_is_polled_once_per_period() -> None:
    (node,) = nodes = make_nodes(1, 3 * GROUPS_PER_TICK)
    last = 3 * GROUPS_PER_TICK
    pass_period(nodes)
    node.use(last, 900 * MIB, 0)
    for _ in range(2):
        pass_period(nodes)
    assert node.exchange.loads(()).keys() == {last}


@pytest.mark.parametrize(
    "item", [["loads", 0], ["loads", 0, [1, 2, 3]], ["loads", 0, [1, 2, 3, -1]]]
)
def test_malformed_load_reports_are_refused(item: list[Any]) -> None:
    nodes = make_nodes()
    with pytest.raises(PayloadError):
        receive(nodes[0].exchange, 2, 0, [item])
    receive(nodes[0].exchange, 2, 0, [["another", 0, "thing"]])


def test_loads_count_only_if_all_nodes_report_theirs() -> None:
    first, second = nodes = make_nodes()
    first.use(1, 900 * MIB, 0)
    pass_period(nodes)
    assert first.exchange.loads((1, 2)).keys() == {1}
    assert first.exchange.loads((1, 2, 3)) == {}, "the third has an older version"
    first.link(2, is_up=False)
    assert first.exchange.loads((1, 2)) == {}
    assert second.exchange.loads((1, 2)).keys() == {1}


def test_a_node_asks_again_for_what_came_before_its_link_was_up() -> None:
    first, second = nodes = make_nodes()
    first.use(1, 900 * MIB, 0)
    pass_period(nodes)
    second.link(1, is_up=False)
    first.link(2, is_up=False)
    first.link(2)
    for node in nodes:
        node.exchange.tick()
    assert second.exchange.loads((1, 2)) == {}
    second.link(1)
    for _ in range(2):
        pass_period(nodes)
    assert first.exchange.loads((1, 2)).keys() == {1}
    assert second.exchange.loads((1, 2)).keys() == {1}
