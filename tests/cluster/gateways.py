"""A gateway in front of a `Cluster`."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from tests.cluster.kit import HOST, PORTS_PER_NODE, Cluster, Node
from tests.support import warm
from tests.support.ports import free_ports


@contextlib.contextmanager
def running_gateway(cluster: Cluster, directory: Path, settings: str = "") -> Iterator[Node]:
    """Start a gateway in the empty directory `home`. It may not serve yet."""
    gateway = Node(99, directory, free_ports(PORTS_PER_NODE), settings)
    (directory / "home").mkdir()
    with gateway.log_path.open("ab") as log:
        gateway.process = warm.start(
            "rafterd.main", "gateway", "--config", str(gateway.config_path),
            "--endpoints", cluster.endpoints, "--client-listen", gateway.endpoint,
            "--http-listen", f"{HOST}:{gateway.http_port}",
            stdout=log, stderr=log, directory=directory / "home",
        )  # fmt: skip
    try:
        yield gateway
    finally:
        gateway.kill()
