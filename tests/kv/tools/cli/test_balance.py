"""rafter-cli balance, against a server of the test."""

from __future__ import annotations

import json

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import answer_status, group_row, node_row, run

GIB = 1 << 30


def test_balance_shows_what_moves_and_the_data_that_go_with_it(server: RespServer) -> None:
    nodes = [node_row(1), node_row(2, stage="draining"), node_row(3), node_row(4, incarnation="")]
    groups = [
        group_row(1, 1, 2, data_bytes=5), group_row(2, 3, 1), group_row(3, 3, 2, moving=1),
    ]  # fmt: skip
    answer_status(server, {"nodes": nodes, "groups": groups})
    done = run(server, "balance", "-o", "plain")
    assert (done.stdout, done.stderr) == (b"1\t2\t3\t100\t5\treplica\n", b"")


def test_loads_are_considered_and_the_gain_is_shown(server: RespServer) -> None:
    groups = [
        group_row(1, 1, 2, data_bytes=GIB, commands_per_second=9000),
        group_row(2, 1, 2, data_bytes=GIB, commands_per_second=9000),
        *(group_row(number, 2, 1) for number in (3, 4)),
    ]
    answer_status(server, {"nodes": [node_row(1), node_row(2)], "groups": groups})
    moved = json.loads(run(server, "balance", "-o", "json").stdout)
    assert [(row["from"], row["to"], row["role"], row["bytes"]) for row in moved] == [
        (1, 2, "leader", 0), (2, 1, "leader", 0),
    ]  # fmt: skip
    rows = json.loads(run(server, "balance", "--nodes", "-o", "json").stdout)
    assert [(row["node"], row["when"], row["leads"], row["commands"]) for row in rows] == [
        (1, "now", 2, 18000), (1, "then", 2, 9000), (2, "now", 2, 0), (2, "then", 2, 9000),
    ]  # fmt: skip


def test_leaders_that_nobody_prefers_are_not_moved(server: RespServer) -> None:
    groups = [group_row(number, 1, 2, preferred=0) for number in range(1, 5)]
    answer_status(server, {"nodes": [node_row(1), node_row(2)], "groups": groups})
    assert run(server, "balance", "-o", "plain").stdout == b""


def test_an_unchanged_cluster_gets_advice_on_rebalancing(server: RespServer) -> None:
    answer_status(
        server,
        {"nodes": [node_row(1), node_row(2)], "groups": [group_row(1, 1)], "balanced": 0},
    )
    done = run(server, "balance", "-o", "plain")
    assert done.stdout == b"1\t\t2\t100\t0\treplica\n"
    assert b"rafter-cli replicas 2" in done.stderr
