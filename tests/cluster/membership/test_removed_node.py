"""What operators and clients see of a node that has left the cluster and still runs."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest
import redis

from tests.cluster.growing import cli, join
from tests.cluster.kit import running_cluster
from tests.support.waiting import wait_for


def test_a_removed_node_reports_its_removal_on_every_interface(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 1, groups=2) as cluster:
        removed = join(cluster, tmp_path)
        # A node is also briefly not ready whenever it gains a replica.
        wait_for(lambda: removed.http("/readyz") == (200, "ok\n"), "it is ready")
        cli(cluster, "node", "remove", "2", node=2)
        reason = (
            "[-]node failed: it was removed from the cluster: stop it, "
            "its data is no longer needed\nreadyz check failed\n"
        )
        wait_for(lambda: removed.http("/readyz") == (503, reason), "it says that it was removed")
        assert removed.http("/livez")[0] == 200, "a restart would change nothing"
        asked = [sys.executable, "-m", "rafter_kv.cli", "--endpoints", removed.endpoint, "status"]
        done = subprocess.run(asked, capture_output=True, text=True, check=False, timeout=60)
        assert (done.returncode, done.stderr) == (
            5, "Error: node 2 was removed from the cluster: ask another, and stop it\n",
        )  # fmt: skip
        with redis.Redis(port=removed.client_port, socket_timeout=20) as client:
            for _ in range(2):
                with pytest.raises(redis.RedisError, match="removed from the cluster: connect to"):
                    client.set("key", "value")
        for words in (("status",), ("put", "key", "value"), ("replicas", "1", "--force")):
            cli(cluster, *words, "--endpoints", f"{removed.endpoint},{cluster[1].endpoint}")
        assert removed.terminate() == 0
        # Whoever starts it again by mistake is told as well.
        removed.start()
        wait_for(lambda: "was removed" in removed.http("/readyz")[1], "it says so again")
