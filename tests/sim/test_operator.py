"""The simulated operator: it asks, by an exact command, until a lost node is given up."""

from __future__ import annotations

from typing import Any

from rafterd.cluster_map.records import MapState, NodeRecord, Phase, Replacement
from rafterd.testing.world import World
from tests.sim.intents import Intent
from tests.sim.operator import Operator


class FakeNode:
    """A node as the operator sees it."""

    def __init__(self, node: int) -> None:
        self.node = node
        self.incarnation = 10 * node
        self.map_state: MapState | None = MapState(
            3, {each: NodeRecord(each, 10 * each, "h", 1) for each in (1, 2, 3)}
        )
        self.starts = 0

    def lose_disk(self) -> None:
        self.incarnation = 0
        self.map_state = None

    def start(self) -> None:
        self.starts += 1


class FakeClient:
    """Its commands are answered at once, with what is of no use."""

    is_idle = True

    def __init__(self) -> None:
        self.done: list[str] = []

    def ask(self, intents: list[Intent]) -> None:
        self.done += map(str, intents)

    def move_on(self) -> None:
        self.done.append("elsewhere")


class Bench:
    def __init__(self) -> None:
        self.world = World(1)
        self.nodes: Any = {number: FakeNode(number) for number in (1, 2, 3)}
        self.client: Any = FakeClient()
        self.operator = Operator(self.world, self.nodes, lambda: self.client)

    def run(self, seconds: float) -> None:
        self.world.run_until(self.world.now + seconds)

    def change_map(self, node: int, state: MapState) -> None:
        self.nodes[node].map_state = state

    def given_up(self) -> MapState:
        """Return a map in which node 2 is being replaced."""
        old: MapState = self.nodes[1].map_state
        running = Replacement(2, 20, Phase.LEAVING, [0])
        return old._replace(version=4, replacements={2: running})


def test_a_node_is_lost_only_if_all_others_know_it() -> None:
    bench = Bench()
    known = bench.nodes[3].map_state
    assert bench.operator.can_lose(bench.nodes[2])
    bench.nodes[3].map_state = None
    assert not bench.operator.can_lose(bench.nodes[2]), "one is down, and may have been for long"
    vacant = {**known.nodes, 2: NodeRecord(2, 0, "h", 1)}
    bench.change_map(3, known._replace(nodes=vacant))
    assert not bench.operator.can_lose(bench.nodes[2]), "one would let in whoever comes"


def test_the_operator_retries_at_other_nodes_until_the_map_changes() -> None:
    bench = Bench()
    assert bench.operator.is_done()
    bench.operator.replace(bench.nodes[2])
    assert not bench.operator.can_lose(bench.nodes[2]), "there is nothing yet that could be lost"
    bench.run(10.0)
    assert bench.nodes[2].starts == 1
    assert bench.client.done[:3] == [
        "RAFTER.REPLACE 2 0000000000000014 FORCE", "elsewhere",
        "RAFTER.REPLACE 2 0000000000000014 FORCE",
    ]  # fmt: skip
    bench.change_map(1, bench.given_up())
    bench.run(1.0)
    asked = len(bench.client.done)
    bench.run(10.0)
    assert len(bench.client.done) == asked
    assert not bench.operator.is_done()
    bench.change_map(1, bench.given_up()._replace(version=5, replacements={}))
    assert bench.operator.is_done()


def test_an_outdated_map_proves_nothing() -> None:
    """A node that has just started shows an old one, without the incarnation that is lost."""
    bench = Bench()
    bench.operator.replace(bench.nodes[2])
    founded = {each: NodeRecord(each, 0, "h", 1) for each in (1, 2, 3)}
    for node in (1, 3):
        bench.change_map(node, MapState(1, founded))
    bench.run(10.0)
    assert not bench.operator.is_done()
    assert bench.client.done
