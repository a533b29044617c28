"""A gateway in front of a `Cluster`."""

import contextlib
import os
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

from tests.cluster.kit import HOST, PORTS_PER_NODE, Cluster, Node
from tests.support import warm
from tests.support.ports import free_ports


def environment_of(packages: Path | None) -> dict[str, str]:
    """Return the environment in which Python runs another version, or else this one."""
    return {**os.environ, **({"PYTHONPATH": str(packages)} if packages else {})}


@contextlib.contextmanager
def running_gateway(
    cluster: Cluster,
    directory: Path,
    settings: str = "",
    *,
    is_warm: bool = True,
    packages: Path | None = None,
) -> Iterator[Node]:
    """Start a gateway in the empty directory `home`. It may not serve yet.

    A warm one starts sooner, and shares its memory with other processes of the tests.
    `packages` is as for `Node.start`.
    """
    gateway, home = Node(99, directory, free_ports(PORTS_PER_NODE), settings), directory / "home"
    home.mkdir()
    arguments = (
        "gateway", "--config", str(gateway.config_path), "--endpoints", cluster.endpoints,
        "--client-listen", gateway.endpoint, "--http-listen", f"{HOST}:{gateway.http_port}",
    )  # fmt: skip
    with gateway.log_path.open("ab") as log:
        gateway.process = (
            warm.start("rafterd.main", *arguments, stdout=log, stderr=log, directory=home)
            if is_warm and packages is None
            else subprocess.Popen(
                [sys.executable, "-m", "rafterd", *arguments],
                stdout=log,
                stderr=log,
                cwd=home,
                env=environment_of(packages),
            )
        )
    try:
        yield gateway
    finally:
        gateway.kill()
