"""Administrative commands that may cost a quorum."""

import pytest

from tests.kv.cli.test_commands import run, server
from tests.kv.cli.test_nodes import answer_status, asked, group_row, node_row
from tests.kv.resp_server import RespServer

__all__ = ["server"]


def answer(server: RespServer, count: int, down: set[int], damaged: int = 0) -> None:
    states = {node: "unreachable" if node in down else "up" for node in range(1, count + 1)}
    group = group_row(1, 1, 2, 3, replicas=[{"node": damaged, "state": "damaged"}])
    nodes = [node_row(node, state=state) for node, state in states.items()]
    answer_status(server, {"nodes": nodes, "groups": [group]})


@pytest.mark.parametrize(
    ("command", "count", "down", "damaged", "is_refused"),
    [
        ("node replace 2", 3, {2}, 0, False),
        ("node replace 2", 3, {2}, 3, True),
        ("node replace 2", 5, {2, 3}, 0, True),
        ("node remove 2 --no-wait", 4, {3}, 0, False),
        ("node remove 2 --no-wait", 5, {4, 5}, 0, True),
        ("node remove 4 --no-wait", 5, {4, 5}, 0, False),
        ("node drain 2 --no-wait", 4, {4}, 3, True),
        ("node drain 2 --no-wait", 4, set(), 3, False),
        ("replicas 2 --no-wait", 3, {3}, 0, True),
        ("replicas 1 --no-wait", 3, set(), 0, False),
    ],
)
def test_only_a_risk_to_a_quorum_needs_force(
    server: RespServer, command: str, count: int, down: set[int], damaged: int, is_refused: bool
) -> None:
    seen = asked(server)
    server.handlers[b"RAFTER.REPLACE"] = server.handlers[b"RAFTER.NODE"]
    answer(server, count, down, damaged)
    done = run(server, *command.split())
    assert done.returncode == is_refused
    if is_refused:
        assert b"may have no quorum (down or damaged: node " in done.stderr
        assert run(server, *command.split(), "--force").returncode == 0
    assert len(seen) == 1


def test_status_names_the_recovery_only_without_a_quorum(server: RespServer) -> None:
    answer(server, 3, {3})
    assert b"rafterd recover" not in run(server, "status").stderr
    answer(server, 3, {2, 3})
    assert b"rafterd recover" in run(server, "status").stderr
