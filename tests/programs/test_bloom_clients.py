"""The `bf` commands of node-redis. `tests/cluster/commands` has those of redis-py."""

from pathlib import Path

from tests.cluster.kit import Cluster
from tests.programs.environment import MODULES, ask, node_with, running, url_of
from tests.support.waiting import wait_for


def test_node_redis_uses_every_command_in_both_protocols(cluster: Cluster, tmp_path: Path) -> None:
    node, log, url = node_with("redis"), tmp_path / "program.log", url_of(cluster[1])
    wait_for(lambda: all(each.has_all_commands() for each in cluster))
    with running(log, node, "node_redis_bloom.js", url=url, NODE_PATH=str(MODULES)) as program:
        assert ask(program, log, 2) == ["3 of 100, expansion 4"] * 2
