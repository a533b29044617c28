"""`rafter-cli node wait-safe-to-stop`, which the chart runs before it stops a pod."""

from pathlib import Path

import pytest

from rafter_kv.client.cluster_status import ClusterStatus
from rafter_kv.tools.cli.quorum import groups_that_need
from tests.cluster.kit import HOST, running_cluster
from tests.kv.tools.cli.kit import environment, run
from tests.support import warm
from tests.support.waiting import wait_for

WAIT = "node", "wait-safe-to-stop"


def test_a_node_waits_only_while_a_quorum_depends_on_it(tmp_path: Path) -> None:
    log = tmp_path / "waiting.log"
    with running_cluster(tmp_path, shards=1, groups=2) as cluster, log.open("wb") as file:
        own = cluster[3].endpoint
        assert run(own, *WAIT, "3").returncode == 0
        assert b"matches 3 nodes" in run(own, *WAIT, HOST).stderr
        cluster[1].kill()
        waiting = warm.start("rafter_kv.cli", *WAIT, "3", stderr=file, environment=environment(own))
        try:
            wait_for(lambda: "needs node 3" in log.read_text(), "it waits")
            assert waiting.poll() is None
            cluster[1].start()
            assert waiting.wait(timeout=60) == 0
        finally:
            if waiting.poll() is None:
                waiting.kill()


def test_a_replica_counts_once_it_has_caught_up() -> None:
    def status(*indexes: int) -> ClusterStatus:
        replicas = [
            {"node": node, "state": "serving", "commit": index, "last_index": index}
            for node, index in enumerate(indexes, 1)
        ]
        group = {"group": 1, "members": [1, 2, 3], "replicas": replicas}
        nodes: list[dict[str, object]] = [{"id": node, "state": "up"} for node in (1, 2, 3)]
        return ClusterStatus(
            nodes, [], [group | {"usable": [1, 2, 3]}], {"system_usable": [1, 2, 3]}
        )

    earlier = status(5, 90, 90)
    assert groups_that_need(3, status(50, 99, 99), earlier) == [1]
    assert groups_that_need(1, status(50, 99, 99), earlier) == []
    assert groups_that_need(3, status(95, 99, 99), earlier) == []


@pytest.mark.parametrize(
    ("planned", "voters", "up", "needing"),
    [
        ([1, 2, 3], [1, 2], [1, 2], [0, 1]),  # node 3 is being replaced
        ([1, 2, 3], [1, 2], [1, 2, 3], [0, 1]),  # its successor is a learner
        ([1, 2, 3], [1, 2], [1], [0, 1]),  # node 2 pauses meanwhile
        ([1, 2, 3], [1], [1, 2], [0, 1]),  # the others join a recovered node
        ([1, 2, 3], [1], [1], []),  # a recovered node is alone
        ([1, 2], [1, 2], [1, 2], []),
    ],
)
def test_a_group_that_is_short_of_voters_needs_those_that_it_has(
    planned: list[int], voters: list[int], up: list[int], needing: list[int]
) -> None:
    usable = [node for node in voters if node in up]
    replicas = [{"node": node, "state": "serving"} for node in up]
    group = {"group": 1, "members": planned, "voters": voters, "usable": usable}
    status = ClusterStatus(
        [
            {"id": node, "state": "up" if node in up else "unreachable"}
            | ({"incarnation": "0a"} if node in voters else {"replacing": "joining"})
            for node in planned
        ],
        [],
        [group | {"replicas": replicas}],
        {"system_voters": voters, "system_usable": usable},
    )
    assert groups_that_need(1, status, status) == needing
