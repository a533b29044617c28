"""rafter-cli node and replicas, against a server of the test."""

from __future__ import annotations

import json
from types import SimpleNamespace

import pytest
from click.testing import CliRunner

from rafter_kv.tools.cli import nodes as node_commands
from rafter_kv.tools.cli.commands import cli
from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import answer_status, asked, group_row, node_row, run


@pytest.mark.slow
def test_nodes_are_listed_with_their_zones_and_replicas(server: RespServer) -> None:
    answer_status(server, {"nodes": [node_row(1), node_row(2, zone="b", stage="draining")]})
    assert run(server, "node", "list", "-o", "plain").stdout == (
        b"1\tup\tserving\t\t2\th:1\t1\n2\tup\tdraining\tb\t2\th:2\t1\n"
    )
    assert json.loads(run(server, "node", "list", "-o", "json").stdout)[1]["zone"] == "b"


@pytest.mark.slow
def test_a_node_that_is_added_gets_the_lines_for_its_configuration(server: RespServer) -> None:
    server.handlers[b"RAFTER.NODE"] = lambda command: (
        encode([4, b"t0ken", [b"1@h:1", b"2@h:2"]], resp3=True)
        if command == [b"ADD", b"h:4"]
        else b""
    )
    assert run(server, "node", "add", "h:4").stdout.decode() == (
        '# node 4\n[cluster]\njoin = ["1@h:1", "2@h:2"]\ntoken = "t0ken"\n'
    )
    assert json.loads(run(server, "node", "add", "h:4", "-o", "json").stdout) == {
        "node": 4, "token": "t0ken", "join": ["1@h:1", "2@h:2"],
    }  # fmt: skip


@pytest.mark.slow
def test_draining_waits_until_the_last_replica_has_left(server: RespServer) -> None:
    seen = asked(server)
    nodes = [node_row(1), node_row(2), node_row(3)]
    answer_status(
        server,
        {"nodes": nodes, "groups": [group_row(1, 2, 3), group_row(2, 1, 2)]},
        {"nodes": nodes, "groups": [group_row(1, 3, 1), group_row(2, 1, 3, moving=1)]},
        {"nodes": nodes, "groups": [group_row(1, 3, 1), group_row(2, 1, 3)]},
    )
    done = run(server, "node", "drain", "2", "--force", "-o", "plain")
    assert (done.returncode, done.stdout) == (0, b"OK\n")
    assert done.stderr == b"2 groups left on node 2\n"
    assert run(server, "node", "drain", "2", "--undo").returncode == 0
    assert seen == [[b"DRAIN", b"2"], [b"SERVE", b"2"]]


def test_removing_waits_until_the_node_is_gone(server: RespServer) -> None:
    asked(server)
    answer_status(server, {"nodes": [node_row(1), node_row(2)]}, {"nodes": [node_row(1)]})
    done = run(server, "node", "remove", "2", "--force", "-o", "plain")
    assert (done.returncode, done.stdout, done.stderr) == (0, b"OK\n", b"0 groups left on node 2\n")


@pytest.mark.slow
def test_raising_the_replica_count_waits_for_the_new_replicas(server: RespServer) -> None:
    asked(server)
    answer_status(
        server,
        {"groups": [group_row(1, 1), group_row(2, 1, 2, moving=1)]},
        {"groups": [group_row(1, 1, 2), group_row(2, 1, 2)]},
    )
    done = run(server, "replicas", "2", "--force", "-o", "plain")
    assert (done.returncode, done.stderr) == (0, b"2 groups left\n")
    assert run(server, "replicas", "0").returncode == 2


