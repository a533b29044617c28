"""Leadership transfers while nodes stop and start."""

import re
from collections import Counter
from collections.abc import Iterable
from functools import partial
from pathlib import Path

import pytest
from redis import RedisError

from rafterd.multiraft.placement import group_members
from tests.cluster.kit import STOP_SECONDS, Cluster, Node, running_cluster
from tests.cluster.manual import ROOT
from tests.cluster.workload import Workload, connect, missing_writes
from tests.support.waiting import wait_for

GROUPS = 6
HOMES = {group: group_members(group, (1, 2, 3), 3)[0] for group in range(1, GROUPS + 1)}
WRITES = 200


def leader_changes(cluster: Cluster) -> list[tuple[int, int]]:
    """Return (group, leader) for each time that a node's log says so."""
    pattern = re.compile(r'event="leader changed" .* group=(\d+) leader=(\d+) ')
    return [(int(group), int(to)) for node in cluster for group, to in pattern.findall(node.log())]


def test_nodes_that_stop_together_do_not_pass_leadership_around(tmp_path: Path) -> None:
    """Two of them handed every group back and forth until their time was up."""
    with running_cluster(tmp_path, 3, groups=GROUPS) as cluster:
        before = len(leader_changes(cluster))
        processes = [node.process for node in cluster]
        for process in processes:
            assert process is not None
            process.terminate()
        assert [process and process.wait(STOP_SECONDS) for process in processes] == [0, 0, 0]
        # Each node may be asked once before it has heard that it is the last, and three see that.
        assert len(leader_changes(cluster)) - before <= 3 * 3 * (GROUPS + 1)


def leaders(cluster: Cluster) -> dict[int, int]:
    return {group: cluster.leader_of(group) for group in HOMES}


def is_led_by(cluster: Cluster, group: int, node: int) -> bool:
    return cluster.leader_of(group) == node


def alerts() -> dict[str, int]:
    """Return the counters that the manual has alerts for, and how far each may grow."""
    pages = ("docs/guides/monitoring.md", "deploy/alerts.yaml")
    text = "".join((ROOT / page).read_text(encoding="utf-8") for page in pages)
    found = re.findall(r"(?:increase|rate)\((\w+)\[\w+\]\) > (\d+)[`\n]", text)
    return {name: int(bound) for name, bound in found}


def counts(node: Node, names: Iterable[str]) -> dict[str, int]:
    return {name: int(node.metric(name)) for name in names}


@pytest.mark.long
def test_a_rolling_restart_fails_no_request_and_ends_with_leaders_spread(tmp_path: Path) -> None:
    """One node led every group afterwards, and the alert for elections went off."""
    with running_cluster(tmp_path, 3, groups=GROUPS) as cluster:
        bounds, counted = alerts(), Counter[str]()
        assert "rafter_raft_leaders_lost_total" in bounds
        for node in cluster:
            others = [other.client_port for other in cluster if other is not node]
            with Workload(others, writers=4, rest_seconds=0.002) as load:
                wait_for(partial(load.has_more_than, WRITES), "there is load")
                counted.update(counts(node, bounds))
                assert node.terminate() == 0
                node.start()
                node.wait_ready()
                more = load.acknowledged_count + WRITES
                wait_for(partial(load.has_more_than, more), "it goes on")
            assert load.errors() == {}
            assert missing_writes(node.client_port, load.acknowledged()) == []
        with Workload([node.client_port for node in cluster], writers=3) as load:
            wait_for(lambda: leaders(cluster) == HOMES, "the leaders are spread")
        assert load.errors() == {}
        for node in cluster:
            counted.update(counts(node, bounds))
        assert {name: count for name, count in counted.items() if count > bounds[name]} == {}
        assert counted["rafter_raft_leaders_lost_total"] == 0


def test_leadership_moves_to_the_requested_node(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3, shards=2, groups=GROUPS, replication=2) as cluster:
        for node in cluster:
            with connect(node.client_port) as client:
                for group in HOMES:
                    first, second = group_members(group, (1, 2, 3), 2)
                    for target in (second, first):
                        assert client.execute_command("RAFTER.LEAD", group, target)
                        wait_for(partial(is_led_by, cluster, group, target), "it leads")
                with pytest.raises(RedisError, match="has no replica of group 1"):
                    client.execute_command("RAFTER.LEAD", 1, 1)
