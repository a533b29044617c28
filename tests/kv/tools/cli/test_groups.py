"""rafter-cli balance, leader and check, against a server of the test."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import STATUS, answer_status, group_row, node_row, run

GIB = 1 << 30


def test_balance_shows_what_moves_and_the_data_that_go_with_it(server: RespServer) -> None:
    nodes = [node_row(1), node_row(2, stage="draining"), node_row(3), node_row(4, incarnation="")]
    groups = [
        group_row(1, 1, 2, data_bytes=5), group_row(2, 3, 1), group_row(3, 3, 2, moving=1),
    ]  # fmt: skip
    answer_status(server, {"nodes": nodes, "groups": groups})
    done = run(server, "balance", "-o", "plain")
    assert (done.stdout, done.stderr) == (b"1\t2\t3\t100\t5\treplica\n", b"")


@pytest.mark.slow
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


@pytest.mark.slow
def test_leaders_are_shown_and_moved(server: RespServer) -> None:
    groups = [
        {"group": 1, "members": [1, 2], "leader": 2, "preferred": 1},
        {"group": 2, "members": [1, 2], "leader": 0, "preferred": 0},
    ]
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode({**STATUS, "groups": groups}, resp3=True)
    assert run(server, "leader", "list", "-o", "plain").stdout == b"1\t2\t1\t1,2\n2\tnone\t\t1,2\n"
    assert json.loads(run(server, "leader", "list", "-o", "json").stdout) == [
        {"group": 1, "leader": 2, "preferred": 1, "members": [1, 2]},
        {"group": 2, "leader": 0, "preferred": 0, "members": [1, 2]},
    ]
    moved: list[list[bytes]] = []

    def lead(command: list[bytes]) -> bytes:
        moved.append(command)
        return b"+OK\r\n" if len(moved) == 1 else b"-TIMEOUT Node 1 has not taken over\r\n"

    server.handlers[b"RAFTER.LEAD"] = lead
    assert run(server, "leader", "move", "1", "2", "-o", "plain").stdout == b"OK\n"
    assert run(server, "leader", "move", "2", "1").returncode == 6
    assert moved == [[b"1", b"2"], [b"2", b"1"]]


@pytest.mark.slow
@pytest.mark.parametrize(("state", "code"), [(b"ok", 0), (b"alarm", 1), (b"incomplete", 5)])
def test_the_leader_is_found_and_its_result_is_the_exit_code(
    server: RespServer, state: bytes, code: int
) -> None:
    replies: dict[bytes, Any] = {
        b"0 1 1": [b"elsewhere", b"", 2],
        b"0 2 1": [b"running", b"", 0],
        b"0 2 0": [state, b"why", 0],
    }
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(STATUS, resp3=True)
    server.handlers[b"RAFTER.CHECK"] = lambda words: encode(replies[b" ".join(words)], resp3=True)
    done = run(server, "check", "0", "-o", "plain")
    assert (done.stdout, done.returncode) == (b"0\t%s\twhy\n" % state, code)


def test_a_check_that_a_change_of_leader_interrupts_is_repeated(server: RespServer) -> None:
    replies = iter([[b"incomplete", b"the leader has changed", 0], [b"ok", b"", 0]])
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(STATUS, resp3=True)
    server.handlers[b"RAFTER.CHECK"] = lambda _: encode(next(replies), resp3=True)
    assert run(server, "check", "0").returncode == 0


def test_an_unknown_group_is_wrong_usage(server: RespServer) -> None:
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(STATUS, resp3=True)
    assert run(server, "check", "99").returncode == 2


@pytest.mark.slow
def test_status_shows_an_alarm(server: RespServer) -> None:
    status = {**STATUS, "shards": [{"node": 1, "shard": 0, "integrity_alarms": 1}]}
    server.handlers[b"RAFTER.STATUS"] = lambda _: encode(status, resp3=True)
    assert b"Integrity alarm" in run(server, "status").stdout
