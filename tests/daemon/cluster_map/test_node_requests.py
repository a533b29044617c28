"""RAFTER.NODE: what an operator asks for, and what becomes of it."""

from __future__ import annotations

from pathlib import Path
from typing import Any, cast

import pytest

from rafter_kv.server.connection.connection import RespConnection
from rafter_kv.server.front_end.in_flight.reply_slot import ReplySlot
from rafterd.cluster_map.layout import (
    AddNode,
    LayoutCommand,
    LayoutRecord,
    NodePlan,
    SetReplication,
    Stage,
    StageNode,
)
from rafterd.cluster_map.messages import Publication
from rafterd.cluster_map.node_requests import NodeRequests
from rafterd.cluster_map.records import NodeRecord
from rafterd.cluster_map.requests import MapRequests
from rafterd.config.joining import read_token
from tests.daemon.shard_kit import make_config
from tests.kv.fake_front_end import FakeFrontEnd

NODES = [NodeRecord(node, 10 * node, f"10.0.0.{node}", 17379) for node in range(1, 6)]

AS_FOUNDED = LayoutRecord()


class Bench:
    def __init__(
        self, directory: Path, nodes: list[NodeRecord], layout: LayoutRecord = AS_FOUNDED
    ) -> None:
        self.config = make_config(directory, nodes=3, groups=2)
        self.asked: list[tuple[LayoutCommand, Any]] = []
        self.requests = NodeRequests(
            self.config, cast("MapRequests", self), lambda: Publication(1, nodes, layout=layout)
        )

    def change(
        self, command: LayoutCommand, slot: ReplySlot, position: int, reply: Any = "+OK"
    ) -> None:
        self.asked.append((command, reply))

    def ask(self, action: str, argument: str) -> Any:
        slot = ReplySlot(RespConnection(FakeFrontEnd()), 1, 0)
        self.requests.request(action, argument, slot, 0)
        return slot.replies[0]


def test_a_new_node_gets_the_next_id_a_token_and_some_nodes_to_join(tmp_path: Path) -> None:
    bench = Bench(tmp_path, NODES)
    bench.ask("add", "10.0.0.9:17379")
    ((command, (node, text, joined)),) = bench.asked
    assert command == AddNode(6, "10.0.0.9", 17379)
    assert joined == [b"1@10.0.0.1:17379", b"2@10.0.0.2:17379", b"3@10.0.0.3:17379"]
    token = read_token(text.decode())
    assert (node, token.node, token.address) == (6, 6, "10.0.0.9:17379")
    assert (token.cluster_id, token.founders) == (bench.config.cluster_id, (1, 2, 3))


def test_an_existing_node_can_get_its_token_again(tmp_path: Path) -> None:
    bench = Bench(tmp_path, NODES)
    node, text, joined = bench.ask("token", "1")
    assert read_token(text.decode()).address == "10.0.0.1:17379"
    assert (node, joined[0]) == (1, b"2@10.0.0.2:17379")
    assert bench.ask("token", "9") == "-ERR node 9 is not in the cluster's map"
    assert not bench.asked


def test_a_new_node_joins_nodes_that_stay(tmp_path: Path) -> None:
    leaving = LayoutRecord(plans=[NodePlan(1, stage=Stage.REMOVING), NodePlan(2)])
    joined = Bench(tmp_path, NODES, leaving).ask("token", "3")[2]
    assert joined == [b"2@10.0.0.2:17379", b"4@10.0.0.4:17379", b"5@10.0.0.5:17379"]


def test_a_new_node_gets_seed_nodes_before_any_has_connected(tmp_path: Path) -> None:
    founded = [NodeRecord(node, 0, f"10.0.0.{node}", 17379) for node in (1, 2)]
    assert Bench(tmp_path, founded).ask("token", "2")[2] == [b"1@10.0.0.1:17379"]


def test_a_request_that_is_repeated_is_about_the_same_node(tmp_path: Path) -> None:
    invited = NodeRecord(6, 0, "10.0.0.9", 17379)
    bench = Bench(tmp_path, [*NODES, invited, NodeRecord(7, 0, "10.0.0.10", 17379)])
    bench.ask("add", "10.0.0.9:17379")
    assert bench.asked[0][0] == AddNode(6, "10.0.0.9", 17379)


def test_stages_and_replication_are_numbers(tmp_path: Path) -> None:
    bench = Bench(tmp_path, NODES)
    for action, argument in (("drain", "2"), ("remove", "3"), ("serve", "2"), ("replication", "5")):
        bench.ask(action, argument)
    assert [command for command, _ in bench.asked] == [
        StageNode(2, Stage.DRAINING), StageNode(3, Stage.REMOVING), StageNode(2, Stage.SERVING),
        SetReplication(5),
    ]  # fmt: skip


@pytest.mark.parametrize(
    ("action", "argument", "reason"),
    [
        ("drain", "two", "is no number from 1 to 65535"),
        ("drain", "٣", "is no number from 1 to 65535"),
        ("replication", "0", "is no number from 1 to 256"),
        ("add", "10.0.0.9", "expected"),
        ("add", "0.0.0.0:17379", "other nodes cannot connect to 0.0.0.0:17379"),
    ],
)
def test_invalid_requests_are_refused_at_once(
    tmp_path: Path, action: str, argument: str, reason: str
) -> None:
    bench = Bench(tmp_path, NODES)
    answer = bench.ask(action, argument)
    assert answer.startswith("-ERR ")
    assert reason in answer
    assert not bench.asked
