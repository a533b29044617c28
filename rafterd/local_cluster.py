"""`python -m rafterd.local_cluster`: three nodes and a gateway on loopback, for experiments.

Each node is a `rafterd` command with its own configuration file and data directory. Each line of
its output is printed after the number of the node. Type `kill 2` and `start 2` to see a failover.
Ctrl-C stops all nodes; the data stays.
"""

from __future__ import annotations

import json
import os
import selectors
import signal
import subprocess
import sys
from pathlib import Path
from typing import BinaryIO

import click

from rafter_kv.terminal.inputs import FileName
from rafterd.supervisor.select_loop import SignalPipe, run_once
from rafterd.supervisor.status import rafter_cli, redis_cli

NODES = (1, 2, 3)
PORT_STEP = 100
"""The distance between the ports of two nodes, which leaves space for the ports of the shards."""
READ_BYTES = 65536
LINE_BYTES_MAX = 1 << 16


class LocalNode:
    """One node: its configuration, and its process while it runs."""

    def __init__(self, number: int | str, config_path: Path) -> None:
        self.number = number
        self.config_path = config_path
        self.process: subprocess.Popen[bytes] | None = None
        self._incomplete_line = b""

    @property
    def is_running(self) -> bool:
        """Whether the node has a process that `finish` has not waited for."""
        return self.process is not None

    def command(self) -> list[str]:
        """Return the command line of the node."""
        return [sys.executable, "-m", "rafterd", "--config", str(self.config_path), "--no-banner"]

    def start(self) -> BinaryIO:
        """Start the process; return its standard output, which includes standard error."""
        self.process = subprocess.Popen(
            self.command(),
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
        )
        assert self.process.stdout is not None
        return self.process.stdout  # type: ignore[return-value]  # typeshed says IO[bytes]

    def signal(self, number: signal.Signals) -> None:
        """Send a signal to the node, if it runs."""
        if self.process is not None:
            self.process.send_signal(number)

    def finish(self) -> int:
        """Wait until the process has ended, after the end of its output; return its exit code."""
        assert self.process is not None
        status = self.process.wait()
        self.process = None
        return status

    def lines(self, data: bytes) -> list[str]:
        """Return the lines that `data` completes. Empty `data` is the end of the output."""
        *complete, self._incomplete_line = (self._incomplete_line + data).split(b"\n")
        if self._incomplete_line and (not data or len(self._incomplete_line) > LINE_BYTES_MAX):
            complete.append(self._incomplete_line)
            self._incomplete_line = b""
        return [line.decode(errors="replace") for line in complete]


class LocalGateway(LocalNode):
    """The gateway. It has a name in place of a number."""

    def command(self) -> list[str]:
        """Return the command line of the gateway."""
        return [sys.executable, "-m", "rafterd", "gateway", "--config", str(self.config_path)]


class LocalCluster:
    """Runs the nodes, prints their output, and handles the keyboard and signals."""

    def __init__(self, nodes: list[LocalNode]) -> None:
        self._nodes = {str(node.number): node for node in nodes}
        self._selector = selectors.DefaultSelector()
        self._is_stopping = False
        self._has_failed = False

    def run(self, keyboard: int | None) -> int:
        """Run until all nodes have ended. Commands are read from the descriptor `keyboard`."""
        signals = SignalPipe((signal.SIGINT, signal.SIGTERM))
        self._selector.register(
            signals.descriptor, selectors.EVENT_READ, lambda _mask: self._on_signals(signals.read())
        )
        if keyboard is not None:
            self._selector.register(
                keyboard, selectors.EVENT_READ, lambda _mask: self._on_keyboard(keyboard)
            )
        try:
            for node in self._nodes.values():
                self._start(node)
            while not (self._is_stopping and not self._running()):
                run_once(self._selector)
        finally:
            for node in self._running():
                node.signal(signal.SIGKILL)
                node.finish()
            signals.close()
            self._selector.close()
        return int(self._has_failed)

    def _running(self) -> list[LocalNode]:
        return [node for node in self._nodes.values() if node.is_running]

    def _start(self, node: LocalNode) -> None:
        output = node.start()
        self._selector.register(
            output, selectors.EVENT_READ, lambda _mask: self._on_output(node, output.fileno())
        )
        assert node.process is not None
        click.echo(f"[{node.number}] started, process {node.process.pid}")

    def _on_output(self, node: LocalNode, descriptor: int) -> None:
        data = os.read(descriptor, READ_BYTES)
        for line in node.lines(data):
            click.echo(f"[{node.number}] {line}")
        if data:
            return
        assert node.process is not None
        assert node.process.stdout is not None
        self._selector.unregister(node.process.stdout)
        node.process.stdout.close()
        status = node.finish()
        click.echo(f"[{node.number}] ended with status {status}")
        if self._is_stopping:
            self._has_failed |= status not in {0, -signal.SIGTERM}
        elif not self._running():
            self._is_stopping = self._has_failed = True

    def _on_signals(self, numbers: list[int]) -> None:
        # The terminal sends Ctrl-C to the nodes as well, but other signals reach this process
        # alone. A second SIGTERM changes nothing for a node that already stops.
        is_repeated = self._is_stopping and signal.SIGINT in numbers
        self._stop(signal.SIGINT if is_repeated else signal.SIGTERM)

    def _stop(self, number: signal.Signals) -> None:
        self._is_stopping = True
        for node in self._running():
            node.signal(number)

    def _on_keyboard(self, descriptor: int) -> None:
        data = os.read(descriptor, READ_BYTES)
        if not data:
            self._selector.unregister(descriptor)
        for line in data.decode(errors="replace").splitlines():
            self._execute(line.split())

    def _execute(self, words: list[str]) -> None:
        match words:
            case []:
                return
            case ["quit" | "exit"]:
                self._stop(signal.SIGTERM)
            case ["kill" | "stop" | "start" as verb, number] if number in self._nodes:
                node = self._nodes[number]
                if verb == "start" and not node.is_running:
                    self._start(node)
                elif verb == "kill":
                    node.signal(signal.SIGKILL)
                elif verb == "stop":
                    node.signal(signal.SIGTERM)
                else:
                    click.echo(f"node {number} is already running")
            case _:
                click.echo("kill N, stop N, start N (N is 1, 2, 3 or gateway), or quit")


