"""A replica that differs, on real nodes."""

from pathlib import Path

from rafterd.config.loading import load_config
from rafterd.recovery.skipping import skip_entry
from tests.cluster.kit import running_cluster
from tests.cluster.status import cli_passes
from tests.cluster.workload import connect
from tests.support.waiting import wait_for


def test_a_replica_that_lacks_a_write_is_found_and_rebuilt(tmp_path: Path) -> None:
    extra = {"storage": "check_interval_seconds = 2"}
    with running_cluster(tmp_path, 3, groups=1, extra=extra) as cluster:
        node = cluster[3]
        with connect(node.client_port) as client:
            transaction = client.pipeline().set("key", "value")
            _, (index,) = transaction.execute_command("RAFTER.MARK", "here").execute()
        wait_for(lambda: cli_passes(cluster, "check"), "the replicas are equal")
        node.terminate()
        # As `rafterd wal skip` does. It is meant to be run on all nodes.
        config = load_config(node.config_path).config
        assert skip_entry(config, node.data_directory, 1, index, lambda *_: True)
        node.start()
        wait_for(lambda: "differs between nodes 1, 2 and node 3" in node.log(), "it is found", 60)
        wait_for(lambda: cli_passes(cluster, "leader", "move", "1", "3"), "node 3 votes again", 60)
        with connect(node.client_port) as client:
            assert client.get("key") == b"value"
        wait_for(lambda: cli_passes(cluster, "check"), "the replicas are equal again")