@pytest.mark.slow
def test_replace_succeeds_or_reports_the_cause(server: RespServer) -> None:
    seen: list[list[bytes]] = []

    def replace(command: list[bytes]) -> bytes:
        seen.append(command)
        return b"+OK\r\n" if len(seen) == 1 else b"-ERR node 2 is up\r\n"

    answer_status(server, {"nodes": [node_row(1), node_row(2), node_row(3)], "groups": []})
    server.handlers[b"RAFTER.REPLACE"] = replace
    done = run(server, "node", "replace", "2", "-o", "plain")
    assert (done.returncode, done.stdout) == (0, b"OK\n")
    refused = run(server, "node", "replace", "2")
    assert (refused.returncode, refused.stderr) == (1, b"Error: ERR node 2 is up\n")
    run(server, "node", "replace", "2", "--incarnation", "00000000000000ab")
    assert seen == [[b"2"], [b"2"], [b"2", b"00000000000000ab"]]


@pytest.mark.slow
def test_only_force_overrides_the_refusal_to_risk_a_quorum(server: RespServer) -> None:
    server.handlers[b"RAFTER.REPLACE"] = server.handlers[b"RAFTER.NODE"] = lambda command: (
        b"+OK\r\n" if command[-1] == b"FORCE" else b"-NOQUORUM the reason\r\n"
    )
    refused = run(server, "node", "replace", "2")
    assert (refused.returncode, refused.stderr) == (1, b"Error: NOQUORUM the reason\n")
    assert run(server, "node", "replace", "2", "--force").returncode == 0
    for command in ("node drain", "node remove", "replicas"):
        assert run(server, *command.split(), "2", "--force", "--no-wait").returncode == 0


@pytest.mark.parametrize(
    ("answers", "waited_seconds"),
    [
        ([[2, 3], [2, 3], [3], [3], [3], [2, 3], [1, 2, 3]], 2.5),  # a peer pauses, one is down
        ([[3]] * 60, 20),  # the peers stay away, so there is no quorum to lose
        ([[1]] * 60 + [[1, 2]], 29.5),  # the node that is asked may be the one that is cut off
    ],
)
def test_a_node_is_not_safe_to_stop_while_its_peers_are_unknown(
    server: RespServer,
    monkeypatch: pytest.MonkeyPatch,
    answers: list[list[int]],
    waited_seconds: float,
) -> None:
    def status(_: list[bytes]) -> bytes:
        up = left.pop(0)
        rows = [{"id": at, "state": "up" if at in up else "unreachable"} for at in (1, 2, 3)]
        replicas = [{"node": at, "state": "serving"} for at in up]
        group = {"group": 1, "voters": [1, 2, 3], "usable": up, "replicas": replicas}
        reply = {"nodes": rows, "groups": [group], "system_voters": [1, 2, 3], "system_usable": up}
        return encode(reply, resp3=True)

    left, sleeps = [*answers], list[float]()
    server.handlers[b"RAFTER.STATUS"] = status
    monkeypatch.setattr(
        node_commands, "time", SimpleNamespace(sleep=sleeps.append, monotonic=lambda: sum(sleeps))
    )
    arguments = ["--endpoints", str(server.endpoint), "node", "wait-safe-to-stop", "3"]
    assert CliRunner().invoke(cli, arguments).exit_code == 0
    assert sum(sleeps) == waited_seconds


@pytest.mark.parametrize(
    ("first", "code"), [(b"", 0), (b"-LOADING\r\n", 0), (b"-BUSY\r\n", 0), (b"-NOPERM\r\n", 1)]
)
def test_waiting_to_stop_outlasts_a_first_request_that_is_not_served(
    server: RespServer, first: bytes, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    replies = iter([first])
    status = encode({"nodes": [node_row(1)]}, resp3=True)
    server.handlers[b"RAFTER.STATUS"] = lambda _: next(replies, status)
    monkeypatch.setattr(node_commands, "POLL_SECONDS", 0)
    options = ["--endpoints", str(server.endpoint), "--timeout", "30" if first else "0.3"]
    assert CliRunner().invoke(cli, [*options, "node", "wait-safe-to-stop", "1"]).exit_code == code
