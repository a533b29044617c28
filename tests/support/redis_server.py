"""A real redis-server to compare results with, on a free loopback port, stopped at the end."""

import shutil
import socket
import subprocess
from collections.abc import Iterator, Sequence
from contextlib import closing, contextmanager
from pathlib import Path

from rafter_kv.results import Result
from tests.support.ports import free_ports
from tests.support.raw_client import RawClient
from tests.support.tools import need
from tests.support.waiting import wait_for

MISSING = shutil.which("redis-server") is None
MISSING_REASON = "redis-server is not installed: nothing to compare with"


class RealRedis:
    """A connection that reports replies as our results: statuses and errors are str."""

    def __init__(self, port: int) -> None:
        self.port = port
        self._socket = socket.create_connection(("127.0.0.1", port), timeout=30)
        self._replies = self._socket.makefile("rb")

    def run(self, commands: Sequence[Sequence[bytes]]) -> list[Result]:
        """Send commands in one pipeline and return their results."""
        requests = bytearray()
        for command in commands:
            requests += b"*%d\r\n" % len(command)
            for argument in command:
                requests += b"$%d\r\n%b\r\n" % (len(argument), argument)
        self._socket.sendall(requests)
        return [self._read() for _ in commands]

    def close(self) -> None:
        self._replies.close()
        self._socket.close()

    def _read(self) -> Result:
        line = self._replies.readline()
        assert line.endswith(b"\r\n"), "redis-server closed the connection"
        kind, text = line[:1], line[1:-2]
        if kind in (b"+", b"-"):
            return (kind + text).decode("utf-8", "replace")
        size = int(text)
        if kind == b":":
            return size
        if size < 0:
            return None
        if kind == b"$":
            return self._replies.read(size + 2)[:-2]
        assert kind == b"*", f"unexpected reply {line!r}"
        return [self._read() for _ in range(size)]


@contextmanager
def running_redis(
    directory: Path, *settings: str, program: str | None = None
) -> Iterator[RealRedis]:
    """Run a redis-server that keeps nothing on disk, for the length of the block.

    `settings` are further arguments. `program` is another server than that on the PATH.
    Skips the test if there is no server.
    """
    with (
        running_redis_port(directory, *settings, program=program) as port,
        closing(RealRedis(port)) as connection,
    ):
        yield connection


@contextmanager
def running_redis_port(
    directory: Path, *settings: str, program: str | None = None
) -> Iterator[int]:
    """Do as `running_redis`, and yield the port of the server."""
    program = program or need("redis-server")
    port = free_ports()
    command = redis_command(port, directory, *settings, program=program)
    process = subprocess.Popen(command, stdout=subprocess.PIPE)
    try:
        assert process.stdout is not None
        for line in process.stdout:
            if b"Ready to accept connections" in line:
                break
        else:
            raise AssertionError(f"redis-server did not start on port {port}")
        yield port
    finally:
        process.terminate()
        process.communicate(timeout=30)


def redis_command(
    port: int, directory: Path, *settings: str, program: str = "redis-server"
) -> list[str]:
    """Return the command line of a server on loopback that takes no snapshots."""
    place = "--bind", "127.0.0.1", "--port", str(port), "--dir", str(directory)
    return [program, *place, "--save", "", *settings]


@contextmanager
def running_redis_cluster(directory: Path) -> Iterator[int]:
    """Run a Redis Cluster of one node, and yield its port."""
    settings = "--cluster-enabled", "yes", "--cluster-port", str(free_ports())
    with running_redis_port(directory, *settings) as port:
        with RawClient(port) as client:
            client.command(b"CLUSTER", b"ADDSLOTSRANGE", b"0", b"16383")
            wait_for(lambda: b"cluster_state:ok" in client.command(b"CLUSTER", b"INFO"))
        yield port
