"""`rafter-cli health`, against a server of the test."""

import json
import time
from typing import Any

import pytest

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import answer_status, group_row, node_row, run

NODES = [node_row(1), node_row(2)]
GROUP = group_row(1, 1, 2, replicas=[{"node": node, "state": "serving"} for node in (1, 2)])


@pytest.mark.slow
@pytest.mark.parametrize(
    ("change", "problems"),
    [
        ({}, []),
        ({"nodes": [*NODES, node_row(3, state="unreachable")]}, ["node 3 is down"]),
        ({"replication": 3}, ["group 1 lacks a replica"]),
        ({"groups": [GROUP | {"moving": 1, "usable": [1]}]}, ["group 1 lacks a replica"]),
        ({"groups": [GROUP | {"leader": 0}]}, ["group 1 lacks a leader"]),
        (
            {"replication": 3, "groups": [GROUP, GROUP | {"group": 2}]},
            ["each of groups 1, 2 lacks a replica"],
        ),
        ({"shards": [{"node": 2, "disk_full": 1}]}, ["node 2 has a full disk"]),
        (
            {"shards": [{"node": 2, "clock_error_ms": 86_400_000}] * 2},
            ["the clock of node 2 is wrong by 86,400 s"],
        ),
        ({"last_backup_ms": 1}, ["no backup within 3600 s"]),
    ],
)
def test_each_problem_is_named_and_fails_the_check(
    server: RespServer, change: dict[str, Any], problems: list[str]
) -> None:
    healthy = {"nodes": NODES, "groups": [GROUP], "last_backup_ms": int(time.time() * 1000)}
    answer_status(server, healthy | change)
    done = run(server, "health", "--backup-age-max", "3600", "-o", "json")
    assert (done.returncode, json.loads(done.stdout)["problems"]) == (len(problems), problems)


def zoned(letters: str, nodes: list[int], zones: list[str]) -> dict[str, Any]:
    rows = [
        node_row(node, zone=zone.strip(), incarnation="1") for node, zone in enumerate(letters, 1)
    ]
    return {"nodes": rows, "groups": [GROUP], "critical_nodes": nodes, "critical_zones": zones}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("status", "verdict", "codes"),
    [
        (zoned("abc", [], []), "survives the loss of any node or zone", [0, 0]),
        (zoned("   ", [], []), "survives the loss of any node", [0, 1]),
        (zoned("aab", [], ["a"]), "survives the loss of any node, but not of zone a", [0, 1]),
        (
            zoned("ab", [1, 2], ["a", "b"]),
            "does not survive the loss of node 1, 2, or of zone a, b",
            [1, 1],
        ),
    ],
)
def test_the_failures_that_the_cluster_survives_are_named_and_can_be_required(
    server: RespServer, status: dict[str, Any], verdict: str, codes: list[int]
) -> None:
    answer_status(server, status)
    done = run(server, "health")
    assert (done.returncode, done.stdout.decode().splitlines()[-1]) == (0, verdict)
    assert [
        run(server, "health", "--survive", each).returncode for each in ("node", "zone")
    ] == codes


def test_only_the_voters_count_for_the_quorum_of_group_0(server: RespServer) -> None:
    down = [node_row(node, state="unreachable", incarnation="1") for node in (3, 4, 5)]
    for voters, is_lost in (([1, 2, 3], False), ([2, 3, 4], True)):
        answer_status(server, {"nodes": NODES + down, "groups": [GROUP], "system_voters": voters})
        assert (b"group 0 has no quorum" in run(server, "health").stdout) == is_lost


@pytest.mark.slow
@pytest.mark.parametrize(
    ("days", "codes", "is_named"), [(30, [0, 0], False), (1, [0, 1], True), (-1, [0, 1], True)]
)
def test_a_certificate_that_expires_is_a_warning_and_a_problem_only_on_request(
    server: RespServer, days: int, codes: list[int], is_named: bool
) -> None:
    expiry = int(time.time()) + days * 86400
    nodes = [node_row(1), node_row(2, certificate_expiry=expiry)]
    gateways = [{"host": host, "certificate_expiry": expiry} for host in ("a", "b", "b")]
    answer_status(server, {"nodes": nodes, "groups": [GROUP], "gateways": gateways})
    done, strict = run(server, "health"), run(server, "health", "--certificate-days-min", "7")
    assert [done.returncode, strict.returncode] == codes
    assert run(server, "health", "--certificate-days-min", "0").returncode == (days < 0)
    assert (done.stdout + done.stderr).count(b"a certificate of node 2 expire") == is_named
    assert (done.stdout + done.stderr).count(b"the gateways on a and 1 more expire") == is_named
