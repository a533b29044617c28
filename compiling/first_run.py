"""Serves interpreted while a build runs, and restarts the server once that disturbs no client.

    python -m compiling.first_run LOG BUILD-COMMAND RAFTERD [ARGUMENT ...]

The server must print its banner, which names its HTTP address.
"""

from __future__ import annotations

import os
import re
import shlex
import signal
import subprocess
import sys
import threading
from contextlib import suppress
from http.client import HTTPConnection, HTTPException
from pathlib import Path

POLL_SECONDS = 1.0
_ADDRESS = re.compile(r"\s*status +http://(\S+)/")
_CLIENTS = re.compile(r"^rafter_clients(?:\{.*\})? (\S+)$", re.MULTILINE)


class Server:
    """The interpreted server, whose output is passed on."""

    def __init__(self, command: list[str]) -> None:
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, text=True)
        self.address = ""
        """Its HTTP address, once it serves."""
        self.is_stopping = False
        """Whether the user has asked it to stop."""
        self._reader = threading.Thread(target=self._relay, daemon=True)
        self._reader.start()

    def _relay(self) -> None:
        for line in self.process.stdout or ():
            sys.stdout.write(line)
            sys.stdout.flush()
            if found := _ADDRESS.match(line):
                self.address = found[1]

    def on_signal(self, number: int, _frame: object) -> None:
        """Pass on a signal, except Ctrl-C, which the terminal sends to the server too."""
        self.is_stopping |= number != signal.SIGHUP
        if number != signal.SIGINT:
            self.process.send_signal(number)

    def keeps_running(self) -> bool:
        """Wait for POLL_SECONDS, or return False as soon as it has exited."""
        with suppress(subprocess.TimeoutExpired):
            self.process.wait(POLL_SECONDS)
        return self.process.returncode is None

    def is_unused(self) -> bool:
        """Return whether it is known to have no client."""
        if not self.address:
            return False
        connection = HTTPConnection(self.address, timeout=5)
        try:
            connection.request("GET", "/metrics")
            counts = _CLIENTS.findall(connection.getresponse().read().decode())
        except (OSError, HTTPException):
            return False
        finally:
            connection.close()
        return bool(counts) and not any(map(float, counts))

    def wait(self) -> int:
        """Return its exit code as a shell does, after its last output."""
        code = self.process.wait()
        self._reader.join(POLL_SECONDS)
        return code if code >= 0 else 128 - code


def _build(server: Server, command: str, log: Path) -> bool:
    """Once the server serves, build at the lowest priority. Return False if it exits first."""
    while not server.address:
        if not server.keeps_running():
            return False
    _say(f"serving with slower code while rafter is compiled; see {log}")
    log.parent.mkdir(parents=True, exist_ok=True)
    with log.open("wb") as output:
        build = subprocess.Popen(
            shlex.split(command),
            stdin=subprocess.DEVNULL, stdout=output, stderr=output, process_group=0,
        )  # fmt: skip
    try:
        os.setpriority(os.PRIO_PGRP, build.pid, 19)
        while build.poll() is None:
            if not server.keeps_running():
                _say("the build is interrupted; the next run resumes it")
                return False
        return True
    finally:
        if build.poll() is None:
            os.killpg(build.pid, signal.SIGTERM)
            build.wait()


def _is_compiled(rafterd: str) -> bool:
    version = subprocess.run([rafterd, "--version"], capture_output=True, text=True, check=False)
    return "compiled" in version.stdout.splitlines()


def _say(text: str) -> None:
    sys.stderr.write(f"rafter: {text}\n")
    sys.stderr.flush()


def main() -> None:
    """Run until the server exits, or replace this process by the compiled server."""
    log, build, *command = sys.argv[1:]
    server = Server(command)
    for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, server.on_signal)
    if not _build(server, build, Path(log)):
        sys.exit(server.wait())
    if not _is_compiled(command[0]):
        _say(f"not compiled, so the server stays interpreted; {log} says why")
        sys.exit(server.wait())
    _say("compiled; the server restarts as soon as no client is connected")
    while not server.is_unused():
        if not server.keeps_running():
            sys.exit(server.wait())
    server.process.terminate()
    code = server.wait()
    if code or server.is_stopping:
        sys.exit(code)
    os.execv(command[0], command)  # noqa: S606 - the same command as before


if __name__ == "__main__":
    main()
