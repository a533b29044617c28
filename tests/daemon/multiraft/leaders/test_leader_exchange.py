"""The exchange of leaders between several nodes, over links that the test makes and breaks."""

from __future__ import annotations

from typing import Any

import pytest

from rafter_transport import Channel, PayloadError
from rafter_transport.payload import pack_item, unpack
from rafterd.multiraft.leaders.leader_exchange import GROUPS_PER_ITEM_MAX, LeaderExchange
from rafterd.multiraft.shared import SharedState
from tests.daemon.admin_kit import receive

GROUPS = 6


class Node:
    """Shard 0 of a node, and the `PeerLinks` that it has."""

    def __init__(self, number: int, world: dict[int, Node], groups: int = GROUPS) -> None:
        self.number = number
        self.world = world
        self.links: set[int] = set()
        self.sent = 0
        self.scheduled = 0
        self.is_full = False
        self.shared = SharedState(2, groups)
        self.news = LeaderExchange(self.shared, self, self._schedule)
        world[number] = self

    def _schedule(self) -> None:
        self.scheduled += 1

    def post(self, node: int, shard: int, channel: Channel, item: Any) -> bool:
        assert (shard, channel) == (0, Channel.ADMIN)
        assert node in self.links, "nothing is posted where no link leads"
        if self.is_full:
            return False
        self.sent += 1
        receive(self.world[node].news, self.number, 0, [unpack(pack_item(item))])
        return True

    def flush(self) -> None:
        """Nothing is kept back."""

    def link(self, node: int, *, is_up: bool = True) -> None:
        (self.links.add if is_up else self.links.discard)(node)
        self.news.link_changed(node, 0, is_up)


def make_nodes(count: int = 3, groups: int = GROUPS) -> list[Node]:
    """Return nodes that are all linked."""
    world: dict[int, Node] = {}
    nodes = [Node(number, world, groups) for number in range(1, count + 1)]
    for node in nodes:
        for other in world:
            if other != node.number:
                node.link(other)
    return nodes


def tick(nodes: list[Node], times: int = 2) -> None:
    for _ in range(times):
        for node in nodes:
            node.news.tick()


def test_a_node_without_a_replica_learns_the_leader_and_each_new_one() -> None:
    nodes = make_nodes()
    first, second, outsider = nodes
    first.shared.set_route(4, 1, 5)
    second.shared.set_route(4, 1, 5)
    tick(nodes)
    assert outsider.shared.newest_route(4) == (1, 5)
    second.shared.set_route(4, 2, 6)
    tick(nodes)
    assert outsider.shared.newest_route(4) == (2, 6), "the first still believes in itself"


def test_nothing_is_sent_while_no_leader_changes() -> None:
    nodes = make_nodes()
    nodes[0].shared.set_route(1, 1, 1)
    tick(nodes)
    sent = [node.sent for node in nodes]
    assert all(sent)
    assert all(node.scheduled for node in nodes)
    tick(nodes, 20)
    assert [node.sent for node in nodes] == sent


def test_a_node_that_connects_later_gets_all_leaders() -> None:
    nodes = make_nodes(2)
    nodes[0].shared.set_route(1, 1, 3)
    nodes[0].shared.set_route(2, 2, 4)
    tick(nodes)
    late = Node(3, nodes[0].world)
    late.link(1)
    nodes[0].link(3)
    tick([*nodes, late])
    assert [late.shared.newest_route(group) for group in (1, 2, 3)] == [(1, 3), (2, 4), (0, 0)]


def test_the_report_of_an_unreachable_node_does_not_count() -> None:
    nodes = make_nodes()
    first, second, outsider = nodes
    first.shared.set_route(1, 1, 5)
    first.shared.set_route(2, 1, 5)
    second.shared.set_route(2, 1, 5)
    tick(nodes)
    outsider.link(1, is_up=False)
    assert outsider.shared.newest_route(1) == (0, 0)
    assert outsider.shared.newest_route(2) == (1, 5), "the second node says so as well"


def test_all_leaders_are_known_again_after_a_link_broke_in_one_direction() -> None:
    nodes = make_nodes(2)
    first, outsider = nodes
    first.shared.set_route(1, 1, 5)
    tick(nodes)
    outsider.link(1, is_up=False)
    first.shared.set_route(2, 1, 5)
    tick(nodes)
    assert outsider.shared.newest_route(2) == (0, 0)
    outsider.link(1)
    tick(nodes)
    assert [outsider.shared.newest_route(group) for group in (1, 2)] == [(1, 5), (1, 5)]


def test_a_leader_that_stepped_down_counts_until_no_node_reports_it() -> None:
    nodes = make_nodes()
    first, second, outsider = nodes
    for node in (first, second):
        node.shared.set_route(1, 1, 5)
    tick(nodes)
    first.shared.set_route(1, 0, 5)
    tick(nodes)
    assert outsider.shared.newest_route(1) == (1, 5)
    second.shared.set_route(1, 0, 5)
    tick(nodes)
    assert outsider.shared.newest_route(1) == (0, 5)


def test_many_groups_are_sent_in_parts_and_refused_parts_again() -> None:
    groups = 2 * GROUPS_PER_ITEM_MAX + 10
    nodes = make_nodes(2, groups)
    first, outsider = nodes
    for group in range(1, groups + 1):
        first.shared.set_route(group, 1, group)
    first.is_full = True
    tick(nodes)
    assert not first.sent
    first.is_full = False
    tick(nodes, 1)
    known = sum(outsider.shared.newest_route(group)[0] for group in range(1, groups + 1))
    assert known == GROUPS_PER_ITEM_MAX
    tick(nodes)
    assert all(outsider.shared.newest_route(g) == (1, g) for g in range(1, groups + 1))


def test_links_to_shards_other_than_0_are_ignored() -> None:
    nodes = make_nodes(2)
    nodes[0].shared.set_route(1, 1, 5)
    tick(nodes)
    nodes[1].news.link_changed(1, 1, False)
    assert nodes[1].shared.newest_route(1) == (1, 5)


@pytest.mark.parametrize(
    "item",
    [
        ["leaders", 0],
        ["leaders", 0, 5],
        ["leaders", 0, [1, 2]],
        ["leaders", 0, [1, 2, "3"]],
        ["leaders", 0, [1, True, 3]],
        ["leaders", 0, [1, 1 << 16, 3]],
        ["leaders", 0, [1, 1, 1 << 48]],
        ["leaders", 0, [1, -1, 3]],
    ],
)
def test_malformed_news_are_the_peers_error(item: Any) -> None:
    nodes = make_nodes(2)
    with pytest.raises(PayloadError):
        receive(nodes[0].news, 2, 0, [item])


def test_items_of_other_names_and_unknown_groups_are_ignored() -> None:
    nodes = make_nodes(2)
    receive(nodes[0].news, 2, 0, [["status", 1], ["leaders", 0, [99, 1, 1, 1, 2, 3], "more"]])
    assert nodes[0].shared.newest_route(1) == (2, 3)


def test_the_leader_of_a_new_group_is_kept_until_the_map_has_the_group() -> None:
    early, late = nodes = make_nodes(2, groups=1)
    early.shared.add_groups(2)
    early.shared.set_route(2, 1, 5)
    tick(nodes)
    late.shared.add_groups(2)
    assert late.shared.newest_route(2) == (1, 5)