def write_config(directory: Path, number: int, shards: int, base_port: int) -> Path:
    """Write the configuration of one node and return its path."""
    offset = (number - 1) * PORT_STEP
    initial = ", ".join(
        f'"{node}@127.0.0.1:{base_port + 10_000 + (node - 1) * PORT_STEP}"' for node in NODES
    )
    text = f"""\
# Written by rafterd.local_cluster at each start.
[node]
id = {number}
data_dir = {json.dumps(str(directory / f"n{number}"), ensure_ascii=False)}
shards = {shards}
[client]
listen = "127.0.0.1:{base_port + offset}"
[peer]
listen = "127.0.0.1:{base_port + 10_000 + offset}"
[http]
listen = "127.0.0.1:{base_port + 2_000 + offset}"
[cluster]
name = "local"
replication = 3
initial = [{initial}]
"""
    path = directory / f"n{number}.toml"
    path.write_text(text, encoding="utf-8")
    return path


def client_ports(base_port: int) -> list[int]:
    """Return the client ports of the nodes, and last that of the gateway."""
    return [base_port + at * PORT_STEP for at in range(len(NODES) + 1)]


def write_gateway_config(directory: Path, base_port: int) -> Path:
    """Write the configuration of the gateway and return its path."""
    *ports, own_port = client_ports(base_port)
    text = f"""\
# Written by rafterd.local_cluster at each start.
[gateway]
endpoints = {json.dumps([f"127.0.0.1:{port}" for port in ports])}
linger_seconds = 0
[client]
listen = "127.0.0.1:{own_port}"
"""
    path = directory / "gateway.toml"
    path.write_text(text, encoding="utf-8")
    return path


def instructions(base_port: int) -> str:
    """Return the text that is printed before the nodes start."""
    *ports, gateway_port = client_ports(base_port)
    client = f"{rafter_cli()} --endpoints {','.join(f'127.0.0.1:{port}' for port in ports)}"
    commands = [f"{client} status", f"{client} put greeting hello"]
    if (name := redis_cli()) is not None:
        commands.append(f"{name} -p {gateway_port} get greeting")
    lines = "\n".join(f"  {command}" for command in commands)
    return f"""\
Three nodes on loopback, clients on {", ".join(map(str, ports))}.
A gateway on {gateway_port}, whose clients do not notice a failover.
Status page: http://127.0.0.1:{base_port + 2_000}/

In another terminal:
{lines}

Here: kill 1 (as kill -9), start 1, stop 1, quit. Ctrl-C stops all; the data stays.
"""


@click.command()
@click.option(
    "--directory",
    type=FileName(path_type=Path, file_okay=False),
    default=Path("data/cluster"),
    show_default=True,
    help="Directory for configuration files and data.",
)
@click.option("--shards", type=click.IntRange(1, 16), default=1, show_default=True)
@click.option("--base-port", type=click.IntRange(1024, 50_000), default=7379, show_default=True)
def main(directory: Path, shards: int, base_port: int) -> None:
    """Run three nodes and a gateway on loopback in the foreground."""
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    nodes = [
        LocalNode(number, write_config(directory, number, shards, base_port)) for number in NODES
    ]
    nodes.append(LocalGateway("gateway", write_gateway_config(directory, base_port)))
    click.echo(instructions(base_port))
    keyboard = sys.stdin.fileno() if sys.stdin.isatty() else None
    sys.exit(LocalCluster(nodes).run(keyboard))


if __name__ == "__main__":
    main()
