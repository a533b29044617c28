"""What `rafter-cli` says about the memory of nodes."""

from typing import Any

import pytest

from tests.kv.resp_server import RespServer
from tests.kv.tools.cli.kit import answer_status, asked, group_row, node_row, run

MIB = 1 << 20


def six_nodes(percent: int, **last: str) -> dict[str, Any]:
    nodes = [
        node_row(node, zone=zone, data_bytes=percent * MIB, memory_limit_bytes=100 * MIB)
        for node, zone in enumerate("abcabc", 1)
    ]
    nodes[-1] |= last
    groups = [
        group_row(group, *members, data_bytes=percent * MIB, usable=members, voters=members)
        for group, members in ((1, [1, 2, 3]), (2, [4, 5, 6]))
    ]
    return {"nodes": nodes, "groups": groups, "replication": 3}


@pytest.mark.slow
@pytest.mark.parametrize("percent", [44, 46])
def test_health_passes_but_warns_if_a_lost_node_would_not_fit(
    server: RespServer, percent: int
) -> None:
    answer_status(server, six_nodes(percent))
    done = run(server, "health")
    assert done.returncode == 0
    assert (b"node 1, 2, 3, 4, 5, 6 could not be rebuilt" in done.stderr) == (percent > 45)


def test_status_shows_memory_and_names_a_replica_that_fits_nowhere(server: RespServer) -> None:
    answer_status(server, six_nodes(60, state="unreachable"))
    text = run(server, "status", "-o", "table").stdout
    assert b"60% of 100" in text
    assert b"group 2 fits nowhere" in text


@pytest.mark.slow
def test_a_drain_says_what_it_waits_for(server: RespServer) -> None:
    asked(server)
    draining = six_nodes(60, stage="draining")
    answer_status(server, draining, draining | {"groups": draining["groups"][:1]})
    assert b"group 2 fits nowhere" in run(server, "node", "drain", "6").stderr
