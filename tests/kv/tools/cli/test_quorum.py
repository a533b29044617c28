"""Groups without a quorum."""

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import answer_status, group_row, node_row, run


def answer(server: RespServer, count: int, down: set[int], damaged: int = 0) -> None:
    states = {node: "unreachable" if node in down else "up" for node in range(1, count + 1)}
    group = group_row(1, 1, 2, 3, replicas=[{"node": damaged, "state": "damaged"}])
    nodes = [node_row(node, state=state) for node, state in states.items()]
    answer_status(server, {"nodes": nodes, "groups": [group]})


def test_status_names_the_recovery_only_without_a_quorum(server: RespServer) -> None:
    answer(server, 3, {3})
    assert b"rafterd recover" not in run(server, "status").stderr
    answer(server, 3, {2, 3})
    assert b"rafterd recover" in run(server, "status").stderr
    answer(server, 3, {2}, damaged=3)
    assert b"rafterd recover" in run(server, "status").stderr
