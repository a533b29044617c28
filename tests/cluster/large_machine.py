"""Runs a node with default settings that sees the cores and the memory of another machine."""

import contextlib
import os
import re
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

from tests.cluster.kit import HOST, Node
from tests.support.ports import free_ports

START_SECONDS_MAX = 200.0
_PROGRAM = """
import resource
import rafterd.config.maxmemory, rafterd.multiraft.engine.resources
rafterd.multiraft.engine.resources.usable_cores = lambda root: {0.cores}
rafterd.config.maxmemory.available_bytes = lambda: {0.memory_mib} << 20
resource.setrlimit(resource.RLIMIT_NOFILE, ({0.open_files}, {0.open_files}))
from rafterd.main import main
main()
"""


class Machine(NamedTuple):
    """The limit on open files is real."""

    cores: int
    memory_mib: int
    open_files: int = 1024


class Footprint(NamedTuple):
    """The most descriptors in one process, the size of all files, and the PSS of all processes."""

    descriptors: int
    disk_bytes: int
    memory_bytes: int
    anonymous_bytes: int
    """The PSS without the program's files, whose share depends on what else runs."""


class NodeOnMachine(Node):
    """A single node. Its ticks are long, since the real machine may be small."""

    def __init__(self, machine: Machine, directory: Path) -> None:
        span = 2 * machine.cores + 2
        super().__init__(1, directory, free_ports(span), "", span)
        ports = {"client": self.client_port, "peer": self.peer_port, "http": self.http_port}
        self.config_path.write_text(
            f'node.data_dir = "{self.data_directory}"\nraft.tick_milliseconds = 500\n'
            + "".join(f'{name}.listen = "{HOST}:{port}"\n' for name, port in ports.items())
        )
        self.module = "machine_{}_{}_{}".format(*machine)
        (directory / f"{self.module}.py").write_text(_PROGRAM.format(machine))

    def footprint(self) -> Footprint:
        """Ask the kernel what the node takes."""
        assert self.process is not None
        processes = [Path(f"/proc/{pid}") for pid in (self.process.pid, *self.shard_pids())]
        text = "".join((path / "smaps_rollup").read_text() for path in processes)
        disk_bytes = 0
        for path in self.data_directory.rglob("*"):
            with contextlib.suppress(FileNotFoundError):
                disk_bytes += path.stat().st_size
        return Footprint(
            max(len(os.listdir(path / "fd")) for path in processes),
            disk_bytes,
            sum(map(int, re.findall(r"\nPss: +(\d+)", text))) << 10,
            sum(map(int, re.findall(r"\nPss_Anon: +(\d+)", text))) << 10,
        )


@contextlib.contextmanager
def running_on(machine: Machine, directory: Path, *settings: str) -> Iterator[NodeOnMachine]:
    """Run a node with settings such as `node.shards=2`, and kill it afterwards."""
    node = NodeOnMachine(machine, directory)
    node.start(arguments=[f"--set={setting}" for setting in settings])
    try:
        node.wait_ready(START_SECONDS_MAX)
        yield node
    finally:
        node.kill()
