"""A node behind a port mapping."""

from pathlib import Path

import redis

from tests.cluster.kit import HOST, Cluster
from tests.cluster.modes import CLUSTER_MODE
from tests.support.ports import free_ports
from tests.support.waiting import wait_for


def test_clients_and_peers_are_told_the_advertised_ports(tmp_path: Path) -> None:
    node, port = Cluster(tmp_path, 1, groups=1, extra=CLUSTER_MODE)[1], free_ports(3)
    settings = "cluster.initial=", f"client.announce_port={port}", f"peer.announce_port={port + 2}"
    node.start(arguments=[f"--set={each}" for each in settings])
    try:
        node.wait_ready()
        wait_for(node.accepts_clients, "the client port is open")
        with redis.Redis.from_url(f"redis://{node.endpoint}") as client:
            ask = client.execute_command
            assert ask("CLUSTER", "SLOTS")[0][2][:2] == [HOST.encode(), port + 1]
            assert f"{HOST}:{port + 2}" in str(ask("RAFTER.STATUS"))
            wait_for(
                lambda: any(not each["is_sdown"] for each in ask("SENTINEL MASTERS").values()),
                "a master",
            )
            master = ask("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
            assert int(master[1]) == port
    finally:
        node.kill()
