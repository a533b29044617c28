"""Servers that run one at a time, on a clock that only the driver advances; see lock_step.c.

All requests of a round are in the sockets before a server gets its turn, and no timer fires unless
the driver lets time pass. So a server does the same work in every run, however slow callgrind or a
busy machine makes it.
"""

from __future__ import annotations

import mmap
import os
import signal
import socket
import struct
import subprocess
import tempfile
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import Any

import hiredis

from compiling.toolchain import c_compiler

CALLGRIND = (
    *("valgrind", "--tool=callgrind", "--quiet", "--vgdb=no", "--instr-atstart=no"),
    *("--separate-callers=150", "--separate-recs=1"),  # one record for each stack
)
ENVIRONMENT = {
    "PYTHONHASHSEED": "0",
    # callgrind counts `rep movsb` once for each byte.
    "GLIBC_TUNABLES": "glibc.cpu.x86_rep_movsb_threshold=0x7fffffff"
    ":glibc.cpu.x86_rep_stosb_threshold=0x7fffffff",
}
START_SECONDS = 900
"""For the imports of a server under callgrind, on a busy machine."""
WAITS_MAX = 10_000
_CLOCK = struct.Struct("2q")


class CountFailed(Exception):
    """A server has ended or answered wrongly, so there is no count."""


class Server:
    """A process, and the connection to its event loop."""

    def __init__(
        self, process: subprocess.Popen[bytes], listener: socket.socket, name: Path
    ) -> None:
        self._process, self._listener, self._name = process, listener, name
        self._loop: socket.socket | None = None
        self._pid = self._dumps = 0

    def attach(self) -> None:
        """Wait until its loop is idle for the first time."""
        self._listener.settimeout(1)
        for _ in range(START_SECONDS):
            if self._process.poll() is not None:
                break
            with suppress(TimeoutError):
                self._loop = self._listener.accept()[0]
                peer = self._loop.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
                self._pid = struct.unpack("3i", peer)[0]
                self._loop.recv(1)
                return
        raise self._failure("did not start")

    def take_turn(self) -> bool:
        """Let it run until it is idle, and return whether it had work."""
        return self._order(b"t")

    def start_counting(self) -> None:
        """Count from zero. Until the first call, the server runs faster."""
        self._order(b"s")
        self._order(b"z")

    def dump(self) -> Path:
        """Return callgrind's file of what has run since `start_counting`."""
        self._order(b"d")
        self._dumps += 1
        return Path(f"{self._name}.{self._pid}.{self._dumps}")

    def close(self) -> None:
        """Kill the process and its children."""
        with suppress(ProcessLookupError):
            os.killpg(self._process.pid, signal.SIGKILL)
        self._process.wait()
        if self._loop is not None:
            self._loop.close()

    def _order(self, letter: bytes) -> bool:
        assert self._loop is not None
        self._loop.sendall(letter)
        if not (report := self._loop.recv(1)):
            raise self._failure("has ended")
        return report == b"w"

    def _failure(self, what: str) -> CountFailed:
        log = self._name.with_suffix(".log").read_text(errors="replace")
        return CountFailed(f"a server {what}: {log[-2000:]}")


