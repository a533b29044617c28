"""An empty node on this machine, which exists for one command."""

from __future__ import annotations

import ctypes
import os
import secrets
import signal
import socket
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Final

from rafter_kv.client.client import Client
from rafter_kv.client.cluster_status import fetch_status, number_of
from rafter_kv.client.connection import Endpoint, RafterError, Unavailable
from rafter_kv.tools.importing.exact_writer import patiently
from rafter_kv.tools.importing.import_check import BYTES_MAX, KEY_BYTES_MAX

_HOST: Final = "127.0.0.1"
_TIMEOUT_SECONDS: Final = 60
_PR_SET_PDEATHSIG: Final = 1
_HIDDEN_VARIABLES: Final = ("RAFTER", "AWS_", "NOTIFY_SOCKET", "WATCHDOG_")
_CONFIGURATION: Final = """\
[node]
shards = 1
data_dir = "data"
[client]
listen = "{host}:{ports[0]}"
requirepass = "{password}"
key_bytes_max = {key_bytes}
value_bytes_max = {value_bytes}
request_timeout_seconds = {timeout}
[peer]
listen = "{host}:{ports[1]}"
[http]
listen = "{host}:{ports[2]}"
[cluster]
name = "{name}"
groups = 1
[snapshot]
retained = 1
[log]
level = "warning"
"""


@contextmanager
def temporary_node() -> Iterator[Callable[[int], Client]]:
    """Run a node in TMPDIR, and yield a factory of clients, by database.

    It listens on loopback, has a random password, and takes keys and values of any size. Raises
    RafterError and OSError.
    """
    password = secrets.token_hex(16)

    def connect(database: int) -> Client:
        return Client(
            [Endpoint(_HOST, ports[0])],
            timeout_seconds=_TIMEOUT_SECONDS,
            password=password.encode(),
            database=database,
        )

    with ExitStack() as reserved, tempfile.TemporaryDirectory(prefix="rafter-drill-") as name:
        ports = _reserve_ports(reserved)
        text = _CONFIGURATION.format(
            host=_HOST, ports=ports, password=password, name=secrets.token_hex(16),
            key_bytes=KEY_BYTES_MAX, value_bytes=BYTES_MAX, timeout=_TIMEOUT_SECONDS,
        )  # fmt: skip
        directory = Path(name)
        (directory / "rafterd.toml").touch(0o600)
        (directory / "rafterd.toml").write_text(text)
        with _started(directory) as process:
            try:
                # Only the banner proves that this node has the port, and not another server.
                assert process.stdout is not None
                if not process.stdout.readline():
                    lines = (directory / "log").read_text(errors="replace").splitlines()
                    raise RafterError(f"the temporary node did not start: {' '.join(lines[-3:])}")
                with connect(0) as client:
                    patiently(lambda: _check_level(client))
                yield connect
            finally:
                process.terminate()


def _started(directory: Path) -> subprocess.Popen[bytes]:
    prctl = ctypes.CDLL(None).prctl
    variables = os.environ.items()
    with (directory / "log").open("wb") as log:
        return subprocess.Popen(
            [sys.executable, "-m", "rafterd", "--config", "rafterd.toml", "--banner"],
            stdin=subprocess.DEVNULL,
            stdout=subprocess.PIPE,
            stderr=log,
            cwd=directory,
            env={name: text for name, text in variables if not name.startswith(_HIDDEN_VARIABLES)},
            # It must not outlive a killed command.
            preexec_fn=lambda: prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL)),  # noqa: PLW1509
        )


def _check_level(client: Client) -> None:
    status = fetch_status(client)
    level = number_of(status.others.get("feature_level"))
    if status.groups_without_leader() or level < number_of(status.nodes[0].get("feature_level")):
        raise Unavailable("the temporary node is not ready")


def _reserve_ports(stack: ExitStack) -> list[int]:
    """Reserve three ports, and the one after each, until `stack` closes."""
    ports: list[int] = []
    while len(ports) < 3:
        port = _reserve(stack, 0)
        with suppress(OSError, OverflowError):
            _reserve(stack, port + 1)
            ports.append(port)
    return ports


def _reserve(stack: ExitStack, port: int) -> int:
    """Bind a port without listening: a server may use it, but the kernel assigns it to nobody."""
    if port:
        with socket.socket() as probe:  # fails if another process has reserved the port
            probe.bind((_HOST, port))
    holder = stack.enter_context(socket.socket())
    holder.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)  # gVisor ignores it after bind
    holder.bind((_HOST, port))
    return int(holder.getsockname()[1])
