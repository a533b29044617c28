"""rafter-cli reshard, against a server of the test."""

from __future__ import annotations

import json
from typing import Any

import pytest

from tests.kv.resp_server import RespServer, encode
from tests.kv.tools.cli.kit import answer_status, group_row, node_row, run, run_on_terminal

IDLE: dict[str, Any] = {
    "mode": "fixed",
    "epoch": 0,
    "table": "0 1:16383",
    "migration": 0,
    "active_groups": 1,
}
MOVING = IDLE | {
    "running": 1,
    "wanted_groups": 2,
    "migration": 1,
    "source": 1,
    "target": 2,
    "slots": 8192,
}
DONE = IDLE | {"epoch": 1, "table": "1 1:8191 2:16383", "active_groups": 2}
PLAN = [{"source": 1, "target": 2, "slots": 8192, "data_bytes": 5}]


def answer(
    server: RespServer, *states: dict[str, Any] | bytes, refusal: bytes = b""
) -> list[bytes]:
    """Answer STATE with each reply in turn; return the list of the changes that are requested."""
    left = [*states]
    changes: list[bytes] = []

    def handle(command: list[bytes]) -> bytes:
        if command == [b"STATE"]:
            state = left.pop(0)
            return state if isinstance(state, bytes) else encode(state, resp3=True)
        if command[-1] == b"DRYRUN":
            return refusal or encode(PLAN, resp3=True)
        changes.append(b" ".join(command))
        return b"+OK\r\n"

    server.handlers[b"RAFTER.RESHARD"] = server.handlers[b"RAFTER.LEAD"] = handle
    groups = [group_row(1, 1, 2, slots="0-9"), group_row(2, 1, 2, slots="10-"), group_row(3, 2, 1)]
    answer_status(server, {"nodes": [node_row(1), node_row(2)], "groups": groups})
    return changes


@pytest.mark.slow
def test_it_waits_through_an_election_and_then_spreads_the_leaders(server: RespServer) -> None:
    changes = answer(server, IDLE, MOVING, b"-TIMEOUT none\r\n", MOVING | {"percent": 50}, DONE)
    done = run(server, "reshard", "2", "-o", "json")
    assert json.loads(done.stdout) == {"mode": "fixed", "groups": 2, "epoch": 1}
    assert done.stderr.endswith(b"\n50%: 8192 slots from group 1 to 2\n")
    assert changes == [b"2", b"1 2"]


@pytest.mark.slow
def test_a_terminal_gets_a_bar(server: RespServer) -> None:
    answer(server, IDLE, MOVING, MOVING | {"percent": 50}, DONE)
    code, shown = run_on_terminal(server, "reshard", "2", TERM="xterm")
    assert code == 0
    assert "━" in shown
    assert "50%" in shown


def test_an_abort_is_an_error_with_its_reason(server: RespServer) -> None:
    answer(server, IDLE, MOVING, IDLE | {"error": "the disk is full"})
    done = run(server, "reshard", "2")
    assert (done.returncode, done.stdout) == (1, b"")
    assert b"the disk is full" in done.stderr


@pytest.mark.slow
def test_a_plan_that_cannot_fit_is_not_started(server: RespServer) -> None:
    changes = answer(server, IDLE, refusal=b"-ERR no memory\r\n")
    assert (run(server, "reshard", "2").returncode, changes) == (1, [])


@pytest.mark.slow
@pytest.mark.parametrize(("groups", "plan"), [("2", PLAN), ("auto", [])])
def test_a_dry_run_changes_nothing(server: RespServer, groups: str, plan: object) -> None:
    changes = answer(server, IDLE)
    done = run(server, "reshard", groups, "--dry-run", "-o", "json")
    assert (json.loads(done.stdout), changes) == (plan, [])


def test_a_cancellation_waits_for_the_running_migration(server: RespServer) -> None:
    changes = answer(server, MOVING, DONE | {"error": "cancelled"})
    done = run(server, "reshard", "--cancel", "-o", "json")
    assert (json.loads(done.stdout)["epoch"], changes) == (1, [b"CANCEL"])


@pytest.mark.slow
@pytest.mark.parametrize("line", ["", "0", "many", "--cancel --dry-run"])
def test_wrong_usage_is_refused(server: RespServer, line: str) -> None:
    assert run(server, "reshard", *line.split()).returncode == 2


@pytest.mark.slow
def test_status_shows_size_load_and_the_cross_group_share(server: RespServer) -> None:
    group = group_row(1, 1, slot_count=9, data_bytes=77, commands_per_second=5, writes_per_second=2)
    rates = {"keyed_per_second": 80, "cross_group_per_second": 20}
    answer_status(server, {"groups": [group], "sharding": "auto", **rates})
    shown = b" ".join(run(server, "status", "--all").stdout.split())
    assert b"1 9 77 B 5 2" in shown
    assert b"Sharding: auto Cross-group commands: 25% of 80" in shown
