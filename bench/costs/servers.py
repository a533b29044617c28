"""Servers, connections to them and their CPU clocks, for `bench costs` and `bench sizes`."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from itertools import islice
from pathlib import Path
from typing import Any, NamedTuple

import hiredis

from bench.clocks import cpu_time
from bench.compare.members import directory_of
from rafter_kv.resp.request_encoding import pack_command
from tests.cluster.kit import HOST, Cluster
from tests.support.redis_server import running_redis_port

Command = Sequence[bytes | str | int]

PATIENT = {"client": "request_timeout_seconds = 100"}
NO_SNAPSHOTS = {**PATIENT, "snapshot": f"log_bytes = {1 << 35}\nlog_entries = {1 << 30}"}
"""Snapshots would count toward the commands that happen to run. `bench dataset` measures them."""
_PAGE_COMMANDS = 20
_SETTLE_SECONDS_MAX = 3


class Refused(RuntimeError):
    """A server has answered with an error, or closed the connection."""


def packed(commands: Iterable[Command]) -> bytes:
    """Return commands in RESP."""
    return b"".join(map(pack_command, commands))


class Link:
    """One connection."""

    def __init__(self, port: int, tls: ssl.SSLContext | None = None) -> None:
        self.socket = socket.create_connection((HOST, port), timeout=600)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname=HOST)
        self._reader = hiredis.Reader()

    def close(self) -> None:
        """Close the connection."""
        self.socket.close()

    def receive(self, count: int = 1) -> None:
        """Wait for some replies or messages. Raises Refused for an error."""
        for _ in range(count):
            if isinstance(reply := self._next(), hiredis.ReplyError):
                raise Refused(str(reply)[:100])

    def run(self, commands: Sequence[Command], may_fail: bool = False) -> list[Any]:
        """Return the replies to a pipeline, without pushes. Raises Refused for an error."""
        self.socket.sendall(packed(commands))
        replies: list[Any] = []
        while len(replies) < len(commands):
            if not isinstance(reply := self._next(), hiredis.PushNotification):
                replies.append(reply)
        for command, reply in zip(commands, replies, strict=True):
            if isinstance(reply, hiredis.ReplyError) and not may_fail:
                raise Refused(f"{str(command[:4])[:100]}: {reply}")
        return replies

    def load(self, commands: Iterable[Command]) -> None:
        """Run any number of commands, a few at a time."""
        rest = iter(commands)
        while page := [*islice(rest, _PAGE_COMMANDS)]:
            self.run(page)

    def _next(self) -> object:
        while (reply := self._reader.gets()) is False:
            if not (data := self.socket.recv(1 << 18)):
                raise Refused("the server closed the connection")
            self._reader.feed(data)
        return reply


class Running(NamedTuple):
    """A server: where it listens, and the processes that work for its clients."""

    port: int
    pids: list[int]
    tls: ssl.SSLContext | None = None

    def connect(self) -> Link:
        return Link(self.port, self.tls)

    def load_kernels(self) -> None:
        """Make a shard import numpy now, or that would count toward the first bulk commands."""
        with closing(self.connect()) as link:
            link.run([("SET", "bits", b"x" * (2 << 20)), ("BITCOUNT", "bits"), ("DEL", "bits")])
        self.settle()

    def busy_share(self, seconds: float) -> float:
        """Wait, and return the share of a core that it has used meanwhile."""
        used, began = cpu_time(self.pids), time.monotonic()
        time.sleep(seconds)
        return (cpu_time(self.pids) - used) / (time.monotonic() - began)

    def settle(self) -> None:
        """Wait until all threads sleep: freeing and preparing the log go on after the reply."""
        quiet, deadline = 0, time.monotonic() + _SETTLE_SECONDS_MAX
        while quiet < 2 and time.monotonic() < deadline:
            time.sleep(0.001)
            with suppress(OSError):  # a thread has ended
                files = [each for pid in self.pids for each in _status_files(pid)]
                states = {file.read_text().rpartition(")")[2][1] for file in files}
                quiet = 0 if states & {"R", "D"} else quiet + 1


def _status_files(pid: int) -> Iterator[Path]:
    return Path(f"/proc/{pid}/task").glob("*/stat")


@contextmanager
def one_node(
    groups: int = 1,
    build: Path | None = None,
    extra: Mapping[str, str] = NO_SNAPSHOTS,
    module: str = "rafterd",
) -> Iterator[Cluster]:
    """Run a node with one shard: of this checkout, or of the packages in `build`."""
    with directory_of("rafter") as directory:
        cluster = Cluster(directory, 1, groups=groups, extra=extra)
        cluster[1].module = module
        try:
            cluster.start(build)
            yield cluster
        finally:
            cluster.stop()


@contextmanager
def one_redis(program: str, *settings: str) -> Iterator[Running]:
    """Run a Redis server."""
    with (
        directory_of("redis") as directory,
        running_redis_port(directory, *settings, program=program) as port,
    ):
        with closing(Link(port)) as link:
            (info,) = link.run([("INFO", "server")])
        yield Running(port, [int(info.partition(b"process_id:")[2].split()[0])])
