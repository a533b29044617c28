"""`rafter-cli health`, against a server of the test."""

import json
import time
from typing import Any

import pytest

from tests.kv.cli.test_commands import run, server
from tests.kv.cli.test_nodes import answer_status, group_row, node_row
from tests.kv.resp_server import RespServer

__all__ = ["server"]

NODES = [node_row(1), node_row(2)]
GROUP = group_row(1, 1, 2, replicas=[{"node": node, "state": "serving"} for node in (1, 2)])


@pytest.mark.parametrize(
    ("change", "problems"),
    [
        ({}, []),
        ({"nodes": [*NODES, node_row(3, state="unreachable")]}, ["node 3 is down"]),
        ({"replication": 3}, ["group 1 lacks a replica"]),
        ({"groups": [GROUP | {"moving": 1}]}, ["group 1 lacks a replica"]),
        ({"groups": [GROUP | {"leader": 0}]}, ["group 1 lacks a leader"]),
        ({"shards": [{"node": 2, "disk_full": 1}]}, ["node 2 has a full disk"]),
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
