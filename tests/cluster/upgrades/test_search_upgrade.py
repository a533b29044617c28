"""Searches whose groups are led by release 0.5 and by this version."""

from pathlib import Path

import pytest

from tests.cluster.kit import Cluster, Node
from tests.cluster.releases import RELEASES, packages_of
from tests.cluster.searching import ask, create, found, information, wait_until_built
from tests.cluster.workload import connect
from tests.support.waiting import wait_for

COUNT = 24
QUERIES = ["foxes ~@t:{oslo}", "'red fox'", '"the red" fox-3', 'red ~"fox red"', '@t:{"os"*|oslo}']


def check_that_groups_agree(node: Node) -> None:
    """All documents are equal, so every group must give them the same score and value."""
    with connect(node.client_port, seconds=60) as client:
        for query in QUERIES:
            for steps in ("ADDSCORES GROUPBY 2 @__score @t", "SORTBY 1 @t MAX 99 GROUPBY 1 @t"):
                command = ["FT.AGGREGATE", "i", query, *steps.split(), "REDUCE", "COUNT", 0]
                reply = ask(client, *command)
                assert [row[-1] for row in reply[1:]] == [b"%d" % COUNT], query
                assert client.eval("return redis.call(unpack(ARGV))", 0, *command) == reply
        assert information(client, "i")[b"num_docs"] == COUNT


@pytest.mark.long
def test_queries_change_their_meaning_only_when_all_nodes_are_upgraded(tmp_path: Path) -> None:
    cluster = Cluster(tmp_path, 2, shards=1, groups=2)
    old, new = cluster
    try:
        old.start(packages=packages_of(RELEASES[5], tmp_path / "old"))
        new.start()
        old.wait_ready()
        new.wait_ready()
        wait_for(lambda: {*map(cluster.leader_of, (1, 2))} == {1, 2}, "each leads a group", 60)
        with connect(new.client_port, seconds=60) as client:
            wait_for(client.module_list, "search is available")
            create(client, "i", "x TEXT t TAG SORTABLE")
            for number in range(COUNT):
                client.hset(f"i:{number}", mapping={"x": "red fox", "t": "Oslo"})
            check_that_groups_agree(new)
            check_that_groups_agree(old)
            old.kill()
            old.start()
            old.wait_ready()
            wait_for(new.has_all_commands)
            wait_until_built(client, "i")
            assert found(client, "i", "fox-3") == []
    finally:
        cluster.stop()