class World:
    """Some servers and their clock."""

    def __init__(self, directory: Path, resources: ExitStack) -> None:
        self.directory = directory
        self.servers: list[Server] = []
        self.waited_ms = 0
        """How much time had to pass before replies came. Such a count may not repeat."""
        self._resources = resources
        self._library = directory / "lock_step.so"
        source = Path(__file__).with_name("lock_step.c")
        options = ["-O2", "-shared", "-fPIC", "-w", "-o", str(self._library)]
        subprocess.run([*c_compiler(), *options, source, "-ldl"], check=True)
        self._now_ns = 1000 * 10**9
        self._wall_offset_ns = time.time_ns() - self._now_ns
        (directory / "clock").write_bytes(_CLOCK.pack(self._now_ns, self._wall_offset_ns))
        with (directory / "clock").open("r+b") as file:
            self._clock = resources.enter_context(mmap.mmap(file.fileno(), _CLOCK.size))

    def start(self, command: Sequence[str], poll_call: str, *, is_counted: bool = True) -> None:
        """Start a server whose event loop polls with the C function `poll_call`."""
        name = self.directory / f"server{len(self.servers)}"
        listener = socket.create_server(f"{name}.socket", family=socket.AF_UNIX)
        self._resources.enter_context(listener)
        environment = {
            **os.environ,
            **ENVIRONMENT,
            "LD_PRELOAD": str(self._library),
            "STEP_CALL": poll_call,
            "STEP_CLOCK": str(self.directory / "clock"),
            "STEP_SOCKET": f"{name}.socket",
            "STEP_NUMBER": str(len(self.servers)),
        }
        if is_counted:
            command = [*CALLGRIND, f"--callgrind-out-file={name}.%p", *command]
        with name.with_suffix(".log").open("wb") as log:
            process = subprocess.Popen(
                command, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                cwd=self.directory, env=environment, process_group=0,
            )  # fmt: skip
        self.servers.append(Server(process, listener, name))
        self._resources.callback(self.servers[-1].close)

    def wait_for_port(self, port: int) -> None:
        """Let the servers run until the first one accepts connections."""
        for server in self.servers:
            server.attach()
        for _ in range(WAITS_MAX):
            self.advance(50)
            time.sleep(0.02)  # for threads and supervisors
            with suppress(ConnectionRefusedError), socket.create_connection(("127.0.0.1", port)):
                return
        raise CountFailed(f"nothing listens on port {port}")

    def advance(self, milliseconds: int) -> None:
        """Let time pass, and the timers run."""
        self._now_ns += milliseconds * 1_000_000
        _CLOCK.pack_into(self._clock, 0, self._now_ns, self._wall_offset_ns)
        self._settle()

    def exchange(self, requests: dict[socket.socket, bytes], count: int) -> list[Any]:
        """Send all requests at once, and return their replies: `count` for each client."""
        self.send(requests)
        return self.replies(requests, count)

    def send(self, requests: dict[socket.socket, bytes]) -> None:
        """Send all requests at once, and let the servers run until they are idle."""
        for client, request in requests.items():
            client.sendall(request)
        self._settle()

    def replies(self, clients: Iterable[socket.socket], count: int) -> list[Any]:
        """Return `count` replies of each client.

        Time passes only if they do not come. Raises CountFailed for an error reply.
        """
        replies = []
        for client in clients:
            reader = hiredis.Reader()
            replies += [self._read(client, reader) for _ in range(count)]
        return replies

    def _read(self, client: socket.socket, reader: hiredis.Reader) -> object:
        for _ in range(WAITS_MAX):
            if (reply := reader.gets()) is not False:
                for each in reply if isinstance(reply, list) else [reply]:
                    if isinstance(each, hiredis.ReplyError):
                        raise CountFailed(f"a server answered -{each}")
                return reply
            try:
                reader.feed(client.recv(1 << 20, socket.MSG_DONTWAIT))
            except BlockingIOError:
                time.sleep(0.001)  # for a thread
                self.waited_ms += 1
                self.advance(1)
        raise CountFailed("a server did not answer")

    def _settle(self) -> None:
        """Give turns until nobody has work. The first server hears from each other one apart."""
        first, *others = self.servers
        first.take_turn()
        while sum(server.take_turn() for other in others for server in (other, first)):
            pass


@contextmanager
def new_world() -> Iterator[World]:
    """Yield a world without servers, whose files are in memory."""
    with ExitStack() as resources:
        directory = tempfile.TemporaryDirectory(prefix="rafter-bench-", dir="/dev/shm")
        yield World(Path(resources.enter_context(directory)), resources)
